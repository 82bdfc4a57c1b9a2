//! What a node whose memory is full still takes, and how much of it.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::{SessionLimits, SessionTag, transaction_once};
use coracle_engine::testing::addr;

use crate::cross_shard::{call, command, run};
use crate::databases;

/// About the least that is allowed. The bounds are parts of it.
const INFLIGHT_BYTES: usize = 10 << 20;
const KEYS: usize = 200;

/// A long name, which each time to live and each consumer copies.
fn name(number: usize) -> String {
    format!("{number}{}", "n".repeat(60_000))
}

fn full_node(fill: impl Fn(usize) -> String) -> Cluster {
    let options = ClusterOptions { nodes: 1, groups: 1, buckets: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, |it| it.inflight_bytes_max = INFLIGHT_BYTES);
    cluster.configuration();
    cluster.run(300);
    let stream = ["XADD x 1 f v", "XGROUP CREATE x g 0", "SET timed 1 EX 99", "HSET h f 1 g 2"];
    for line in stream.map(String::from).into_iter().chain((0..KEYS).map(fill)) {
        assert!(!call(&mut cluster, 1, &line).starts_with('-'), "{line:.40}");
    }
    cluster.core_mut(addr(1, 0)).set_memory_budget(0);
    cluster
}

/// Writes until one is refused, which must be when the data has grown by about so many eighths.
fn overdraw(cluster: &mut Cluster, eighths: usize, write: impl Fn(&mut Cluster, usize) -> String) {
    let bytes = |cluster: &Cluster| cluster.core(addr(1, 0)).index_bytes() as usize;
    let before = bytes(cluster);
    let refusal = (0..KEYS).map(|number| write(cluster, number)).find(|it| it.starts_with('-'));
    assert!(refusal.is_some_and(|it| it.starts_with("-OOM")), "the growth has no bound");
    let grown = bytes(cluster) - before;
    assert!(grown.abs_diff(INFLIGHT_BYTES / 8 * eighths) < 400_000, "{grown} bytes");
}

#[test]
pub(super) fn times_to_live_overdraw_a_full_node_only_so_far() {
    type Line = fn(usize) -> String;
    let cases: [(Line, Line); 3] = [
        (|n| format!("HSET {n} {} 1", name(0)), |n| format!("HEXPIRE {n} 99 FIELDS 1 {}", name(0))),
        (|n| format!("SET {} 1", name(n)), |n| format!("GETEX {} EX 99", name(n))),
        (|n| format!("SADD {n} 1 2"), |n| format!("SMOVE {n} {} 1", name(n))),
    ];
    for (fill, write) in cases {
        let mut cluster = full_node(fill);
        overdraw(&mut cluster, 4, |cluster, number| call(cluster, 1, &write(number)));
        let consumer = format!("XREADGROUP GROUP g {} STREAMS x >", name(0).repeat(4));
        assert!(call(&mut cluster, 1, &consumer).starts_with("Map"), "workers have their part");
        for (line, want) in [
            ("EXPIRE h 99", "-OOM"),
            ("EXPIRE timed 999", ":1"),
            ("EXPIRE missing 999", ":0"),
            ("HGETEX h PERSIST FIELDS 1 f", "[$1]"),
            ("HEXPIRE h 0 FIELDS 1 f", "[:2]"),
            ("EXPIRE h 0", ":1"),
        ] {
            let reply = call(&mut cluster, 1, line);
            assert!(reply.starts_with(want), "{line}: {reply}");
        }
    }
}

#[test]
fn commands_of_coordinators_are_refused_or_overdraw_only_so_far() {
    let mut cluster = full_node(|number| format!("SET {number} 1"));
    overdraw(&mut cluster, 8, |cluster, n| call(cluster, 1, &format!("RENAME {n} {}", name(n))));
    let (long, other) = (name(0), name(KEYS));
    let lines = [
        format!("RENAMENX timed {other}"),
        format!("COPY {long} copy"),
        format!("BITOP NOT not {long}"),
        "PFMERGE merged missing".to_owned(),
        format!("MOVE {long} 1"),
    ];
    for line in &lines {
        assert!(databases::call(&mut cluster, 1, 0, line).starts_with("-OOM"), "{line:.20}");
    }
    cluster.core_mut(addr(1, 0)).set_memory_budget(1 << 30);
    for line in &lines {
        let before = cluster.core(addr(1, 0)).index_bytes();
        databases::call(&mut cluster, 1, 0, line);
        assert!(cluster.core(addr(1, 0)).index_bytes() > before, "{line:.20}");
    }
}

#[test]
fn consumers_overdraw_a_full_node_only_so_far() {
    let mut cluster = full_node(|number| format!("XADD x {} f v", number + 2));
    let read = |n| format!("XREADGROUP GROUP g {} COUNT 1 STREAMS x >", name(n).repeat(2));
    overdraw(&mut cluster, 9, |cluster, number| call(cluster, 1, &read(number)));
    assert_eq!(call(&mut cluster, 1, "XACK x g 1"), ":1");
    for consumer in [1, 2, 3].map(|number| name(number).repeat(2)) {
        assert_eq!(call(&mut cluster, 1, &format!("XGROUP DELCONSUMER x g {consumer}")), ":1");
    }
    assert!(call(&mut cluster, 1, &read(0)).starts_with("Map"));
}

#[test]
fn saved_replies_overdraw_a_full_node_only_so_far() {
    let mut cluster = full_node(|_| format!("HSET long f {}", name(0)));
    let client = call(&mut cluster, 1, "KV.SESSION")[1..].parse().expect("an id");
    overdraw(&mut cluster, 4, |cluster, number| {
        let (number, limits) = (number as u64 + 1, SessionLimits::default());
        let tag = SessionTag { client, number, acknowledged: 0, limits };
        let parts = [command(cluster, "HGETEX long FIELDS 1 f")];
        let once = transaction_once(&[], &parts, cluster.wall(), tag);
        run(cluster, 1, once)
    });
    assert_eq!(call(&mut cluster, 1, "DEL long"), ":1");
}
