//! Reads of streams without `COUNT` get through any backlog.

use std::collections::BTreeMap;

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{addr, show};
use coracle_engine::{MemoryBudget, Reply};

use crate::all_or_nothing::{SPARE, tiny_cluster};
use crate::cross_shard::{A, B, C, assert_nothing_is_left, call, multi, run};

/// Makes a stream with the group `g`, and the entries `1-0` to `count-0`.
fn fill(cluster: &mut Cluster, key: &str, (count, bytes): (usize, usize)) {
    call(cluster, 1, &format!("DEL {key}"));
    call(cluster, 1, &format!("XGROUP CREATE {key} g 0 MKSTREAM"));
    let value = "x".repeat(bytes);
    let lines: Vec<_> = (1..=count).map(|id| format!("XADD {key} {id}-0 f {value}")).collect();
    for some in lines.chunks((10_000 / (bytes + 100)).max(1)) {
        let command = multi(cluster, &[], some);
        assert!(run(cluster, 1, command).starts_with("[$"));
    }
}

/// Reads until each stream has given `count` entries, each once and in order. Without a fixed `id`
/// it goes on from the last one. Returns the number of reads.
fn drain(
    cluster: &mut Cluster,
    node: u32,
    (head, id): (&str, Option<&str>),
    keys: &[&str],
    count: usize,
) -> usize {
    let mut seen: BTreeMap<_, _> = keys.iter().map(|&key| (key, 0)).collect();
    let mut reads = 0;
    while seen.values().any(|&last| last < count) {
        let from = |key| id.map_or_else(|| seen[key].to_string(), String::from);
        let ids = keys.iter().map(from).collect::<Vec<_>>().join(" ");
        let line = format!("{head} STREAMS {} {ids}", keys.join(" "));
        let reply = cluster.call(addr(node, 0), &line);
        let Reply::Map(streams) = reply else { panic!("node {node}, {line}: {reply:?}") };
        for (key, entries) in streams {
            let Reply::Array(entries) = entries else { panic!("{entries:?}") };
            let last = seen.get_mut(&show(&key)[1..]).unwrap();
            assert!(!entries.is_empty() || *last == count, "{line}: it seems to be drained");
            for entry in entries {
                *last += 1;
                assert!(show(&entry).starts_with(&format!("[${last}-0 ")), "{line}");
            }
        }
        reads += 1;
    }
    reads
}

/// Leaves so much memory to the large commands of a node.
fn set_room(cluster: &mut Cluster, node: u32, budget: &MemoryBudget, bytes: u64) {
    cluster.core_mut(addr(node, 0)).share_memory(budget);
    budget.set_workspace_bytes(bytes, bytes);
}

#[test]
fn a_backlog_is_read_at_once() {
    let mut cluster = tiny_cluster();
    let layouts: [&[&str]; 3] = [&[A], &["{k}1", "{k}2", "{k}3"], &[A, B, C]];
    for (keys, node) in layouts.into_iter().flat_map(|keys| [(keys, 2), (keys, SPARE)]) {
        for backlog @ (count, _) in [(300, 1), (4, 16_000)] {
            keys.iter().for_each(|key| fill(&mut cluster, key, backlog));
            for read in [
                ("XREAD", None),
                ("XREADGROUP GROUP g c BLOCK 1000", Some(">")),
                ("XREADGROUP GROUP g c", None),
            ] {
                assert_eq!(drain(&mut cluster, node, read, keys, count), 1, "{read:?}");
            }
        }
    }
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn only_a_read_without_count_that_lacks_memory_is_paged() {
    let (mut cluster, budget) = (tiny_cluster(), MemoryBudget::new(u64::MAX));
    fill(&mut cluster, A, (60, 1000));
    set_room(&mut cluster, 2, &budget, 40_000);
    let reply = call(&mut cluster, 2, &format!("XREADGROUP GROUP g c COUNT 50 STREAMS {A} >"));
    assert!(reply.starts_with("-OOM not executed"), "{reply:.80}");
    for read in [("XREAD", None), ("XREADGROUP GROUP g c", Some(">"))] {
        assert!(drain(&mut cluster, 2, read, &[A], 60) > 1, "{read:?}");
    }
    assert_nothing_is_left(&mut cluster);
}
