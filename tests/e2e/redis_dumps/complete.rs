//! An import that ends with status 0 has lost nothing, and its cluster answers as its source did.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use coracle_engine::{Reply, SlotId};

use super::server::{Kind, Server};
use super::{assert_refused, coracle, json, one_node, printed, scratch};
use crate::cluster_mode::shows_cluster;
use crate::common::client::{text, words};
use crate::common::process::Process;
use crate::common::{CORACLE, Cluster, Options, wait_until};

fn string(text: &str) -> Vec<u8> {
    [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat()
}

fn aux(name: &str, value: &str) -> Vec<u8> {
    [vec![0xFA], string(name), string(value)].concat()
}

/// A key of an RDB type with its strings; `count` precedes those of a collection.
fn key(kind: u8, name: &str, count: Option<u8>, strings: &[&str]) -> Vec<u8> {
    let strings = strings.iter().flat_map(|it| string(it));
    [kind].into_iter().chain(string(name)).chain(count).chain(strings).collect()
}

/// Writes a dump of Redis 7.0 without a checksum.
fn write_dump(path: &Path, parts: &[Vec<u8>]) {
    let head = [b"REDIS0010".to_vec(), aux("redis-ver", "7.0.15")];
    fs::write(path, [head.concat(), parts.concat(), vec![0xFF], vec![0; 8]].concat()).unwrap();
}

#[track_caller]
fn succeed(dir: &Path, cluster: &Cluster, line: &str) -> String {
    let output = coracle(dir, Some(cluster), line);
    assert!(output.status.success(), "{line}: {}", printed(&output));
    printed(&output)
}

/// JuiceFS looks for `{0}setting` if `CLUSTER INFO` succeeds.
#[test]
fn a_cluster_answers_as_the_source_of_its_keys_did() {
    let (dir, mut cluster) = (scratch(), one_node());
    let setting = key(0, "setting", None, &["volume"]);
    write_dump(&dir.path().join("single.rdb"), std::slice::from_ref(&setting));
    write_dump(&dir.path().join("shard.rdb"), &[aux("slot-info", "1,1,0"), setting]);
    let shows_after = |cluster: &Cluster, line: &str| {
        assert_eq!(cluster.nodes[0].client().run("FLUSHALL"), Reply::OK);
        succeed(dir.path(), cluster, line);
        shows_cluster(&cluster.nodes[0], 0)
    };
    succeed(dir.path(), &cluster, "backup create of-cluster");
    assert!(shows_after(&cluster, "import single.rdb --match *"), "it serves other clients too");
    assert!(!shows_after(&cluster, "import single.rdb"));
    assert!(words(&cluster.nodes[0].core_client().run("CLUSTER INFO")).contains("cluster_state"));
    succeed(dir.path(), &cluster, "backup create of-single");
    assert!(shows_after(&cluster, "restore of-cluster"));
    assert!(!shows_after(&cluster, "restore of-single"));
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    assert!(!shows_cluster(&cluster.nodes[0], 0));
    assert!(shows_after(&cluster, "import shard.rdb"));
    succeed(dir.path(), &cluster, "ctl config set single-server no");
    assert!(shows_after(&cluster, "import single.rdb"), "the operator has decided");
}

#[test]
fn a_node_that_joins_hides_the_cluster_at_once_unless_it_has_its_own_mode() {
    let (dir, mut cluster) = (scratch(), one_node());
    write_dump(&dir.path().join("dump.rdb"), &[key(0, "setting", None, &["volume"])]);
    succeed(dir.path(), &cluster, "import dump.rdb");
    cluster.join(1);
    assert!(text(&cluster.nodes[1].client().run("CLUSTER INFO")).starts_with("ERR"));

    let flags = vec!["--plain-port-mode=cluster".to_owned()];
    let cluster = Cluster::start(&Options { flags, ..Options::single() });
    assert!(succeed(dir.path(), &cluster, "import dump.rdb").contains("can see a cluster"));
    assert!(text(&cluster.nodes[0].client().run("CLUSTER INFO")).contains("cluster_state"));
}

#[test]
fn the_times_of_members_in_keydb_are_kept_or_stop_the_import() {
    let (dir, cluster) = (scratch(), one_node());
    let time = |member, at| [aux("keydb-subexpire-key", member), aux("keydb-subexpire-when", at)];
    let parts = [
        key(4, "sessions", Some(3), &["ended", "a", "open", "b", "lasting", "c"]),
        [time("open", "4000000000000"), time("ended", "1000")].concat().concat(),
        key(2, "online", Some(1), &["ada"]),
        time("ada", "4000000000000").concat(),
    ];
    write_dump(&dir.path().join("dump.rdb"), &parts);
    let refused = coracle(dir.path(), Some(&cluster), "import dump.rdb");
    assert_refused(
        &refused,
        "KeyDB's times of members of sets, sorted sets and large hashes (1: online)",
    );
    succeed(dir.path(), &cluster, "import dump.rdb --skip-unsupported");
    let mut client = cluster.nodes[0].client();
    let times = client.run("HPEXPIRETIME sessions FIELDS 3 ended open lasting");
    assert_eq!(words(&times), "-2 4000000000000 -1");
    assert_eq!(words(&client.run("SMEMBERS online")), "ada");
}

/// The summary has no keys, and was imported with status 0.
#[test]
fn one_file_of_a_snapshot_of_dragonfly_is_refused() {
    let dir = scratch();
    for name in ["shard-count", "shard-id", "search-index"] {
        write_dump(&dir.path().join("dump.dfs"), &[aux(name, "2")]);
        assert_refused(&coracle(dir.path(), None, "import dump.dfs --dry-run"), "SAVE RDB");
    }
}

#[test]
fn a_dry_run_names_the_hashes_whose_times_are_too_far() {
    let Some(source) = Server::start("times_are_too_far", Kind::Valkey9) else { return };
    source.run("HSETEX far PXAT 1799400000000000 FIELDS 1 f v\nHSETEX near EX 999 FIELDS 1 f v");
    let report = printed(&coracle(source.save(), None, "import dump.rdb --dry-run"));
    assert!(report.contains("that Coracle cannot store (1: far)"), "{report}");
}

#[test]
fn files_that_may_lack_keys_are_imported_only_if_that_is_accepted() {
    let (dir, cluster) = (scratch(), one_node());
    let names = (0..12_000).map(|number| format!("user:{number}"));
    let (low, high): (Vec<_>, _) = names.partition(|it| SlotId::of_key(it.as_bytes()).get() < 8192);
    for (file, names) in [("low.rdb", low), ("high.rdb", high)] {
        let keys: Vec<_> = names.iter().map(|name| key(0, name, None, &["v"])).collect();
        write_dump(&dir.path().join(file), &keys);
    }
    let import = |flags| coracle(dir.path(), Some(&cluster), &format!("import {flags}"));
    assert_refused(&import("low.rdb"), "to 16383 have no keys");
    assert!(printed(&import("low.rdb --dry-run")).contains("an import would stop"));

    let later = SystemTime::now() + Duration::from_secs(60);
    File::create(dir.path().join("appendonly.aof")).unwrap().set_modified(later).unwrap();
    assert_refused(&import("low.rdb high.rdb"), "may lack the last writes");
    let accepted = json(&import("low.rdb high.rdb --accept-incomplete -o json"));
    assert_eq!(accepted["imported"]["keys"], 12_000);
    assert!(shows_cluster(&cluster.nodes[0], 0));
}

#[test]
fn a_replica_is_a_source_only_if_that_is_accepted() {
    let start = || Server::start("a_replica_is_a_source", Kind::Redis7);
    let Some((primary, replica)) = start().zip(start()) else { return };
    primary.run("SET key value");
    replica.run(&format!("REPLICAOF 127.0.0.1 {}", primary.ports.plain));
    let is_up = || text(&replica.client().run("INFO")).contains("master_link_status:up");
    wait_until("the replica has the key", is_up);
    let (dir, cluster) = (scratch(), one_node());
    let line = format!("import --from {}", replica.url(""));
    assert_refused(&coracle(dir.path(), Some(&cluster), &line), "is a replica");
    assert!(succeed(dir.path(), &cluster, &(line + " --accept-incomplete")).contains("1 key"));
    assert!(!shows_cluster(&cluster.nodes[0], 0));
}

/// It was silent for a minute.
#[test]
fn an_import_says_that_its_source_sends_nothing() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let greeting = "+PONG\r\n-ERR no\r\n-ERR no\r\n+OK\r\n+OK\r\n+OK\r\n";
        let answers = format!("{greeting}$EOF:{}\r\nREDIS0009", "m".repeat(40));
        stream.write_all(answers.as_bytes()).and_then(|()| stream.read_to_end(&mut Vec::new()))
    });
    let (dir, mut command) = (scratch(), Command::new(CORACLE));
    command.env_clear().env("TMPDIR", dir.path()).args(["import", "--dry-run", "--from", &url]);
    let import = Process::start(&mut command, &dir.path().join("output"));
    let said = || Vec::from_iter(import.output().split_whitespace()).join(" ");
    wait_until("it says so", || said().contains("it sends nothing"));
}
