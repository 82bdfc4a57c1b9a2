//! Several commands as one, in a cluster that keeps no long value in memory.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::{Watched, decode, transaction};
use coracle_engine::testing::{OLD_BYTES_MAX, addr, show};
use coracle_engine::{CoreAddr, ReadMode, Reply, Token, Via};
use coracle_raft::{GroupId, LogIndex};

use crate::values::{cluster, cluster_with, long, restart};

fn submit(cluster: &mut Cluster, at: CoreAddr, watched: &[Watched], commands: &[&str]) -> Token {
    let now = cluster.wall();
    let words = commands.iter().map(|line| line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    let commands: Vec<_> = words.map(|args| decode(&args, now).expect("a command")).collect();
    let all = transaction(watched, &commands, now);
    cluster.submit_all(at, Via::Plain, ReadMode::Leader, None, vec![all])[0]
}

fn exec(cluster: &mut Cluster, at: CoreAddr, watched: &[Watched], commands: &[&str]) -> String {
    let token = submit(cluster, at, watched, commands);
    show(&cluster.wait(token))
}

/// What `WATCH` learns.
fn watch(cluster: &mut Cluster, key: &str) -> Watched {
    let Reply::Array(versions) = cluster.call(addr(1, 0), &format!("WATCH {key}")) else {
        panic!("a list of versions")
    };
    let [Reply::Integer(version)] = versions[..] else { panic!("one version: {versions:?}") };
    Watched { key: key.into(), version }
}

/// Old values come from the disk, all before anything is changed; each command sees those before
/// it, and one that fails leaves the others as they are.
#[test]
fn commands_see_those_before_them() {
    let mut cluster = cluster(1);
    let (a, b) = (long(1), long(2));
    for node in 1..=3 {
        let at = addr(node, 0);
        cluster.call(at, &format!("MSET {{t}}a {a} {{t}}b {b} {{t}}c {a} {{t}}n 1"));
        cluster.run(200);
        let commands = [
            "GET {t}a",
            "APPEND {t}a xyz",
            "GETRANGE {t}a 88 -1",
            "SET {t}a new GET",
            "GETDEL {t}b",
            "MGET {t}a {t}b {t}c",
            "INCRBY {t}c 1",
            "INCRBY {t}n 2",
            "EXISTS {t}a {t}b {t}n",
        ];
        let want = format!(
            "[${a} :93 $01xyz ${a}xyz ${b} [$new _ ${a}] \
             -ERR value is not an integer or out of range :3 :2]"
        );
        assert_eq!(exec(&mut cluster, at, &[], &commands), want, "node {node}");
    }
    cluster.assert_replicas_agree();
    restart(&mut cluster, false);
    assert_eq!(show(&cluster.call(addr(1, 0), "MGET {t}a {t}b {t}n")), "[$new _ $3]");
    cluster.assert_replicas_agree();
}

/// Many old values are read at once, not one after the other.
#[test]
fn old_values_are_read_side_by_side() {
    let mut cluster = cluster(2);
    let at = cluster.leader(0).unwrap();
    let keys: Vec<_> = (0..100).map(|n| format!("{{s}}{n}")).collect();
    for (n, key) in keys.iter().enumerate() {
        cluster.call(at, &format!("SET {key} {}", long(n as u32)));
    }
    cluster.run(500);
    let steps = |cluster: &mut Cluster, commands: &[String]| {
        let commands: Vec<_> = commands.iter().map(String::as_str).collect();
        let token = submit(cluster, at, &[], &commands);
        let mut steps = 0;
        while cluster.answer(token).is_none() {
            cluster.run(1);
            steps += 1;
        }
        (steps, show(&cluster.wait(token)))
    };
    let appends: Vec<_> = keys.iter().map(|key| format!("APPEND {key} x")).collect();
    let (one, reply) = steps(&mut cluster, &appends[..1]);
    assert_eq!(reply, "[:91]");
    let (all, reply) = steps(&mut cluster, &appends[1..]);
    assert_eq!(reply, format!("[{}]", vec![":91"; 99].join(" ")));
    assert!(all < 10 * one, "{all} steps for 99 values, {one} for one");
    cluster.assert_replicas_agree();
}

/// A watched key that has changed in any way, or has come or gone, stops everything.
#[test]
fn nothing_happens_if_a_watched_key_has_changed() {
    let mut cluster = cluster(3);
    let at = addr(1, 0);
    let changes = [
        "SET {w}a 1",
        "SET {w}a 1",
        "APPEND {w}a 1",
        "PEXPIRE {w}a 100000",
        "PERSIST {w}a",
        "DEL {w}a",
        "SET {w}a 1",
    ];
    for change in changes {
        let watched = [watch(&mut cluster, "{w}none"), watch(&mut cluster, "{w}a")];
        let done = exec(&mut cluster, at, &watched, &["INCRBY {w}n 1"]);
        assert!(done.starts_with("[:"), "nothing has changed: {done}");
        cluster.call(at, change);
        assert_eq!(exec(&mut cluster, at, &watched, &["SET {w}n no"]), "_", "{change}");
    }
    assert_eq!(show(&cluster.call(at, "GET {w}n")), format!("${}", changes.len()));
}

/// Leaders before 0.4.0 appended transactions that needed more old values than fit into memory.
#[test]
fn an_old_entry_that_needs_too_many_values_changes_nothing() {
    let mut cluster = cluster_with(4, 32 << 20);
    let at = addr(1, 0);
    let value = "v".repeat(OLD_BYTES_MAX / 2);
    cluster.call(at, &format!("SET {{b}}1 {value}"));
    cluster.call(at, &format!("SET {{b}}2 {value}"));
    cluster.call(at, "SET {b}3 long-enough");
    let appends = ["SET {b}4 x", "APPEND {b}1 x", "APPEND {b}2 x", "APPEND {b}3 x"];
    // What SETRANGE adds is memory too.
    let far = ["SET {b}4 x", "SETRANGE {b}5 8000000 x", "SETRANGE {b}6 8000000 x", "DEL {b}3"];
    for lines in [appends, far] {
        let entry = crate::cross_shard::multi(&cluster, &[], &lines.map(str::to_owned));
        crate::all_or_nothing::append_unchecked(&mut cluster, &entry);
        assert_eq!(exec(&mut cluster, at, &[], &["EXISTS {b}4", "STRLEN {b}3"]), "[:0 :11]");
    }
    let done = exec(&mut cluster, at, &[], &appends);
    assert!(done.starts_with("[+OK"), "a coordinator has no such limit: {done}");
    cluster.assert_replicas_agree();
}

/// A transaction waits for a value that only its own disk has, and its bucket with it, until the
/// value is given up; then the log is let go as well.
#[test]
fn a_value_that_is_given_up_holds_nothing_up() {
    let options = ClusterOptions {
        nodes: 1,
        groups: 1,
        buckets: 4,
        segment_bytes: 64 << 10,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::with_config(options, |config| {
        (config.value_cache_bytes_max, config.cache_bytes_max) = (0, 0);
    });
    cluster.wait_for_leaders();
    let at = addr(1, 0);
    cluster.call(at, &format!("SET {{t}}bad bad{}", long(1)));
    cluster.run(200);
    cluster.damage_values(at, b"bad0");
    let reply = exec(&mut cluster, at, &[], &["SETRANGE {t}bad 0 x"]);
    assert!(reply.starts_with("-UNCERTAIN"), "{reply}");
    let write = |cluster: &mut Cluster| {
        for n in 0..1000 {
            assert_eq!(cluster.call(at, &format!("SET k{} {}", n % 50, long(n))), Reply::OK);
            cluster.checkpoint(1 << 20);
        }
    };
    write(&mut cluster);
    let reply = show(&cluster.call(at, "EXISTS {t}other"));
    assert!(reply.starts_with("-TRYAGAIN"), "{reply}");
    cluster.run(15_000);
    write(&mut cluster);
    assert_eq!(show(&cluster.call(at, "EXISTS {t}other")), ":0");
    write(&mut cluster);
    let status = cluster.core(at).group_status(GroupId::new(0)).unwrap();
    assert!(status.base > LogIndex::new(1000), "the log starts after {}", status.base);
}
