//! A retry in a session gets the saved reply, whatever would refuse a new command by then.

use coracle_driver::testing::Cluster;
use coracle_engine::command::{Command, SessionLimits, SessionTag, transaction_once};
use coracle_engine::testing::{addr, show};
use coracle_engine::{DiskSpace, Reply};

use crate::cross_shard::{
    A, A2, B, C, assert_nothing_is_left, call, cluster_for_long_values, cluster_of, command, run,
    submit,
};
use crate::large_commands::{self, list_of, push};
use crate::locked_reads::{self, stall};
use crate::two_phase::leader_of;

fn open(cluster: &mut Cluster) -> u64 {
    match cluster.call(addr(1, 0), "KV.SESSION") {
        Reply::Integer(client) => client.cast_unsigned(),
        other => panic!("{other:?}"),
    }
}

fn multi_once(cluster: &Cluster, client: u64, number: u64, lines: &[String]) -> Command {
    let commands: Vec<_> = lines.iter().map(|line| command(cluster, line)).collect();
    let tag = SessionTag { client, number, acknowledged: 0, limits: SessionLimits::default() };
    transaction_once(&[], &commands, cluster.wall(), tag)
}

/// Writes on one key, one bucket, one shard and several, with their first replies. Each has `A` as
/// its first key.
fn write_all_kinds(cluster: &mut Cluster) -> Vec<(Command, String)> {
    let client = open(cluster);
    let once =
        |number, line: String| command(cluster, &format!("KV.ONCE {A} {client} {number} 0 {line}"));
    let increments = |number, keys: [&str; 2]| {
        multi_once(cluster, client, number, &keys.map(|key| format!("INCR {key}")))
    };
    let writes = [
        once(1, format!("INCR {A}")),
        once(2, format!("GETSET {A} 5")),
        once(3, format!("COPY {A} {C}")),
        once(4, format!("MSET {A} 1 {B} 1")),
        increments(5, [A, A]),
        increments(6, [A, A2]),
        increments(7, [A, B]),
        once(8, format!("DEL {A} {B}")),
    ];
    let written = writes.map(|write| (write.clone(), run(cluster, 1, write)));
    assert!(written.iter().all(|(_, reply)| !reply.starts_with('-')), "{written:?}");
    assert_nothing_is_left(cluster);
    written.into()
}

fn assert_retries_agree(cluster: &mut Cluster, written: &[(Command, String)], when: &str) {
    for (number, (write, first)) in written.iter().enumerate() {
        let node = number as u32 % 3 + 1;
        assert_eq!(&run(cluster, node, write.clone()), first, "write {}, {when}", number + 1);
    }
}

#[test]
fn full_memory_and_full_disks_do_not_hide_a_saved_reply() {
    let mut cluster = cluster_of(3, 1);
    let written = write_all_kinds(&mut cluster);
    let client = open(&mut cluster);
    let new = [format!("INCR {A}"), format!("MSET {A} 1 {B} 1")];
    let new = |number: usize| format!("KV.ONCE {A} {client} {} 0 {}", number + 1, new[number]);
    let check = |cluster: &mut Cluster, when: &str| {
        cluster.run(20);
        assert_retries_agree(cluster, &written, when);
        for line in [new(0), new(1)] {
            assert!(call(cluster, 2, &line).starts_with("-OOM "), "{line}, {when}");
        }
    };
    (1..=3).for_each(|node| cluster.core_mut(addr(node, 0)).set_memory_budget(0));
    check(&mut cluster, "memory is full");
    (1..=3).for_each(|node| cluster.core_mut(addr(node, 0)).set_memory_budget(u64::MAX));
    for space in [DiskSpace::Low, DiskSpace::Scarce, DiskSpace::Out] {
        (1..=3).for_each(|node| cluster.set_disk_space(node, space));
        check(&mut cluster, &format!("disks are {space:?}"));
    }
    (1..=3).for_each(|node| cluster.set_disk_space(node, DiskSpace::Ample));
    cluster.run(20);
    assert_eq!([0, 1].map(|it| call(&mut cluster, 2, &new(it))), [":1", "+OK"], "OOM was saved");
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn a_retry_on_a_full_node_waits_for_the_attempt_before_it() {
    let mut cluster = cluster_of(1, 1);
    let client = open(&mut cluster);
    let incr = command(&cluster, &format!("KV.ONCE {A} {client} 1 0 INCR {A}"));
    let first = submit(&mut cluster, 1, incr.clone());
    cluster.core_mut(addr(1, 0)).set_memory_budget(0);
    assert_eq!(run(&mut cluster, 1, incr), ":1");
    assert_eq!(show(&cluster.wait(first)), ":1");
}

/// The deciding bucket of the other transaction cannot write, so its locks stay.
#[test]
fn locks_do_not_hide_a_saved_reply() {
    let mut cluster = locked_reads::cluster();
    call(&mut cluster, 1, &format!("DEL {C}"));
    let written = write_all_kinds(&mut cluster);
    stall(&mut cluster, 4, &[format!("INCR {C}"), format!("INCR {A}")], 2);
    (1..=3).for_each(|node| cluster.set_disk_space(node, DiskSpace::Out));
    assert_retries_agree(&mut cluster, &written, "its first key is locked");
    let leader = leader_of(&cluster, A);
    assert!(call(&mut cluster, leader, &format!("GET {A}")).starts_with("-TRYAGAIN other"));
}

/// The values decide whether an attempt is a large command, and those of one request may differ.
#[test]
fn values_that_grow_or_shrink_do_not_change_the_answer() {
    let mut cluster = cluster_for_long_values();
    let client = open(&mut cluster);
    // Beyond what a step may read, and beyond what it may write to one shard.
    for (number, other, length) in [(1, B, 8_000_000), (3, A2, 5_000_000)] {
        let lines = [A, other].map(|key| format!("APPEND {key} x"));
        let [early, late] = [number, number + 1].map(|it| multi_once(&cluster, client, it, &lines));
        assert_eq!(run(&mut cluster, 1, early.clone()), "[:1 :1]");
        for key in [A, other] {
            call(&mut cluster, 1, &format!("SETRANGE {key} {length} x"));
        }
        assert_eq!(run(&mut cluster, 1, early), "[:1 :1]");
        let lengths = format!("[:{0} :{0}]", length + 2);
        assert_eq!(run(&mut cluster, 1, late.clone()), lengths);
        assert_eq!(call(&mut cluster, 1, &format!("DEL {A} {other}")), ":2");
        assert_eq!(run(&mut cluster, 1, late), lengths);
        assert_eq!(call(&mut cluster, 1, "DBSIZE"), ":0");
    }
    assert_nothing_is_left(&mut cluster);
}

/// By the time of a retry the command is small, or large again on other data.
#[test]
fn a_large_command_is_executed_once() {
    let mut cluster = large_commands::cluster(1);
    let client = open(&mut cluster);
    push(&mut cluster, A, 40);
    let pop = command(&cluster, &format!("KV.ONCE {A} {client} 1 0 LPOP {A} 30"));
    let lines = [format!("RENAME {A} {B}"), format!("INCR {C}")];
    let rename = multi_once(&cluster, client, 2, &lines);
    let written = [(pop, list_of(30)), (rename, "[+OK :1]".to_owned())];
    assert_retries_agree(&mut cluster, &written, "at first");
    assert_retries_agree(&mut cluster, &written, "its key is gone");
    push(&mut cluster, A, 50);
    assert_retries_agree(&mut cluster, &written, "its key is back");
    let lines = [format!("LLEN {A}"), format!("LLEN {B}"), format!("GET {C}")];
    assert_eq!(lines.map(|line| call(&mut cluster, 3, &line)), [":50", ":10", "$1"]);
    assert_nothing_is_left(&mut cluster);
}
