//! The tools and the Rust client against nodes that require TLS, client certificates and users.

#![allow(clippy::unwrap_used, reason = "tests")]

mod cert;
mod rust_client;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::common::{CORACLE, Cluster, Options, wait_until};

/// Every secret of these tests has this in it, and no output may.
const CANARY: &str = "canary";
/// The flags by which a tool trusts the nodes, and they trust it.
const TLS: &str = "--cacert certs/ca.crt --cert certs/tool.crt --key certs/tool.key";
/// The user `shop`, whose password has an `@` and a `/`.
const SHOP: &str = "shop:canary%40%2Fshop";

/// A folder in which commands run, and the variables that they get.
struct Place {
    dir: TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Place {
    fn new() -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        Self { dir, variables: Vec::new() }
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Runs `coracle`. Returns its exit status, and all that it has printed on one line.
    #[track_caller]
    fn run(&self, line: &str) -> (i32, String) {
        let mut command = Command::new(CORACLE);
        command.env_clear().envs(self.variables.clone()).env("TMPDIR", self.path());
        let output = command.current_dir(self.path()).args(line.split(' ')).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!text.contains(CANARY), "{line}: {text}");
        (output.status.code().unwrap(), text.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    #[track_caller]
    fn check(&self, line: &str, want_status: i32, parts: &[&str]) {
        let (status, text) = self.run(line);
        assert_eq!(status, want_status, "{line}: {text}");
        assert!(parts.iter().all(|part| text.contains(part)), "{line}: not {parts:?}: {text}");
    }

    fn write_secret(&self, name: &str) {
        let path = self.path().join(name);
        fs::write(&path, format!("{CANARY}-0123456789abcdef0123456789abcdef-{name}\n")).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
    }
}

/// Starts three nodes with the certificates of `coracle cert`, and makes a user of
/// each role. `CORACLE_ENDPOINTS` then names the nodes.
fn start(place: &mut Place) -> Cluster {
    for line in ["cert ca", "cert node 127.0.0.1 nodes.test --name node", "cert client tool"] {
        place.check(line, 0, &["wrote certs/"]);
    }
    ["default", "peers", "ops"].into_iter().for_each(|name| place.write_secret(name));
    let flags = "--tls-clients required --tls-peers required --tls-client-certificates required \
                 --tls-cert-file DIR/certs/node.crt --tls-key-file DIR/certs/node.key \
                 --tls-ca-file DIR/certs/ca.crt --requirepass-file DIR/default \
                 --peer-secret-file DIR/peers";
    let flags = flags.split(' ').map(|it| it.replace("DIR", place.path().to_str().unwrap()));
    let mut cluster = Cluster::prepare(&Options { flags: flags.collect(), ..Options::default() });
    cluster.nodes.iter_mut().for_each(|node| node.start());
    let endpoints: Vec<_> = cluster.nodes.iter().map(|node| node.endpoint()).collect();
    place.variables.push(("CORACLE_ENDPOINTS", endpoints.join(",")));
    let login = format!("{TLS} --requirepass-file default");
    place.check(&format!("ctl status --wait --timeout 30 {login}"), 0, &[]);
    let ops = fs::read_to_string(place.path().join("ops")).unwrap();
    for user in [
        format!("ops on >{} ~* &* +@role-admin", ops.trim()),
        "watch on >canary +@role-monitoring".to_owned(),
        "copy on >canary %R~* +@role-backup".to_owned(),
        "shop on >canary@/shop ~shop:* +@role-application".to_owned(),
    ] {
        let line = format!("cli {login} ACL SETUSER {user}");
        wait_until("the cluster takes users", || place.run(&line).0 == 0);
    }
    cluster
}

#[test]
fn all_tools_work_with_tls_and_users_and_explain_refusals() {
    let mut place = Place::new();
    let cluster = start(&mut place);
    urls_name_the_user_and_redirects_keep_it(&place, &cluster);
    refusals_name_cause_and_fix(&place, &cluster);
    rust_client::check(&place, &cluster);
    // From here on, everything comes from the environment.
    let variables = [
        ("CORACLE_CACERT", "certs/ca.crt"),
        ("CORACLE_CERT", "certs/tool.crt"),
        ("CORACLE_KEY", "certs/tool.key"),
        ("CORACLE_USER", "ops"),
        ("CORACLE_REQUIREPASS_FILE", "ops"),
    ];
    place.variables.extend(variables.map(|(name, value)| (name, value.to_owned())));
    an_operator_runs_every_tool(&place, &cluster);
    an_application_is_refused_by_them(&place, &cluster);
}

fn urls_name_the_user_and_redirects_keep_it(place: &Place, cluster: &Cluster) {
    let (first, core) = (cluster.nodes[0].endpoint(), cluster.nodes[0].ports.core);
    let cli = format!("cli {TLS} -u rediss://{SHOP}@{first}");
    // The port of a core redirects most of these to other nodes.
    for key in Cluster::keys("shop", 6) {
        place.check(&format!("{cli} -p {core} INCR {key}"), 0, &["1"]);
    }
    place.check(&format!("{cli}/2 SET shop:0 two"), 0, &["ok"]);
    assert_eq!(place.run(&format!("{cli} -n 2 GET shop:0")), (0, "two".to_owned()));
    assert_eq!(place.run(&format!("{cli} GET shop:0")), (0, "1".to_owned()));
    place.check(&format!("{cli} GET other"), 1, &["NOPERM", "--user"]);
    let by_name = format!("rediss://{SHOP}@localhost:{core} --sni nodes.test");
    place.check(&format!("cli {TLS} -u {by_name} GET shop:5"), 0, &["1"]);
    for tool in ["cli", "ctl", "load", "backup", "cli -h", "cli --uri="] {
        let line = format!("{tool} rediss://{SHOP}@{first}").replace("= ", "=");
        place.check(&line, 2, &[]);
    }
}

fn refusals_name_cause_and_fix(place: &Place, cluster: &Cluster) {
    place.check("cert ca --dir other", 0, &[]);
    place.check("cert client tool --dir other", 0, &[]);
    let plain = Cluster::start(&Options { groups: 1, ..Options::single() });
    let (port, plain) = (cluster.nodes[0].ports.plain, plain.nodes[0].endpoint());
    let url = format!("-u rediss://{SHOP}@127.0.0.1:{port}");
    let foreign = TLS.replace("certs/tool", "other/tool");
    let cases: [(String, &[&str]); 7] = [
        (url.replace("rediss", "redis"), &["requires TLS", "--cacert"]),
        (format!("{url} --cacert other/ca.crt"), &["not signed by a trusted", "--cacert"]),
        (format!("{url} --cacert certs/ca.crt"), &["requires a client certificate", "--cert"]),
        (format!("{url} {foreign}"), &["our certificate"]),
        (format!("-u localhost:{port} {TLS}"), &["not for the name localhost", "--sni"]),
        (format!("{} {TLS}", url.replace("%40", "")), &["WRONGPASS", "--user"]),
        (format!("-u {plain} {TLS}"), &["does not answer with TLS", "tls.clients"]),
    ];
    for (flags, parts) in cases {
        place.check(&format!("cli {flags} PING"), 1, parts);
        place.check(&format!("ctl status {flags}"), 1, parts);
        place.check(&format!("export refused.rdb {flags}"), 1, parts);
        place.check(&format!("load {flags}"), 2, parts);
    }
    place.check("cli --cacert none PING", 2, &["cannot use none"]);
    place.check("cli --cert certs/tool.crt --key other/tool.key PING", 2, &["no certificate in"]);
}

fn an_operator_runs_every_tool(place: &Place, cluster: &Cluster) {
    place.check("cli ACL WHOAMI", 0, &["ops"]);
    let login = |user| format!("-u rediss://{user}:canary@{}", cluster.nodes[0].endpoint());
    // It ends only when all nodes have reported, of which it was given one.
    place.check(&format!("ctl status --wait --timeout 30 {}", login("watch")), 0, &[]);
    place.check(&format!("ctl digest {}", login("watch")), 0, &[]);
    place.check("ctl policy auto", 0, &[]);

    let load = "load --seconds 0.3 --warmup 0 --connections 3 --fail-on-error --quiet";
    for more in [
        "--cluster --value-size 70000 --pipeline 2 --keys 12 --key-prefix large: --read-ratio 0.5",
        "--sessions --command incr --keys 50 --json report.json",
        "--cluster --value-size 100 --keys 200 --verify-acked acked",
        "--cluster --check-acked acked",
    ] {
        place.check(&format!("{load} {more}"), 0, &[]);
    }
    assert!(!fs::read_to_string(place.path().join("report.json")).unwrap().contains(CANARY));

    let keys = place.run("cli DBSIZE");
    place.check(&format!("backup create backups {}", login("copy")), 0, &[]);
    place.check(&format!("export dump.rdb {}", login("copy")), 0, &[]);
    for fill in ["restore backups", "import dump.rdb"] {
        place.check("cli FLUSHALL", 0, &[]);
        place.check(fill, 0, &[]);
        assert_eq!(place.run("cli DBSIZE"), keys, "{fill}");
    }
}

/// The URL on the command line wins over the operator's variables.
fn an_application_is_refused_by_them(place: &Place, cluster: &Cluster) {
    let url = format!("-u rediss://{SHOP}@{}", cluster.nodes[0].endpoint());
    place.check("cli FLUSHALL", 0, &[]);
    for line in [
        "ctl status",
        "ctl policy manual",
        "ctl digest",
        "backup create refused",
        "export refused.rdb",
        "import dump.rdb",
        "restore backups --match coracle-load:*",
    ] {
        place.check(&format!("{line} {url}"), 1, &["NOPERM", "fix:"]);
    }
    let load = format!("load --seconds 0.1 --warmup 0 --fail-on-error {url}");
    place.check(&load, 1, &["NOPERM"]);
}
