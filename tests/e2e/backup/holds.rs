//! Pruning keeps the last backup that has the keys of a database, and backups of some databases.

use std::fs;
use std::ops::Range;
use std::path::Path;

use coracle_engine::Reply;
use serde_json::{Value, json as value};

use super::{assert_fails, contents_of, json, run, scratch, single, stderr};
use crate::common::Cluster;

const CREATE: &str = "backup create TARGET --keep 1";

/// Sets or deletes the keys `k0`, `k1`, … of a database.
fn change(cluster: &Cluster, database: u8, command: &str, keys: Range<usize>) {
    let mut client = cluster.nodes[0].client();
    client.run(&format!("SELECT {database}"));
    let value = if command == "MSET" { " v" } else { "" };
    let line = keys.fold(command.to_owned(), |line, key| format!("{line} k{key}{value}"));
    assert!(!matches!(client.run(&line), Reply::Error(_)));
}

fn listed(cluster: &Cluster, target: &Path) -> Vec<Value> {
    let mut all = json(cluster, target, "backup verify TARGET --all");
    assert_eq!(all, json(cluster, target, "backup list TARGET"));
    serde_json::from_value(all["backups"].take()).expect("a list")
}

fn numbers(cluster: &Cluster, target: &Path) -> Vec<u64> {
    listed(cluster, target).iter().filter_map(|it| it["number"].as_u64()).collect()
}

#[test]
fn the_last_backup_with_the_keys_of_a_database_stays_until_it_is_released() {
    for create in [CREATE, "backup create TARGET --keep 1ms --full"] {
        let (dir, cluster) = (scratch(), single(2));
        let target = dir.path();
        change(&cluster, 0, "MSET", 0..1000);
        change(&cluster, 1, "MSET", 0..50);
        let first = json(&cluster, target, create);
        assert_eq!(first["databases"], value!({"0": 1000, "1": 50}));
        // No step takes half of what is left.
        for (keys, warning) in [(0..15, "has shrunk"), (15..30, "has lost most")] {
            change(&cluster, 1, "DEL", keys);
            assert_fails(&run(&cluster, target, create), 0, warning);
        }
        change(&cluster, 1, "MSET", 100..200);
        assert_fails(&run(&cluster, target, create), 0, "warning: backup 1 is held");
        let [held, newest] = &listed(&cluster, target)[..] else { panic!("two backups") };
        assert_eq!(held["holds"][0]["reason"], "lost");
        assert_eq!(newest["databases"], value!({"0": 1000, "1": 120}));
        let table = run(&cluster, target, "backup list TARGET").stdout;
        let table = String::from_utf8_lossy(&table);
        assert!(table.contains("db1=50") && table.contains("backup 1 is held"), "{table}");

        let restore = "restore TARGET --match * --db 1";
        assert_fails(&run(&cluster, target, restore), 0, "this is the newest backup, but");
        let at = first["time"].as_str().expect("a time");
        assert_eq!(json(&cluster, target, &format!("{restore} --at {at}"))["keys"], 30);

        assert_fails(&run(&cluster, target, "backup release TARGET 1 4"), 1, "4 is not held");
        assert_eq!(json(&cluster, target, "backup release TARGET 1")["released"][0]["keys"], 50);
        assert_eq!(listed(&cluster, target)[0]["holds"], value!([]));
        assert_eq!(stderr(&run(&cluster, target, create)), "");
        assert_eq!(numbers(&cluster, target), [5]);
    }
}

#[test]
fn a_cache_that_is_flushed_again_and_again_holds_few_backups() {
    let (dir, cluster) = (scratch(), single(1));
    let [plain, allowed] = ["plain", "allowed"].map(|name| dir.path().join(name));
    for keys in [30, 90, 20, 40, 50] {
        for command in ["MSET", "DEL"] {
            change(&cluster, 0, command, 0..keys);
            json(&cluster, &plain, CREATE);
            json(&cluster, &allowed, &format!("{CREATE} --allow-loss 0"));
        }
    }
    assert_eq!(numbers(&cluster, &plain), [1, 3, 9, 10]);
    assert_eq!(numbers(&cluster, &allowed), [10]);
}

#[test]
fn a_partial_backup_says_so_and_replaces_no_whole_one() {
    let (dir, cluster, other) = (scratch(), single(2), single(1));
    let (target, partial) = (dir.path(), format!("{CREATE} --db 1,100"));
    [0, 1, 100].into_iter().for_each(|database| change(&cluster, database, "MSET", 0..300));
    cluster.nodes[0].client().run(&format!("SET secret {}", super::noise(100_000)));
    json(&cluster, target, CREATE);
    let first = json(&cluster, target, &partial);
    assert!(first["written_bytes"].as_u64() < Some(100_000), "{first}");
    // Each bucket changes, and has unchanged keys of all databases.
    [0, 1].into_iter().for_each(|database| change(&cluster, database, "MSET", 300..600));
    let output = run(&cluster, target, &partial);
    assert_fails(&output, 0, "301 keys of database 0, which --db leaves out");
    assert!(!stderr(&output).contains("another cut"), "{output:?}");
    let [_, newest] = &listed(&cluster, target)[..] else { panic!("two backups") };
    assert_eq!(newest["databases"], value!({"1": 600, "100": 300}));
    assert_eq!(newest["keys"], 900);

    assert_fails(&run(&other, target, "restore TARGET --db 0"), 1, "does not have database 0");
    let restored = run(&other, target, "restore TARGET");
    let said = String::from_utf8_lossy(&restored.stdout);
    assert!(said.contains("backup 3 is partial: it has only databases 1,100"), "{restored:?}");
    assert!(contents_of(&other, 0).is_empty());
    let exported = run(&other, target, "export - --backup TARGET --map-db 100:2");
    assert_fails(&exported, 0, "backup 3 is partial");
    assert!(contents_of(&other, 1) == contents_of(&cluster, 1), "the contents differ");
    // Release 0.5.0 would take it for a whole one.
    let manifests = fs::read_dir(target.join("backups")).expect("manifests").flatten();
    let newest = manifests.map(|it| it.path()).max().expect("a manifest");
    assert!(fs::read_to_string(newest).expect("text").starts_with(r#"{"format":4,"#));

    assert_eq!(json(&cluster, target, CREATE)["databases"]["0"], 601);
    assert_eq!(numbers(&cluster, target), [4]);
}

/// The stored backups have a key in database 15, and no counts by database.
#[test]
fn a_loss_since_the_backups_of_an_earlier_release_is_found() {
    let (dir, cluster) = (scratch(), single(1));
    let target = dir.path().join("target");
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/backup/testdata/format-1");
    crate::common::stored::copy(&stored, &target);
    let id = format!(r#""cluster_id":{}"#, cluster.configuration().cluster_id);
    for manifest in fs::read_dir(target.join("backups")).expect("manifests").flatten() {
        let text = fs::read_to_string(manifest.path()).expect("text");
        let backup = text.split_once(r#""backup":"#).expect("a manifest").1.trim_end();
        let backup = backup[..backup.len() - 1].replace(r#""cluster_id":7"#, &id);
        let sum = hex::encode(hmac_sha256::Hash::hash(backup.as_bytes()));
        let sealed = format!(r#"{{"format":1,"sha256":"{sum}","backup":{backup}}}"#);
        fs::write(manifest.path(), sealed).expect("write");
    }
    change(&cluster, 0, "MSET", 0..10);
    assert_fails(
        &run(&cluster, &target, CREATE),
        0,
        "backup 2 is held: it has 1 key of database 15",
    );
    assert_eq!(numbers(&cluster, &target), [2, 3]);
}
