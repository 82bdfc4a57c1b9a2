//! Commands that are more than a step, on every kind of node.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{StepLimits, addr, set_step_limits, show};
use coracle_engine::{MemoryBudget, ReadMode, Via};

use crate::all_or_nothing::SPARE;
use crate::cross_shard::{
    A, B, C, assert_nothing_is_left, call, cluster_of, command, multi, run, submit, total,
};
use crate::passes::script;

/// Three nodes with replicas and one without. Anything with more than a few elements is large.
pub(super) fn cluster(seed: u64) -> Cluster {
    let limits = StepLimits { changed: 4, searched: 8, keys: 4, piece_items: 3, piece_bytes: 60 };
    set_step_limits(Some(limits));
    let mut cluster = cluster_of(3, seed);
    cluster.add_spare(1);
    cluster
}

pub(super) fn words(count: usize, word: impl Fn(usize) -> String) -> String {
    (0..count).map(word).collect::<Vec<_>>().join(" ")
}

/// The numbers below `count` as a reply.
pub(super) fn list_of(count: usize) -> String {
    format!("[{}]", words(count, |it| format!("${it}")))
}

pub(super) fn push(cluster: &mut Cluster, key: &str, count: usize) {
    let line = format!("RPUSH {key} {}", words(count, |it| it.to_string()));
    assert_eq!(call(cluster, 1, &line), format!(":{count}"));
}

fn rank(cluster: &mut Cluster, key: &str, count: usize) {
    let line = format!("ZADD {key} {}", words(count, |it| format!("{it} {it}")));
    assert_eq!(call(cluster, 1, &line), format!(":{count}"));
}

#[test]
fn every_node_reads_and_changes_collections_of_any_size() {
    for node in 1..=SPARE {
        let mut cluster = cluster(node.into());
        push(&mut cluster, A, 40);
        rank(&mut cluster, B, 40);
        for (line, want) in [
            (format!("LRANGE {A} 0 -1"), list_of(40)),
            (format!("ZREMRANGEBYRANK {B} 25 -1"), ":15".to_owned()),
            (format!("ZUNIONSTORE {C} 2 {B} {B}"), ":25".to_owned()),
            (format!("ZRANGE {C} 0 -1"), list_of(25)),
            (format!("PEXPIRE {A} 900000"), ":1".to_owned()),
            (format!("RENAME {A} {C}"), "+OK".to_owned()),
            (format!("LPOP {C} 30"), list_of(30)),
            (format!("LREM {C} 0 39"), ":1".to_owned()),
            (format!("PERSIST {C}"), ":1".to_owned()),
            (format!("SORT {C} LIMIT 0 2"), "[$30 $31]".to_owned()),
            ("MSET w3 2 w7 1".to_owned(), "+OK".to_owned()),
            (format!("SORT {B} BY w* DESC LIMIT 0 2 GET # GET w*"), "[$3 $2 $7 $1]".to_owned()),
            (format!("EXISTS {A} {B} {C} {}", words(20, |it| format!("k{it}"))), ":2".to_owned()),
        ] {
            assert_eq!(call(&mut cluster, node, &line), want, "node {node}: {line}");
        }
        assert_nothing_is_left(&mut cluster);
    }
}

#[test]
fn a_rename_within_a_bucket_logs_no_rows() {
    let mut cluster = cluster(1);
    push(&mut cluster, "{t}live", 100);
    push(&mut cluster, "{t}new", 90);
    call(&mut cluster, 1, "PEXPIRE {t}new 900000");
    assert_nothing_is_left(&mut cluster);
    let before = total(&cluster, |it| it.proposals);
    let lines =
        ["RENAME {t}live {t}old", "RENAME {t}new {t}live", "SET {t}new 1"].map(String::from);
    let all = multi(&cluster, &[], &lines);
    assert_eq!(run(&mut cluster, 2, all), "[+OK +OK +OK]");
    assert!(total(&cluster, |it| it.proposals) - before < 15, "the rows take 60 pieces");
    // With a key of another shard.
    let lines = ["RENAME {t}old {t}older".to_owned(), format!("INCR {A}"), format!("INCR {B}")];
    let all = multi(&cluster, &[], &lines);
    assert_eq!(run(&mut cluster, 3, all), "[+OK :1 :1]");
    for (line, want) in [
        ("LLEN {t}older", ":100"),
        ("LLEN {t}live", ":90"),
        ("EXISTS {t}old", ":0"),
        ("PERSIST {t}new", ":0"),
        ("PERSIST {t}older", ":0"),
        ("PERSIST {t}live", ":1"),
    ] {
        assert_eq!(call(&mut cluster, 1, line), want, "{line}");
    }
    assert_nothing_is_left(&mut cluster);
}

/// The leader finds them too large when later commands are on their way already.
#[test]
pub(super) fn large_commands_keep_their_place_in_a_pipeline() {
    for node in 1..=SPARE {
        let mut cluster = cluster(1);
        let mut lines: Vec<_> = (0..20).map(|it| format!("ZADD {A} {it} {it}")).collect();
        let rest =
            ["ZRANGE @ 0 -1", "ZCARD @", "ZREMRANGEBYRANK @ 1 -1", "ZADD @ 1 1", "ZRANGE @ 0 -1"];
        lines.extend(rest.map(|it| it.replace('@', A)));
        let commands = lines.iter().map(|line| command(&cluster, line)).collect();
        let tokens =
            cluster.submit_all(addr(node, 0), Via::Plain, ReadMode::Leader, None, commands);
        let replies: Vec<_> = tokens.into_iter().map(|it| show(&cluster.wait(it))).collect();
        let want = [&list_of(20), ":20", ":19", ":1", &list_of(2)];
        assert_eq!(replies[20..], want, "out of order on node {node}");
    }
}

/// As `clean()` of a job queue: it finds its keys in a list, beside clients that keep changing one
/// of its others. It takes far longer than their deadlines.
#[test]
fn a_long_script_finishes_beside_busy_clients_who_get_no_error() {
    let mut cluster = cluster(1);
    let count = 600;
    let all = format!("MSET {}", words(count, |it| format!("job{it} 1")));
    assert_eq!(call(&mut cluster, 1, &all), "+OK");
    let body = format!("INCR {A};INCR {B};DEL {}", words(count, |it| format!("job{it}")));
    let clean = crate::cross_shard::eval(&cluster, &body, &[A], false);
    let (token, began) = (submit(&mut cluster, 1, clean), cluster.wall().0);
    let (mut writes, mut longest_ms) = (0, 0);
    while cluster.answer(token).is_none() {
        let (node, sent) = (1 + writes % SPARE, cluster.wall().0);
        let reply = match writes % 3 {
            0 => call(&mut cluster, node, &format!("INCR {B}")),
            1 => script(&mut cluster, node, &format!("INCR {B};INCR {C}"), &[B]),
            _ => call(&mut cluster, node, &format!("INCRBY {B} 1")),
        };
        assert!(!reply.contains('-'), "write {writes}: {reply}");
        (writes, longest_ms) = (writes + 1, longest_ms.max(cluster.wall().0 - sent));
    }
    assert!(show(&cluster.wait(token)).ends_with(&format!(" :{count}]")));
    assert_eq!(call(&mut cluster, 2, &format!("GET {B}")), format!("${}", writes + 1));
    assert!(longest_ms > 5000, "nobody waited: {longest_ms} of {} ms", cluster.wall().0 - began);
    assert_nothing_is_left(&mut cluster);
}

/// Reads and writes of its keys on every node, alone and in pipelines.
#[test]
pub(super) fn commands_behind_a_long_transaction_outlast_their_deadlines() {
    let mut cluster = cluster(1);
    push(&mut cluster, A, 12_000);
    assert_nothing_is_left(&mut cluster);
    let rename = command(&cluster, &format!("RENAME {A} {B}"));
    let (token, began) = (submit(&mut cluster, 1, rename), cluster.wall().0);
    assert!(cluster.run_until(500, |it| total(it, |it| it.transactions_prepared) == 6));
    let mut tokens = Vec::new();
    for (node, mode) in
        (1..=SPARE).flat_map(|it| [(it, ReadMode::Leader), (it, ReadMode::AnyReplica)])
    {
        for lines in
            [&["LLEN @"][..], &["LLEN @", "LLEN @"], &["LSET @ 0 x", "LSET @ 1 y", "LLEN @"]]
        {
            let commands = lines.iter().map(|it| command(&cluster, &it.replace('@', B))).collect();
            tokens.extend(cluster.submit_all(addr(node, 0), Via::Plain, mode, None, commands));
        }
    }
    assert_eq!(call(&mut cluster, 2, &format!("INCR {{{B}}}other")), ":1");
    assert!(cluster.answer(token).is_none(), "other keys need not wait");
    for token in tokens {
        let reply = show(&cluster.wait(token));
        assert!(reply == ":12000" || reply == "+OK", "half of it: {reply}");
    }
    assert!(cluster.wall().0 - began > 10_000, "it is not long");
    assert_eq!(total(&cluster, |it| it.transactions_recovered), 0);
}

#[test]
fn a_command_that_lacks_memory_names_its_need_and_changes_nothing() {
    let (mut cluster, budget) = (cluster(1), MemoryBudget::new(u64::MAX));
    push(&mut cluster, A, 500);
    cluster.core_mut(addr(1, 0)).share_memory(&budget);
    budget.set_workspace_bytes(2000, 2000);
    for line in [format!("LRANGE {A} 0 -1"), format!("COPY {A} {B}"), format!("LPOP {A} 400")] {
        let reply = call(&mut cluster, 1, &line);
        assert!(reply.starts_with("-OOM not executed: the command needs at least"), "{reply}");
    }
    assert_eq!(call(&mut cluster, 1, &format!("EXISTS {B}")), ":0");
    // It waits for what clients hold.
    budget.set_workspace_bytes(2000, 1 << 20);
    let read = command(&cluster, &format!("LRANGE {A} 0 -1"));
    let token = submit(&mut cluster, 1, read);
    assert!(!cluster.run_until(1500, |it| it.answer(token).is_some()));
    budget.set_workspace_bytes(1 << 20, 1 << 20);
    assert_eq!(show(&cluster.wait(token)), list_of(500));
    assert_nothing_is_left(&mut cluster);
    assert!(!budget.is_large_running());
}

/// The cores of two nodes share a budget here, as those of one node do.
#[test]
fn cores_take_turns_at_large_commands() {
    let (mut cluster, budget) = (cluster(1), MemoryBudget::new(u64::MAX));
    (1..=2).for_each(|node| cluster.core_mut(addr(node, 0)).share_memory(&budget));
    let tokens = [(1, A), (2, B), (1, C)].map(|(node, key)| {
        let long = command(&cluster, &format!("RPUSH {key} {}", words(3000, |it| it.to_string())));
        submit(&mut cluster, node, long)
    });
    for (position, &token) in tokens.iter().enumerate() {
        assert_eq!(show(&cluster.wait(token)), ":3000");
        cluster.run(50);
        assert!(tokens[position + 1..].iter().all(|&it| cluster.answer(it).is_none()));
    }
}

#[test]
fn a_command_is_given_up_after_its_time() {
    let mut cluster = cluster(1);
    set_step_limits(Some(StepLimits {
        changed: 4,
        searched: 8,
        keys: 4,
        piece_items: 1,
        piece_bytes: 1,
    }));
    let long = command(&cluster, &format!("RPUSH {A} {}", words(60_000, |_| "x".to_owned())));
    let token = submit(&mut cluster, 1, long);
    assert!(cluster.run_until(30_000, |it| it.answer(token).is_some()));
    assert!(show(&cluster.wait(token)).contains("has not finished within 60 s"));
    assert!(cluster.run_until(60_000, |it| total(it, |it| it.transactions_prepared) == 0));
    assert_eq!(call(&mut cluster, 2, &format!("EXISTS {A}")), ":0");
}
