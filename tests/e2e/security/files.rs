//! Certificates and keys as people have them, and their reloading.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::{Duration, SystemTime};

use coracle_tls::PEER_NAME;
use coracle_tls::issue::{Authority, Validity};

use super::{FILES, HOSTS, Login, Site, assert_no_secret_is_logged, node_certificate, reload};
use crate::common::{CORACLE, Options, skip, wait_until};

/// Runs a script in the folder of a site.
fn shell(site: &Site, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(site.path("")).output();
    let output = output.expect("start a shell");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
}

/// What `check-config` says about the files, which it must refuse.
fn complaint(site: &Site) -> String {
    let flags = "node check-config --id 1 --cluster t --data-dir /none --node 1=127.0.0.1:1/2/3";
    let mut command = Command::new(CORACLE);
    command.env_clear().args(flags.split(' ')).args(["--config", &site.config()]);
    let output = command.output().expect("start coracle");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{said}");
    let key = fs::read_to_string(site.path("node.key")).unwrap_or_default();
    assert!(key.lines().filter(|it| it.len() == 64).all(|it| !said.contains(it)), "{said}");
    said.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Makes an intermediate authority, and a function that has it sign the key in `node.key`.
const SIGN: &str = r#"
    echo basicConstraints=critical,CA:TRUE > middle.ext
    echo subjectAltName=IP:127.0.0.1,DNS:node.coracle.internal > node.ext
    issue() {
        openssl req -new -key $1.key -subj /CN=$1 |
            openssl x509 -req -CA $2.crt -CAkey $2.key -set_serial $$ -extfile $1.ext -out $1.crt
    }
    sign() { issue node middle; cat middle.crt >> node.crt; }
"#;

#[test]
fn keys_and_chains_of_openssl_are_accepted() {
    if Command::new("openssl").arg("version").output().is_err() {
        return skip("keys_and_chains_of_openssl_are_accepted", "openssl is not installed");
    }
    let site = Site::new();
    let root = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=root -keyout ca.key -out ca.crt
        openssl ecparam -name secp384r1 -genkey -out middle.key; issue middle ca";
    shell(&site, &format!("{SIGN}{root}; sign"));
    site.configure_tls("peers = 'required'");
    let (mut cluster, login) = (site.prepare(Options::single()), site.login(None));
    login.start(&mut cluster);
    let (node, mut admin) = (&cluster.nodes[0], Login::PLAIN.connect(&cluster.nodes[0]));
    let forms = [
        "openssl genpkey -algorithm rsa -out node.key; sign",
        "openssl rsa -in node.key -traditional -out k; grep -q 'BEGIN RSA' k; mv k node.key",
        "openssl genpkey -algorithm ed25519 -out node.key; sign",
        "openssl ecparam -name prime256v1 -genkey -out node.key; sign",
        "issue node middle; cat ca.crt middle.crt node.crt > k; mv k node.crt",
        "issue node middle; openssl x509 -text -in node.crt > k; cat k middle.crt > node.crt",
        r"sed -i 's/^/    /; s/$/\r/' node.crt node.key ca.crt",
        "cat node.key node.crt > k; cp k node.key; mv k node.crt",
    ];
    for form in forms {
        reload(node, &mut admin, || shell(&site, &format!("{SIGN}{form}")));
        wait_until(form, || admin.info::<String>("coracle_security_reload") == "ok");
        login.try_connect(node).unwrap_or_else(|error| panic!("{form}: {error}"));
    }
    let address = node.endpoint();
    let client = format!("openssl s_client -connect {address} -quiet -verify_return_error");
    let old = format!("sed 's/^ *//' ca.crt > k; echo QUIT | {client} -CAfile k -tls1_2 | grep OK");
    shell(&site, &old);
    // P-384 would take ten times as long.
    let client = format!("openssl s_client -connect {address} -groups P-384:X25519");
    shell(&site, &format!("echo | {client} | grep 'Temp Key: X25519'"));

    let fresh = "openssl genpkey -algorithm rsa -out node.key; sign";
    let refused = [
        ("openssl pkey -in node.key -aes128 -passout pass:word -out k", "encrypted with a pass"),
        ("openssl rsa -in node.key -traditional -aes128 -passout pass:word -out k", "decrypt it"),
        ("openssl pkey -in node.key -outform der -out k", "openssl pkey -inform der"),
        ("openssl pkey -in node.key -pubout -out k", "but a section \"PUBLIC KEY\""),
        ("openssl genrsa -out k 1024", "too short"),
    ];
    shell(&site, &format!("{SIGN}{fresh}; cp node.key good.key"));
    for (script, cause) in refused {
        shell(&site, &format!("cp good.key node.key; {script}; mv k node.key"));
        let said = complaint(&site);
        assert!(said.contains(cause) && said.contains("node.key"), "{script}: {said}");
    }
}

type Spoil<'a> = &'a dyn Fn(&Site);

#[test]
fn files_that_do_not_fit_are_explained() {
    let (day, now) = (Duration::from_hours(24), SystemTime::now());
    let valid = |site: &Site, from, until| {
        let issued = site.ca.node(HOSTS, PEER_NAME, Validity { from, until });
        site.install("node", &issued.expect("valid names"));
    };
    let cut = |site: &Site, name: &str| {
        site.write(name, &fs::read(site.path(name)).expect("read")[..150]);
    };
    let cases: &[(Spoil<'_>, &str)] = &[
        (&|it| it.write("node.key", node_certificate(&it.ca).key), "belongs to no certificate in"),
        (&|it| valid(it, now - 2 * day, now - day), "its certificate expired at 20"),
        (&|it| valid(it, now + day, now + 2 * day), "is valid only from 20"),
        (&|it| it.write("node.crt", ""), "it has no certificate"),
        (&|it| cut(it, "node.key"), "cut off or damaged"),
        (&|it| cut(it, "ca.crt"), "cut off or damaged"),
        (&|it| fs::remove_file(it.path("ca.crt")).expect("remove"), "name an existing file"),
        (&|it| it.install("node", it.ca.own()), "not for the name node.coracle.internal"),
        (
            &|it| it.write("ca.crt", &Authority::new(Validity::days(1)).own().certificate),
            "not signed by a trusted authority",
        ),
        (&|it| it.configure("tls.clients = 'required'"), "`tls.cert_file` is not set"),
        (&|it| it.configure_tls("client = 'off'"), "did you mean `clients`"),
        (&|it| it.write("secret", "a\nb\nc\n"), "it has 3 lines"),
        (&|it| it.write("secret", "new\nnone\n"), "admits anybody as a node"),
        (&|it| it.write("secret", "\n"), "it has 0 lines"),
    ];
    for (spoil, cause) in cases {
        let site = Site::new();
        site.configure_tls("peers = 'required'");
        spoil(&site);
        let said = complaint(&site);
        assert!(said.contains(cause), "{cause}: {said}");
    }
}

/// Kubernetes mounts each file as a link into a folder, which is itself a link that it replaces.
#[test]
fn changed_files_are_reloaded_and_bad_ones_leave_the_old_in_use() {
    let site = Site::new();
    let mount = |version: &str, days: u16| {
        fs::create_dir(site.path(version)).expect("a folder");
        let issued = site.ca.node(HOSTS, PEER_NAME, Validity::days(days)).expect("valid names");
        site.write(&format!("{version}/both.pem"), issued.key + &issued.certificate);
        symlink(version, site.path("next")).expect("a link");
        fs::rename(site.path("next"), site.path("..data")).expect("replace the link");
    };
    mount("first", 10);
    symlink("..data/both.pem", site.path("both.pem")).expect("a link");
    site.configure("tls.cert_file = 'DIR/both.pem'\ntls.ca_file = 'DIR/ca.crt'");
    let (mut cluster, login) = (site.prepare(Options::single()), site.login(None));
    login.start(&mut cluster);
    let (node, mut admin) = (&cluster.nodes[0], login.connect(&cluster.nodes[0]));
    let mut days_left = || {
        let expiry: f64 = admin.info::<String>("tls_certificate_expiry").parse().expect("a time");
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs_f64();
        ((expiry - now) / 86_400.0).round() as u32
    };
    assert_eq!(days_left(), 10);
    // A half-saved configuration file is not read without a signal.
    site.configure("");
    mount("second", 1000);
    wait_until("it has the new one, which ends with its authority", || days_left() == 365);

    site.configure("tls.cert_file = ");
    node.hang_up();
    node.log_with("is not a valid configuration");
    site.write("node.key", node_certificate(&site.ca).key);
    site.configure(&format!("[tls]\n{FILES}"));
    node.hang_up();
    node.log_with("belongs to no certificate");
    let mut admin = login.connect(node);
    assert_eq!(admin.info::<String>("coracle_security_reload"), "failed");
    reload(node, &mut admin, || site.install("node", &node_certificate(&site.ca)));
    wait_until("it is content", || admin.info::<String>("coracle_security_reload") == "ok");
    assert_eq!(days_left(), 100);
    assert_no_secret_is_logged(&cluster);
}
