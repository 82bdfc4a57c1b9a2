//! `coracle import --from rediss://`.

use std::process::Command;
use std::time::{Duration, SystemTime};

use coracle_tls::issue::{Authority, Validity};

use super::server::{Kind, Server};
use super::{assert_refused, coracle, printed, scratch};
use crate::common::skip;

#[test]
fn a_dump_is_fetched_over_tls() {
    let Some(source) = Server::start("a_dump_is_fetched_over_tls", Kind::Redis8) else { return };
    let (dir, day) = (scratch(), Validity::days(1));
    let past = Validity { from: day.from, until: SystemTime::now() - Duration::from_mins(1) };
    let (ca, folder) = (Authority::new(day), source.dir.path());
    ca.own().write(dir.path(), "ca").unwrap();
    ca.own().write(folder, "ca").unwrap();
    ca.client("import", day).write(dir.path(), "import").unwrap();
    for (name, validity) in [("valid", day), ("expired", past)] {
        ca.node(&["127.0.0.1"], "redis", validity).unwrap().write(folder, name).unwrap();
    }
    let port = source.ports.core;
    source.run(&format!(
        "SET key value
         ACL SETUSER replica on >secret +sync +replconf
         CONFIG SET tls-ca-cert-file ca.crt tls-cert-file valid.crt tls-key-file valid.key
         CONFIG SET tls-port {port}"
    ));
    let url = format!("rediss://replica:secret@127.0.0.1:{port}");
    let fetch = |from: &str| coracle(dir.path(), None, &format!("import --dry-run --from {from}"));
    let trusting = format!("{url} --from-cacert ca.crt");
    let complete = format!("{trusting} --from-cert import.crt --from-key import.key");
    let output = fetch(&complete);
    assert!(output.status.success(), "{}", printed(&output));
    assert!(printed(&output).contains("expiring 0 1 0"), "{}", printed(&output));

    assert_refused(&fetch(&url), "CA with --from-cacert");
    assert_refused(&fetch(&trusting), "name one with --from-cert");
    assert_refused(&fetch(&url.replace("rediss", "redis")), "write rediss://");
    source.run("CONFIG SET tls-cert-file expired.crt tls-key-file expired.key");
    assert_refused(&fetch(&complete), "the certificate expired at");
}

#[test]
fn certificates_of_openssl_are_trusted_by_name_or_by_pin() {
    let test = "certificates_of_openssl";
    let Some(source) = Server::start(test, Kind::Redis8) else { return };
    let (dir, port) = (source.dir.path(), source.ports.core);
    let (new, named) = ("-nodes -subj /CN=redis -newkey", "-addext subjectAltName=IP:127.0.0.1");
    for line in [
        format!("req -x509 {new} rsa:2048 {named} -keyout own.key -out own.crt"),
        format!("req -x509 {new} rsa:2048 -keyout nameless.key -out nameless.crt"),
        // Before OpenSSL 3.2 this makes one of X.509 version 1.
        format!("req {new} rsa:2048 -keyout bare.key -out bare.csr"),
        "x509 -req -in bare.csr -CA own.crt -CAkey own.key -set_serial 1 -out bare.crt".to_owned(),
        format!("req -x509 {new} ec -pkeyopt ec_paramgen_curve:P-521 -keyout big.key -out big.crt"),
        format!("req {new} rsa:2048 {named} -keyout odd.key -out odd.csr"),
        "x509 -req -in odd.csr -CA big.crt -CAkey big.key -set_serial 1 \
         -copy_extensions copy -out odd.crt"
            .to_owned(),
    ] {
        let made = Command::new("openssl").args(line.split(' ')).current_dir(dir).output();
        if !made.is_ok_and(|output| output.status.success()) {
            return skip(test, "no openssl 3");
        }
    }
    let (pin, algorithms) = ("certificate with --from-pin", "ECDSA with P-256 or P-384");
    let cases = [
        ("own", "--from-cacert own.crt", ""),
        ("own", "--from-cacert own.crt --from-sni other", "not for the name other"),
        ("own", "--from-cacert nameless.crt", "name its own file with --from-cacert"),
        ("nameless", "--from-cacert nameless.crt", pin),
        ("nameless", "--from-pin nameless.crt", ""),
        ("bare", "--from-cacert own.crt", pin),
        ("bare", "--from-pin bare.crt", ""),
        ("bare", "--from-pin own.crt", "is not the pinned one"),
        ("big", "--from-pin big.crt", algorithms),
        ("odd", "--from-cacert big.crt", algorithms),
    ];
    for (name, flags, refusal) in cases {
        for version in ["TLSv1.2", "TLSv1.3"] {
            source.run(&format!(
                "CONFIG SET tls-cert-file {name}.crt tls-key-file {name}.key tls-auth-clients no
                 CONFIG SET tls-port {port} tls-protocols {version}"
            ));
            let line = format!("import --dry-run --from rediss://127.0.0.1:{port} {flags}");
            let output = coracle(dir, None, &line);
            match refusal {
                "" => assert!(output.status.success(), "{name} {version}: {}", printed(&output)),
                _ => assert_refused(&output, refusal),
            }
        }
    }
}
