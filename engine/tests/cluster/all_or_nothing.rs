//! A limit of Coracle refuses a whole transaction or script. An error of Redis fails one command.

use coracle_driver::testing::Cluster;
use coracle_engine::command::Command;
use coracle_engine::set_tiny_limits;
use coracle_engine::testing::addr;

use crate::cross_shard::{assert_nothing_is_left, call, cluster_of, multi, run, total};
use crate::passes::script;

/// The node without replicas.
pub(super) const SPARE: u32 = 4;

/// Values have 16 KiB, replies 30 KiB, and a command changes 488 elements and searches 7,812.
pub(super) fn tiny_cluster() -> Cluster {
    set_tiny_limits(true);
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    cluster
}

fn numbers(range: std::ops::Range<usize>, times: usize) -> String {
    range.map(|number| format!(" {number}").repeat(times)).collect()
}

/// All keys but `other` are in one bucket.
fn filled() -> Cluster {
    let mut cluster = tiny_cluster();
    let mut lines = vec![
        format!("SET {{k}}text {}", "x".repeat(16_000)),
        format!("MSET {{k}}huge 1e30 {{k}}large 9e20 {{k}}long 1.{}", "0".repeat(80)),
        "HSET {k}hash huge 1e30 word x".to_owned(),
    ];
    for from in (0..2000).step_by(400) {
        lines.push(format!("RPUSH {{k}}list{}", numbers(from..from + 400, 1)));
        lines.push(format!("ZADD {{k}}zset{}", numbers(from..from + 400, 2)));
        lines.push(format!("XADD {{k}}stream * f {}", "x".repeat(8000)));
    }
    for line in lines {
        assert!(!call(&mut cluster, 1, &line).starts_with('-'), "{line}");
    }
    cluster
}

/// Commands, separated by semicolons, that are more than a step. Below feature level 6 they are
/// refused.
fn large() -> Vec<String> {
    let short = [
        "LRANGE {k}list 0 -1",
        "ZUNIONSTORE {k}sum 1 {k}zset",
        "DUMP {k}stream",
        "XREAD STREAMS {k}stream 0",
        "MGET {k}text {k}text",
        "RENAME {k}zset {k}new",
        "ZREMRANGEBYRANK {k}zset 1 -1",
        "LPOP {k}list 2000",
    ];
    let long = [
        ["LREM {k}list 0 missing"; 6].join(";"),
        ["BITCOUNT {k}text"; 70].join(";"),
        format!("APPEND {{k}}text {}", "x".repeat(1000)),
        format!("SADD {{k}}set{}", numbers(0..500, 1)),
    ];
    short.map(String::from).into_iter().chain(long).collect()
}

/// Commands that Redis executes, and Coracle does not.
fn beyond_limits() -> Vec<String> {
    let cases = [
        "LCS {k}text {k}text",
        "INCRBYFLOAT {k}huge 1",
        "INCRBYFLOAT {k}large 9e20",
        "INCRBYFLOAT {k}long 1",
        "HINCRBYFLOAT {k}hash huge 1",
        "OBJECT IDLETIME {k}text",
        "LPOP {k}list 2000;OBJECT IDLETIME {k}text",
    ];
    cases.map(String::from).into()
}

type Execute = fn(&mut Cluster, u32, &str) -> String;

fn as_script(cluster: &mut Cluster, node: u32, body: &str) -> String {
    script(cluster, node, body, &["{k}from"])
}

fn as_transaction(cluster: &mut Cluster, node: u32, body: &str) -> String {
    let lines: Vec<_> = body.split(';').map(String::from).collect();
    let command = multi(cluster, &[], &lines);
    run(cluster, node, command)
}

/// Puts each case in the middle of a transfer.
fn check_undone(execute: Execute, cases: &[String]) {
    let mut cluster = filled();
    for case in cases {
        for (node, to) in [(1, "{k}to"), (2, "other"), (SPARE, "{k}to")] {
            let body = format!("DECR {{k}}from;{case};INCR {to}");
            let reply = execute(&mut cluster, node, &body);
            let written = call(&mut cluster, 3, &format!("EXISTS {{k}}from {to}"));
            assert_eq!(written, ":0", "half of it on node {node}: {case:.60}: {reply:.200}");
            assert!(reply.starts_with("-ERR "), "{case:.60}: {reply:.200}");
        }
    }
    assert_eq!(call(&mut cluster, 1, "LLEN {k}list"), ":2000");
    assert_nothing_is_left(&mut cluster);
}

/// Appends a command as it is, as leaders before 0.4.0 did with those that may meet a limit.
pub(super) fn append_unchecked(cluster: &mut Cluster, command: &Command) {
    let shard = cluster.map().group_of_slot(command.slot());
    let leader = cluster.leader(shard.get()).expect("it has one");
    cluster.core_mut(leader).propose_bytes(shard, command.payload().bytes()).expect("it leads");
    cluster.run(300);
}

#[test]
pub(super) fn an_old_entry_that_was_refused_is_refused_again() {
    let (mut cluster, remove) = (filled(), "ZREMRANGEBYRANK {k}zset 1 -1");
    let entry = crate::cross_shard::command(&cluster, remove);
    append_unchecked(&mut cluster, &entry);
    crate::moves::restart(&mut cluster, 1..=SPARE);
    cluster.run(300);
    assert_eq!(call(&mut cluster, 1, "ZCARD {k}zset"), ":2000", "it was executed");
    assert_eq!(call(&mut cluster, 1, remove), ":1999");
}

#[test]
pub(super) fn a_limit_undoes_a_transaction() {
    check_undone(as_transaction, &beyond_limits());
}

/// The scripts of this cluster go on after every error, as with `pcall`.
#[test]
pub(super) fn a_limit_undoes_a_script() {
    let mut cases = beyond_limits();
    let refused_by_parsers = [
        "SETRANGE {k}text 600000 x",
        "SETBIT {k}text 6000000 1",
        "INCRBYFLOAT {k}new 1e30",
        "INCRBYFLOAT {k}new 0x10",
        "FLUSHDB",
        "INFO",
        "SWAPDB 0 1",
    ];
    cases.extend(refused_by_parsers.map(String::from));
    let long = "x".repeat(70_000);
    cases.extend(
        ["GET @", "RPUSH {k}new @", "KEYS @", "PUBLISH @ m"].map(|it| it.replace('@', &long)),
    );
    check_undone(as_script, &cases);
}

#[test]
fn what_is_more_than_a_step_is_executed_whole() {
    for (execute, node) in [(as_script as Execute, 1), (as_transaction, 2), (as_script, SPARE)] {
        let mut cluster = filled();
        for (case, count) in large().iter().zip(1..) {
            let reply = execute(&mut cluster, node, &format!("DECR {{k}}from;{case};INCR other"));
            let is_whole = reply.starts_with(&format!("[:-{count} "))
                && reply.ends_with(&format!(" :{count}]"));
            assert!(is_whole && !reply.contains("-ERR"), "node {node}: {case:.60}: {reply:.200}");
        }
        for (line, want) in
            [("STRLEN {k}text", ":17000"), ("ZCARD {k}new", ":2000"), ("SCARD {k}set", ":500")]
        {
            assert_eq!(call(&mut cluster, 3, line), want, "{line}");
        }
        assert_nothing_is_left(&mut cluster);
    }
}

#[test]
fn an_error_of_redis_keeps_the_other_writes() {
    let mut cluster = filled();
    let both = [
        "INCR {k}list",
        "INCRBYFLOAT {k}text 1",
        "HINCRBYFLOAT {k}hash word 1",
        "LSET {k}list 9999 x",
    ];
    let in_scripts =
        ["NOSUCH", "SHUTDOWN", "SETRANGE k 536870912 x", "INCRBYFLOAT k inf", "SELECT 16"];
    let kinds: [(Execute, &[&str]); 3] =
        [(as_transaction, &both), (as_script, &both), (as_script, &in_scripts)];
    for (execute, cases) in kinds {
        for (case, node) in cases.iter().flat_map(|case| [(case, 1), (case, SPARE)]) {
            let reply = execute(&mut cluster, node, &format!("DECR {{k}}from;{case};INCR {{k}}to"));
            assert!(reply.starts_with("[:-1 -") && reply.ends_with(" :1]"), "{case}: {reply}");
            assert_eq!(call(&mut cluster, 2, "DEL {k}from {k}to"), ":2", "{case}");
        }
    }
}

#[test]
fn a_transaction_that_fits_whatever_its_keys_hold_needs_no_coordinator() {
    let mut cluster = filled();
    let before = total(&cluster, |it| it.transactions_committed);
    for (body, commits) in [
        ("INCR {k}n;EXPIRE {k}n 60", 0),
        ("HSET {k}job a 1;LPUSH {k}list job;ZADD {k}zset 1 job", 0),
        ("GET {k}text;DEL {k}text", 0),
        ("LRANGE {k}list 0 9;LTRIM {k}list 10 -1", 1),
    ] {
        assert!(as_transaction(&mut cluster, 1, body).starts_with('['), "{body}");
        assert_eq!(total(&cluster, |it| it.transactions_committed) - before, commits, "{body}");
    }
}

#[test]
fn a_full_cluster_runs_what_redis_runs_at_maxmemory() {
    let mut cluster = filled();
    call(&mut cluster, 1, "XGROUP CREATE {k}stream g 0");
    (1..=3).for_each(|node| cluster.core_mut(addr(node, 0)).set_memory_budget(1));
    let cases: [(Execute, &str, &str); 7] = [
        (as_script, "LPOP {k}list;ZADD reserved 1 $", "[$0 :1]"),
        (as_script, "LLEN {k}list;DEL missing;LMOVE {k}list {k}active LEFT LEFT", "[:1999 :0 $1]"),
        (as_script, "SADD new 1;LPOP {k}list", "-OOM"),
        (as_transaction, "LPOP {k}list 2;SADD {k}new 1", "-OOM"),
        (as_transaction, "XREADGROUP GROUP g c COUNT 1 STREAMS {k}stream >", "[Map("),
        (as_transaction, "RENAME reserved done", "[+OK]"),
        (as_transaction, "LLEN {k}list;EXISTS new {k}new", "[:1998 :0]"),
    ];
    for (execute, body, want) in cases {
        let reply = execute(&mut cluster, 2, body);
        assert!(reply.starts_with(want), "{body}: {reply:.200}");
    }
}

#[test]
fn scripts_overdraw_a_full_node_only_so_far() {
    let mut cluster = cluster_of(1, 1);
    cluster.core_mut(addr(1, 0)).set_memory_budget(0);
    let most = cluster.core(addr(1, 0)).config().inflight_bytes_max >> 20;
    let body = format!("DEL missing;RPUSH queue {}", "x".repeat(1 << 20));
    let push = |cluster: &mut Cluster| !as_script(cluster, 1, &body).starts_with("-OOM");
    let pushed = (0..2 * most).take_while(|_| push(&mut cluster)).count();
    assert!((most / 2..=most).contains(&pushed), "{pushed} of {most} MiB");
    call(&mut cluster, 1, "LTRIM queue 2 -1");
    assert!(push(&mut cluster));
}
