//! A time to live keeps its end when a transaction takes it to another key, or writes it again.

use coracle_driver::testing::Cluster;
use coracle_engine::Reply;
use coracle_engine::testing::{addr, show};

use crate::cross_shard::{
    A, A2, B, C, assert_nothing_is_left, call, cluster_of, command, eval, multi, run, submit,
};
use crate::locked_reads::{self, stall};
use crate::two_phase::leader_of;

fn number(cluster: &mut Cluster, line: &str) -> u64 {
    match cluster.call(addr(1, 0), line) {
        Reply::Integer(number) => number.try_into().expect(line),
        other => panic!("{line}: {other:?}"),
    }
}

fn end_of(cluster: &mut Cluster, key: &str) -> u64 {
    number(cluster, &format!("PEXPIRETIME {key}"))
}

/// Each of them used to add the time that it took.
#[test]
fn renaming_and_copying_keep_the_end() {
    let mut cluster = cluster_of(3, 1);
    call(&mut cluster, 1, &format!("SET {A} 1 EX 600"));
    let end = end_of(&mut cluster, A);
    let same_bucket = format!("{{{A}}}x");
    let keys = [A, &same_bucket, A2, B, C];
    for (round, pair) in keys.iter().cycle().take(21).collect::<Vec<_>>().windows(2).enumerate() {
        let (from, to, node) = (*pair[0], *pair[1], round as u32 % 3 + 1);
        let [rename, incr] = [format!("RENAME {from} {to}"), format!("INCR {to}")];
        let carry = match round % 4 {
            0 => command(&cluster, &rename),
            1 => command(&cluster, &format!("COPY {from} {to} REPLACE")),
            2 => multi(&cluster, &[], &[rename, incr, format!("PEXPIRETIME {to}")]),
            _ => eval(&cluster, &format!("{rename};{incr};PEXPIRETIME {to}"), &[from, to], false),
        };
        let reply = run(&mut cluster, node, carry);
        assert!(round % 4 < 2 || reply.ends_with(&format!(" :{end}]")), "round {round}: {reply}");
        assert_eq!(end_of(&mut cluster, to), end, "round {round}");
    }
    assert_nothing_is_left(&mut cluster);
}

/// As a script does with what `PTTL` has told it. The clocks of this cluster move only with ticks.
#[test]
fn setting_what_is_left_keeps_the_end() {
    let mut cluster = cluster_of(1, 1);
    call(&mut cluster, 1, &format!("SET {A} 1 EX 600"));
    let end = end_of(&mut cluster, A);
    for (line, key) in [("PEXPIRE @ #", A), ("SET @ 2 PX #", A), ("SET @ 2 PX #", B)] {
        let left = (end - cluster.wall().0).to_string();
        let body = format!("PTTL {A};{}", line.replace('@', key).replace('#', &left));
        let script = eval(&cluster, &body, &[A, B], false);
        let token = submit(&mut cluster, 1, script);
        cluster.advance_wall(40);
        assert!(!show(&cluster.wait(token)).contains('-'), "{line}");
        assert_eq!(end_of(&mut cluster, key), end, "{line}");
    }
}

/// The destination learns of the commit seconds later, when it asks for it.
#[test]
fn a_late_outcome_does_not_prolong_a_key() {
    for (seconds, exists) in [(600, ":1"), (1, ":0")] {
        let mut cluster = locked_reads::cluster();
        call(&mut cluster, 1, &format!("SET {A} 1 EX {seconds}"));
        let end = end_of(&mut cluster, A);
        stall(&mut cluster, 4, &[format!("RENAME {A} {B}")], 3);
        assert_eq!(call(&mut cluster, 1, &format!("EXISTS {A}")), ":0");
        assert_eq!(call(&mut cluster, 1, &format!("EXISTS {B}")), exists);
        assert!(seconds == 1 || end_of(&mut cluster, B) == end);
    }
}

/// Shards follow wall clocks that were set one after the other, and a new leader must first find
/// out what time it is.
#[test]
fn wall_clocks_and_new_leaders_do_not_move_the_end() {
    let mut cluster = cluster_of(3, 2);
    call(&mut cluster, 1, &format!("SET {A} 1 EX 600"));
    let (end, began) = (cluster.wall().0 + 600_000, cluster.wall().0);
    let mut keys = [A, B];
    let mut rename = |cluster: &mut Cluster, node| {
        assert_eq!(call(cluster, node, &format!("RENAME {} {}", keys[0], keys[1])), "+OK");
        keys.reverse();
    };
    for ahead_ms in [3_600_000, -3_600_000, 0] {
        (1..=3).for_each(|node| cluster.set_clock(node, ahead_ms));
        (0..10).for_each(|_| rename(&mut cluster, 1));
        cluster.run(400);
    }
    let leader = leader_of(&cluster, B);
    cluster.kill(leader);
    (0..2).for_each(|_| rename(&mut cluster, leader % 3 + 1));
    cluster.start(leader);
    cluster.run(300);
    let left = number(&mut cluster, &format!("PTTL {A}"));
    let (late, took) = ((cluster.wall().0 + left).abs_diff(end), cluster.wall().0 - began);
    assert!(late <= 500, "{late} ms off after {took} ms");
}
