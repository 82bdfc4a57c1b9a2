//! The long values of transactions stay in their entries (`docs/internals/one-round.md`). These
//! clusters write out at once every long value that they have in memory.

use coracle_driver::testing::Cluster;
use coracle_engine::FeatureLevel;
use coracle_engine::command::Command;
use coracle_engine::testing::addr;
use coracle_raft::Record;

use crate::cross_shard::{
    A, A2, B, assert_nothing_is_left, call, cluster_at, cluster_for_long_values, cluster_of,
    command, eval, multi, multi_once, run, submit, total,
};
use crate::large_commands;
use crate::moves::{checkpoint, restart};
use crate::values::long;

/// Each way gives the keys the values `long(0)`, `long(1)` and so on.
type Way = (&'static str, &'static [&'static str], fn(&mut Cluster, &[&str]) -> Command);

const WAYS: [Way; 7] = [
    ("one bucket", &["{t}1", "{t}2"], |it, keys| multi(it, &[], &sets(keys))),
    ("one shard", &[A, A2, "{b}2"], |it, keys| mset(it, keys)),
    ("two shards", &[A, B, A2, "{b}2"], |it, keys| mset(it, keys)),
    ("conditions", &[A, B, A2, "{b}2"], |it, keys| {
        let reads = keys.iter().map(|key| format!("EXISTS {key}"));
        multi(it, &[], &Vec::from_iter(reads.chain(sets(keys))))
    }),
    ("script", &[A, B, A2], |it, keys| eval(it, &sets(keys).join(";"), &[], false)),
    ("session", &[A, B, A2], |it, keys| multi_once(it, &sets(keys))),
    ("pieces", &[A, B, A2, "{b}2", "{b}3", "{c}2"], |it, keys| mset(it, keys)),
];

fn sets(keys: &[&str]) -> Vec<String> {
    (0..).zip(keys).map(|(n, key)| format!("SET {key} {}", long(n))).collect()
}

fn mset(cluster: &Cluster, keys: &[&str]) -> Command {
    command(cluster, &format!("MSET {}", sets(keys).join(" ").replace("SET ", "")))
}

fn value_records(cluster: &Cluster) -> usize {
    let records = (1..=3).flat_map(|node| cluster.disk(addr(node, 0)));
    records.filter(|it| matches!(it, Record::Value { .. })).count()
}

fn assert_values(cluster: &mut Cluster, keys: &[&str], what: &str) {
    for (node, (n, key)) in (1..=3).flat_map(|node| std::iter::repeat(node).zip((0..).zip(keys))) {
        assert_eq!(call(cluster, node, &format!("GET {key}")), format!("${}", long(n)), "{what}");
    }
    assert_eq!(total(cluster, |it| it.failed_reads), 0, "unreadable: {what}");
}

fn write(cluster: &mut Cluster, (name, keys, make): Way) {
    let command = make(cluster, keys);
    assert!(!run(cluster, 2, command).starts_with('-'), "{name}");
    assert_nothing_is_left(cluster);
}

/// Fills some segments of node 2 with garbage, and has the earlier ones released.
fn turn_log_over(cluster: &mut Cluster) {
    let first = |it: &Cluster| it.segments(addr(2, 0)).0.start;
    let (before, filler) = (first(cluster), format!("SET {{{B}}}filler {}", "x".repeat(900_000)));
    for _ in 0..6 {
        (0..2).for_each(|_| assert_eq!(call(cluster, 2, &filler), "+OK"));
        checkpoint(cluster);
    }
    assert!(first(cluster) > before, "no segment is released");
}

#[test]
fn each_way_logs_its_values_once() {
    for way @ (name, keys, _) in WAYS {
        let mut cluster =
            if name == "pieces" { large_commands::cluster(1) } else { cluster_of(3, 1) };
        write(&mut cluster, way);
        assert_values(&mut cluster, keys, name);
        checkpoint(&mut cluster);
        restart(&mut cluster, 1..=3);
        assert_values(&mut cluster, keys, name);
        assert_eq!(value_records(&cluster), 0, "{name}");
    }
}

#[test]
fn the_newest_entries_serve_their_values() {
    for way @ (name, keys, _) in &WAYS[..6] {
        let mut cluster = cluster_for_long_values();
        write(&mut cluster, *way);
        assert_values(&mut cluster, keys, name);
        assert_eq!(total(&cluster, |it| it.values_read), 0, "{name}");
    }
}

#[test]
fn garbage_collection_moves_them() {
    for way @ (name, keys, _) in [WAYS[0], WAYS[2]] {
        let mut cluster = cluster_of(3, 1);
        write(&mut cluster, way);
        turn_log_over(&mut cluster);
        assert_values(&mut cluster, keys, name);
    }
}

#[test]
fn a_damaged_one_is_repaired_and_spares_its_neighbours() {
    let (mut cluster, (_, keys, _)) = (cluster_of(3, 1), WAYS[1]);
    write(&mut cluster, WAYS[1]);
    cluster.damage_values(addr(1, 0), long(1).as_bytes());
    for (n, key) in (0..).zip(keys) {
        assert_eq!(call(&mut cluster, 1, &format!("GET {key}")), format!("${}", long(n)));
    }
    assert_eq!(total(&cluster, |it| it.failed_reads), 1);
}

#[test]
fn a_later_part_of_the_same_entry_finds_the_value() {
    let mut cluster = cluster_of(3, 1);
    let both = multi(&cluster, &[], &[format!("SET k {}", long(1)), "APPEND k x".to_owned()]);
    assert_eq!(run(&mut cluster, 1, both), "[+OK :91]");
    assert_eq!(call(&mut cluster, 2, "GET k"), format!("${}x", long(1)));
}

/// Release 0.5.0 could not read such a checkpoint.
#[test]
fn an_earlier_level_keeps_them_in_memory() {
    let mut cluster = cluster_at(FeatureLevel::OLDEST, 3, 1);
    [WAYS[0], WAYS[2]].into_iter().for_each(|way| write(&mut cluster, way));
    assert_eq!(value_records(&cluster), 3 * 6);
}

#[test]
pub(super) fn a_prepare_that_outlives_its_segment_keeps_its_values() {
    let mut cluster = cluster_of(3, 1);
    (0..2).for_each(|_| cluster.add_spare(1));
    let both = multi(&cluster, &[], &sets(&[A, B]));
    submit(&mut cluster, 4, both);
    cluster.run(3);
    cluster.pause(4, true);
    cluster.run(20);
    // Nobody looks for transactions in doubt.
    (1..=3).for_each(|node| cluster.stop_ticks(node, true));
    turn_log_over(&mut cluster);
    assert!(total(&cluster, |it| it.transactions_prepared) > 0);
    (1..=3).for_each(|node| cluster.stop_ticks(node, false));
    assert_nothing_is_left(&mut cluster);
    assert_values(&mut cluster, &[A, B], "unreadable");
}
