//! `coracle backup` and `coracle restore` on real clusters.

mod bank;
mod databases;
mod endpoints;
mod faults;
mod holds;
mod manual;
mod merges;
mod stores;
mod targets;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Output};

use coracle_control::Loading;
use coracle_engine::Reply;
use serde_json::Value;

use crate::common::client::{text, words};
use crate::common::{CORACLE, Cluster, Node, Options, wait_until};

fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir")
}

/// One node whose configuration has the newest feature level.
fn single(groups: u32) -> Cluster {
    let cluster = Cluster::start(&Options { groups, ..Options::single() });
    cluster.settle();
    cluster
}

fn endpoints(cluster: &Cluster) -> String {
    cluster.nodes.iter().map(Node::endpoint).collect::<Vec<_>>().join(",")
}

/// `line` has `TARGET` in place of the folder.
fn command(endpoints: &str, target: &Path, line: &str) -> Command {
    let mut command = Command::new(CORACLE);
    command.env_clear().env("CORACLE_ENDPOINTS", endpoints);
    for word in line.split(' ') {
        command.arg(if word == "TARGET" { target } else { Path::new(word) });
    }
    command
}

fn run(cluster: &Cluster, target: &Path, line: &str) -> Output {
    command(&endpoints(cluster), target, line).output().expect("start coracle")
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The result of a command that succeeds.
fn json(cluster: &Cluster, target: &Path, line: &str) -> Value {
    let output = run(cluster, target, &format!("{line} -o json"));
    assert!(output.status.success(), "{line}: {}", stderr(&output));
    serde_json::from_slice(&output.stdout).expect("JSON")
}

fn assert_fails(output: &Output, status: i32, part: &str) {
    let error = stderr(output);
    assert!(output.status.code() == Some(status) && error.contains(part), "{output:?}");
}

/// Every key of databases 0 and 9, behind the number of its database.
fn contents(cluster: &Cluster) -> BTreeMap<String, String> {
    let labelled = |database| {
        let keys = contents_of(cluster, database).into_iter();
        keys.map(move |(key, value)| (format!("{database} {key}"), value))
    };
    labelled(0).chain(labelled(9)).collect()
}

/// Every key of a database, with its value and whether it expires.
fn contents_of(cluster: &Cluster, database: u8) -> BTreeMap<String, String> {
    let (mut client, mut all) = (cluster.nodes[0].client(), BTreeMap::new());
    client.run(&format!("SELECT {database}"));
    let Reply::Array(keys) = client.run("KEYS *") else { panic!("no list of keys") };
    for key in keys.iter().map(text) {
        let read = match text(&client.run(&format!("TYPE {key}"))).as_str() {
            "string" => format!("GET {key}"),
            "list" => format!("LRANGE {key} 0 -1"),
            "set" => format!("SMEMBERS {key}"),
            "zset" => format!("ZRANGE {key} 0 -1 WITHSCORES"),
            "hash" => format!("HGETALL {key}"),
            _ => format!("XINFO STREAM {key} FULL COUNT 0"),
        };
        let value = words(&client.run(&read));
        let expires = client.run(&format!("PTTL {key}")) != Reply::Integer(-1);
        all.insert(key, format!("{value} {expires}"));
    }
    all
}

/// Bytes that do not compress.
fn noise(len: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric).take(len).collect()
}

/// Sets `k0`, `k1`, … to values of 4 KiB.
fn write_values(cluster: &Cluster, keys: impl Iterator<Item = usize> + Clone) {
    let mut client = cluster.nodes[0].client();
    for key in keys.clone() {
        client.send(&["SET", &format!("k{key}"), &noise(4096)]).expect("send");
    }
    keys.for_each(|_| assert_eq!(client.reply().expect("a reply"), Reply::OK));
}

/// All types, in two databases, with expiries and a collection of several pieces.
fn write_all_types(cluster: &Cluster) {
    let mut client = cluster.nodes[0].client();
    let long_list = format!("RPUSH long{}", format!(" {}", noise(9000)).repeat(100));
    for line in [
        "SET invoice:1 paid",
        "SET session data EX 9000",
        &long_list,
        "HSET user name Ada",
        "SADD tags a b",
        "ZADD scores 1.5 a -inf b",
        "XADD jobs 1-1 kind mail",
        "XADD jobs 2-1 kind sms",
        "XGROUP CREATE jobs workers 0",
        "XREADGROUP GROUP workers one STREAMS jobs >",
        "XDEL jobs 1-1",
        "SELECT 9",
        "SET invoice:1 open",
        "PFADD visitors a b c",
    ] {
        assert!(!matches!(client.run(line), Reply::Error(_)), "{line:.40}");
    }
}

#[test]
fn each_backup_restores_its_moment_and_stores_only_changes() {
    let (dir, cluster) = (scratch(), single(4));
    let target = dir.path();
    write_values(&cluster, 0..600);
    let full = json(&cluster, target, "backup create TARGET");
    let size = |of: &Value, field: &str| of[field].as_u64().expect("a number");
    assert!(10 * size(&full, "written_bytes") <= 11 * size(&full, "bytes"), "{full}");
    write_values(&cluster, 0..6);
    let changes = json(&cluster, target, "backup create TARGET");
    assert!(20 * size(&changes, "written_bytes") <= size(&full, "written_bytes"), "{changes}");

    write_all_types(&cluster);
    cluster.nodes[0].client().run("DEL k7 k8");
    let (third, then) = (json(&cluster, target, "backup create TARGET"), contents(&cluster));
    assert_eq!(size(&third, "keys"), then.len() as u64);
    cluster.nodes[0].client().run("FLUSHALL");
    let empty = run(&cluster, target, "backup create TARGET --keep 2 -o json");
    assert_eq!(serde_json::from_slice::<Value>(&empty.stdout).expect("JSON")["pruned"], 2);
    assert_fails(&empty, 0, "backup 3 is held");

    let other = Cluster::start(&Options { cores: 2, groups: 3, ..Options::default() });
    let time = third["time"].as_str().expect("a time");
    let restored = json(&other, target, &format!("restore TARGET --at {time}"));
    assert_eq!([&restored["keys"], &restored["compared"]], [&third["keys"]; 2]);
    assert!(contents(&other) == then, "the contents differ");
    assert_fails(&run(&other, target, &format!("restore TARGET --at {time}")), 1, "not empty");
    assert_fails(&run(&other, target, "backup create TARGET"), 5, "another cluster");

    let dumps = scratch();
    let export = format!("export TARGET --force --backup {}", target.display());
    let exported = |line: &str| json(&other, &dumps.path().join("dump"), line)["keys"].take();
    assert_eq!(exported(&export), 0);
    assert_eq!(exported(&format!("{export} --at {time}")), third["keys"]);
}

#[test]
fn a_long_string_is_backed_up_in_pieces_and_restored_whole() {
    let (dir, cluster) = (scratch(), single(1));
    let (target, mut client) = (dir.path(), cluster.nodes[0].client());
    let mut value = noise(4099).repeat(2100).into_bytes();
    assert_eq!(client.call(&[&b"SET"[..], b"long", &value, b"EX", b"9000"]).unwrap(), Reply::OK);
    // A read waits for the last piece, which gives the key a new version after that reply.
    assert_eq!(client.run("STRLEN long"), Reply::Integer(4099 * 2100));
    let written = || json(&cluster, target, "backup create TARGET")["written_bytes"].as_u64();
    let full = written().expect("a number");
    client.run("SET {long}short 1");
    assert!(written().is_some_and(|bytes| 10 * bytes < full), "it is not copied again");
    client.run("SETRANGE long 4095 !!");
    value[4095..4097].fill(b'!');
    written();

    let other = single(1);
    assert_eq!(json(&other, target, "restore TARGET")["compared"], 2);
    assert_eq!(json(&cluster, target, "restore TARGET --match long")["skipped"], 1);
    client.run("APPEND long x");
    assert_fails(&run(&cluster, target, "restore TARGET --match long"), 1, "left out: key 'long'");
    assert_eq!(json(&cluster, target, "restore TARGET --match long --replace")["keys"], 1);
    for mut client in [client, other.nodes[0].client()] {
        assert!(client.run("GET long") == Reply::Bulk(value.clone()), "the value differs");
        assert!(matches!(client.run("TTL long"), Reply::Integer(1..=9000)));
    }
}

/// Layers are merged, buckets copied anew, and their old objects removed.
#[test]
fn many_backups_take_bounded_space() {
    let (dir, cluster) = (scratch(), single(1));
    let (target, mut client) = (dir.path(), cluster.nodes[0].client());
    for round in 0..36 {
        // One bucket gets a layer that stays each time. Another loses its only one.
        client.run(&format!("SET {{a}}{round} {}", noise(100)));
        client.run(&format!("SET {{b}}kept{} {}", round / 20, noise(100)));
        client.run(&format!("SET {{b}}large {}", noise(50_000)));
        client.run(&format!("SET {{b}}{round} small"));
        json(&cluster, target, "backup create TARGET --keep 1");
    }
    let files = std::fs::read_dir(target.join("data")).expect("objects");
    let bytes: u64 =
        files.map(|it| it.expect("an object").metadata().expect("its size").len()).sum();
    assert!(bytes < 20 * 50_000, "{bytes} bytes are kept");
    let other = single(2);
    json(&other, target, "restore TARGET");
    assert!(contents(&other) == contents(&cluster), "the contents differ");
}

/// The shard has other keys at the same indexes than the last backup has seen.
#[test]
fn a_cluster_that_was_set_back_is_copied_anew() {
    let (dir, mut cluster) = (scratch(), single(1));
    let (target, copy) = (dir.path().join("backups"), dir.path().join("copy"));
    let restart = |cluster: &mut Cluster, between: &dyn Fn(&Path)| {
        cluster.nodes[0].terminate();
        between(&cluster.nodes[0].data_dir);
        cluster.nodes[0].start();
        cluster.wait_until_ready();
    };
    restart(&mut cluster, &|data| crate::common::stored::copy(data, &copy));
    write_values(&cluster, 0..40);
    json(&cluster, &target, "backup create TARGET");
    restart(&mut cluster, &|data| {
        std::fs::remove_dir_all(data).expect("remove");
        std::fs::rename(&copy, data).expect("rename");
    });
    write_values(&cluster, 0..20);
    let output = run(&cluster, &target, "backup create TARGET");
    assert_fails(&output, 0, "the previous backup does not fit");
    let other = single(1);
    json(&other, &target, "restore TARGET");
    assert!(contents(&other) == contents(&cluster), "the contents differ");
}

#[test]
fn a_backup_is_noted_unless_the_cluster_is_loading() {
    let (dir, cluster) = (scratch(), single(1));
    let time_ms =
        json(&cluster, dir.path(), "backup create TARGET")["time_ms"].as_u64().expect("a time");
    let mut client = cluster.nodes[0].client();
    wait_until("the node shows its time", || {
        text(&client.run("INFO")).contains(&format!("last_backup_time_ms:{time_ms}"))
    });
    let mut next = cluster.configuration();
    let loading = Loading { source: "a dump".into(), started_ms: 1, paused_at_ms: None, loader: 1 };
    (next.number, next.loading) = (next.number + 1, Some(loading));
    assert_eq!(
        client.call(&[b"KV.CONFIG", &b"SET"[..], &next.encode()]).expect("a reply"),
        Reply::OK
    );
    wait_until("it follows", || cluster.configuration().loading.is_some());
    assert_fails(&run(&cluster, dir.path(), "backup create TARGET"), 1, "is loading");
}

#[test]
fn time_passes_for_keys_unless_it_is_paused() {
    let (dir, cluster) = (scratch(), single(1));
    let mut client = cluster.nodes[0].client();
    client.run("SET lock owner PX 4000");
    assert_eq!(json(&cluster, dir.path(), "backup create TARGET")["keys"], 1);
    wait_until("the key has expired", || client.run("GET lock") == Reply::Null);
    // The clocks of a cluster and of its client may differ by a moment.
    wait_until("it has for a restore too", || {
        json(&cluster, dir.path(), "restore TARGET --match lock")["expired"] == 1
    });
    assert_eq!(json(&cluster, dir.path(), "restore TARGET --match lock --pause-ttl")["keys"], 1);
    assert!(matches!(client.run("PTTL lock"), Reply::Integer(1..=4100)));
}
