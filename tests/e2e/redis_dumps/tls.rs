//! `coracle import --from rediss://`.

use std::time::{Duration, SystemTime};

use coracle_tls::issue::{Authority, Validity};

use super::server::{Kind, Server};
use super::{assert_refused, coracle, printed, scratch};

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
