//! `coracle cert`.

use std::fs;
use std::process::Command;

use super::Place;
use crate::common::skip;

#[test]
fn mistakes_are_explained_and_no_key_is_overwritten() {
    let place = Place::new();
    place.check("cert node db1", 1, &["there is no certs/ca.crt", "coracle cert ca"]);
    place.check("cert ca --days 2", 0, &["certs/ca.crt and certs/ca.key", "coracle cert node"]);
    let key = fs::read(place.path().join("certs/ca.key")).unwrap();
    for line in ["cert ca", "cert client ca", "cert node ca"] {
        place.check(line, 1, &["certs/ca.key", "never overwritten"]);
    }
    assert_eq!(fs::read(place.path().join("certs/ca.key")).unwrap(), key);
    place.check("cert node db1:6379", 2, &["without a port"]);
    place.check("cert client ../shop", 2, &["without slashes"]);
    let (_, text) = place.run("cert node ::1");
    let until = text.split_once("valid until ").unwrap().1[..10].parse::<jiff::civil::Date>();
    let today = jiff::tz::Offset::UTC.to_datetime(jiff::Timestamp::now()).date();
    assert!((until.unwrap() - today).get_days() <= 2, "it outlives its CA: {text}");
}

/// Python verifies in the same strict way since 3.13.
#[test]
fn openssl_accepts_each_certificate_only_for_its_purpose() {
    const TEST: &str = "openssl_accepts_each_certificate_only_for_its_purpose";
    if Command::new("openssl").arg("version").output().is_err() {
        return skip(TEST, "openssl is not installed");
    }
    let place = Place::new();
    for line in ["ca", "ca --dir old", "node db1,10.0.0.1 *.db.example", "client shop"] {
        place.check(&format!("cert {line}"), 0, &[]);
    }
    let both = ["old", "certs"].map(|dir| fs::read(place.path().join(dir).join("ca.crt")).unwrap());
    fs::write(place.path().join("both.crt"), both.concat()).unwrap();
    let as_peer = format!("sslclient -verify_hostname {}", coracle_tls::PEER_NAME);
    let cases = [
        ("sslserver -verify_hostname db1", "db1", true),
        ("sslserver -verify_hostname a.db.example", "db1", true),
        ("sslserver -verify_ip 10.0.0.1", "db1", true),
        ("sslserver -verify_hostname db2", "db1", false),
        (&as_peer, "db1", true),
        ("sslclient", "shop", true),
        ("sslserver", "shop", false),
        (&as_peer, "shop", false),
    ];
    for (purpose, name, want) in cases {
        let line =
            format!("verify -x509_strict -CAfile both.crt -purpose {purpose} certs/{name}.crt");
        let mut command = Command::new("openssl");
        let output = command.current_dir(place.path()).args(line.split(' ')).output().unwrap();
        assert_eq!(output.status.success(), want, "{line}: {output:?}");
    }
}
