//! `--db` and `--map-db`, and backups of colocated databases.

use std::collections::BTreeMap;
use std::process::Command;

use coracle_engine::Reply;

use super::{
    assert_fails, contents_of, endpoints, json, run, scratch, single, stderr, write_all_types,
};
use crate::common::client::text;
use crate::common::{CORACLE, Cluster};

const PAGE: &str = include_str!("../../../docs/colocated-databases.md");

/// The contents of these databases.
fn all(cluster: &Cluster, databases: [u8; 2]) -> [BTreeMap<String, String>; 2] {
    databases.map(|database| contents_of(cluster, database))
}

#[test]
fn the_page_on_moving_an_application_works() {
    let (dir, old, new) = (scratch(), single(2), single(3));
    write_all_types(&old);
    let wanted = all(&old, [0, 9]);
    json(&old, &dir.path().join("dump.rdb"), "export TARGET --rdb-version 11");
    for line in PAGE.lines().filter_map(|line| line.strip_prefix("$ coracle ")) {
        let cluster = if line.contains(".rdb") { &new } else { &old };
        let mut shell = Command::new("sh");
        shell.env_clear().env("CORACLE_ENDPOINTS", endpoints(cluster)).current_dir(dir.path());
        let output = shell.args(["-c", &format!("exec \"$0\" {line}"), CORACLE]).output();
        let output = output.expect("start a shell");
        assert!(output.status.success(), "{line}: {}", stderr(&output));
    }
    for cluster in [&old, &new] {
        assert!(all(cluster, [100, 9]) == wanted, "the contents differ");
        assert!(contents_of(cluster, 0).is_empty());
    }
}

#[test]
fn keys_go_to_colocated_databases_and_back() {
    let (dir, old, new) = (scratch(), single(2), single(3));
    let [first, second, dump] = ["first", "second", "a.rdb"].map(|name| dir.path().join(name));
    write_all_types(&old);
    let wanted = all(&old, [0, 9]);
    let made = json(&old, &first, "backup create TARGET");
    for (map, error) in [
        ("0:16", "100 to 163"),
        ("0:9", "would both become 9"),
        ("0:100,9:100", "would both become 100"),
        ("0=100", "a colon"),
    ] {
        assert_fails(&run(&new, &first, &format!("restore TARGET --map-db {map}")), 2, error);
    }
    let restored = json(&new, &first, "restore TARGET --map-db 0:100,9:163");
    assert_eq!(restored["compared"], made["keys"]);
    assert!(all(&new, [100, 163]) == wanted, "the contents differ");
    assert_fails(&run(&new, &first, "restore TARGET"), 1, "keys");

    json(&new, &second, "backup create TARGET");
    old.nodes[0].client().run("FLUSHALL");
    json(&old, &second, "restore TARGET");
    assert!(all(&old, [100, 163]) == wanted, "the contents differ");

    let mut client = new.nodes[0].client();
    assert_eq!(client.run("CONFIG RESETSTAT"), Reply::OK);
    assert_fails(&run(&new, &dump, "export TARGET --map-db 100:0"), 2, "--map-db 163:N");
    let calls = text(&client.run("INFO commandstats"));
    assert!(!calls.contains("kv.backup"), "it has copied data: {calls}");
    let from_backup = format!("export TARGET --map-db 100:0 --backup {}", second.display());
    assert_fails(&run(&new, &dump, &from_backup), 2, "--map-db 163:N");
    json(&new, &dump, "export TARGET --rdb-version 11 --map-db 100:0 --map-db 163:40");
    assert!(text(&client.run("INFO commandstats")).contains("kv.backup"));
    old.nodes[0].client().run("FLUSHALL");
    assert!(!run(&old, &dump, "import TARGET").status.success());
    json(&old, &dump, "import TARGET --map-db 40:9");
    assert!(all(&old, [0, 9]) == wanted, "the contents differ");
}
