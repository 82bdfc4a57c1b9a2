//! A connection's commands take effect in the order sent (`docs/internals/pipelines.md`).

use coracle_driver::testing::Cluster;
use coracle_engine::command::Command;
use coracle_engine::command::KEY_OF_LEVEL_8;
use coracle_engine::testing::{addr, show};
use coracle_engine::{FeatureLevel, PipelineOrder, ReadMode, Reply, Token, Via};
use coracle_raft::{GroupId, NodeId, Record};

use crate::cross_shard::{
    assert_nothing_is_left, call, cluster_at, cluster_of, command, eval, submit, total,
};
use crate::shared_batches::{TICK, committed, key, replies};

/// Steps of a command's deadline.
const DEADLINE: u64 = 100 * TICK;

#[derive(Clone, Copy)]
pub(crate) struct Connection {
    node: u32,
    first: Token,
}

impl Connection {
    pub(crate) fn open(cluster: &mut Cluster, node: u32) -> Self {
        let first = cluster.submit(addr(node, 0), &[b"EXISTS", b"nothing"]);
        cluster.wait(first);
        let client = cluster.client_of(first);
        cluster.core_mut(addr(node, 0)).set_pipeline_order(client, PipelineOrder::Connection);
        Self { node, first }
    }

    /// `EVAL` is followed by a script that declares a key which it does not use.
    pub(crate) fn send(self, cluster: &mut Cluster, lines: &[String]) -> Vec<Token> {
        let parse = |line: &String| match line.strip_prefix("EVAL ") {
            Some(body) => eval(cluster, body, &["declared"], false),
            None => command(cluster, line),
        };
        let commands = lines.iter().map(parse).collect();
        self.submit(cluster, commands)
    }

    pub(crate) fn submit(self, cluster: &mut Cluster, commands: Vec<Command>) -> Vec<Token> {
        let at = addr(self.node, 0);
        cluster.submit_all(at, Via::Plain, ReadMode::Leader, Some(self.first), commands)
    }

    pub(crate) fn call(self, cluster: &mut Cluster, lines: &[String]) -> Vec<String> {
        let tokens = self.send(cluster, lines);
        replies(cluster, tokens)
    }
}

/// Commands in which `#` is a key, each in the shard after that of the one before.
pub(crate) fn spread(cluster: &Cluster, line: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| line.replace('#', &key(cluster, n as u32 % 4, n / 4))).collect()
}

fn code(reply: &str) -> &str {
    reply.split(' ').next().unwrap_or_default()
}

#[test]
fn a_run_gets_a_transaction_only_if_that_saves_commits() {
    for (name, nodes, line, count, transactions) in [
        ("two stretches", 3, "INCR #", 2, 1),
        ("many stretches", 3, "INCR #", 200, 1),
        ("one bucket", 3, "INCR {tag}#", 200, 0),
        ("the only replicas", 1, "INCR #", 200, 0),
    ] {
        let mut cluster = cluster_of(nodes, 1);
        let (client, lines) = (Connection::open(&mut cluster, 1), spread(&cluster, line, count));
        assert_eq!(client.call(&mut cluster, &lines), vec![":1"; count], "{name}");
        assert_eq!(committed(&cluster), transactions, "{name}");
    }
}

#[test]
fn reads_share_rounds_and_log_nothing_with_or_without_replicas() {
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    let (writes, reads) = (spread(&cluster, "HSET # f #", 100), spread(&cluster, "HGET # f", 100));
    Connection::open(&mut cluster, 4).call(&mut cluster, &writes);
    assert_nothing_is_left(&mut cluster);
    for node in [1, 4] {
        let client = Connection::open(&mut cluster, node);
        let before = total(&cluster, |it| it.proposals);
        let tokens = client.send(&mut cluster, &reads);
        assert!(cluster.run_until(2 * TICK, |it| it.answer(tokens[99]).is_some()), "node {node}");
        assert_eq!(replies(&mut cluster, tokens), spread(&cluster, "$#", 100));
        assert_eq!(total(&cluster, |it| it.proposals), before);
    }
}

/// The writer counts the keys up in one order, and the readers go through them in the other.
#[test]
fn no_read_is_older_than_the_one_before_it() {
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    let clients = [1, 2, 3, 4].map(|node| Connection::open(&mut cluster, node));
    let (writes, mut reads) = (spread(&cluster, "INCR #", 8), spread(&cluster, "GET #", 8));
    reads.reverse();
    let mut sent = Vec::new();
    for line in writes.iter().cycle().take(200) {
        let write = command(&cluster, line);
        let token = submit(&mut cluster, 1, write);
        while cluster.answer(token).is_none() {
            sent.push(clients[sent.len() % 4].send(&mut cluster, &reads));
            cluster.step();
        }
    }
    for tokens in sent {
        let count = |reply: String| if reply == "_" { 0 } else { reply[1..].parse().unwrap() };
        let counts: Vec<u32> = replies(&mut cluster, tokens).into_iter().map(count).collect();
        assert!(counts.is_sorted(), "{counts:?}");
    }
}

#[test]
fn scripts_and_plain_commands_see_each_other() {
    for (nodes, count) in [(1, 1), (1, 20), (3, 1), (3, 20)] {
        let mut cluster = cluster_of(nodes, 1);
        let (mut lines, mut want) = (Vec::new(), Vec::new());
        for (position, key) in spread(&cluster, "#", count).iter().enumerate() {
            lines.extend([format!("EVAL SET {key} 1"), format!("INCR {key}")]);
            want.extend(["[+OK]".to_owned(), ":2".to_owned()]);
            if position % 5 == 4 {
                lines.push("EVAL DBSIZE".to_owned());
                want.push(format!("[:{}]", position + 1));
            }
        }
        assert_eq!(Connection::open(&mut cluster, 1).call(&mut cluster, &lines), want);
    }
}

#[test]
fn an_error_in_a_batch_concerns_only_its_command() {
    let mut cluster = cluster_of(3, 1);
    let (client, mut lines) = (Connection::open(&mut cluster, 1), spread(&cluster, "INCR #", 8));
    lines.insert(4, format!("LPUSH {} x", key(&cluster, 0, 0)));
    lines.push("EVAL SET lost 1;STOP".to_owned());
    let got = client.call(&mut cluster, &lines);
    let codes: Vec<_> = got.iter().map(|reply| code(reply)).collect();
    assert_eq!(codes, [":1", ":1", ":1", ":1", "-WRONGTYPE", ":1", ":1", ":1", ":1", "-ERR"]);

    (1..=3).for_each(|node| cluster.core_mut(addr(node, 0)).set_memory_budget(1));
    cluster.run(10 * TICK);
    let mut lines = spread(&cluster, "DEL #", 8);
    lines.insert(4, "SET new 1".to_owned());
    let mut got = client.call(&mut cluster, &lines);
    assert_eq!(code(&got.remove(4)), "-OOM");
    assert_eq!(got, [":1"; 8]);
}

#[test]
fn edits_of_a_string_that_is_not_split_do_not_log_all_of_it() {
    let mut cluster = cluster_of(3, 1);
    // Strings are split only while half of the memory is free.
    let budget = 2 * cluster.core(addr(1, 0)).memory_bytes() + 150_000;
    cluster.core_mut(addr(1, 0)).set_memory_budget(budget);
    (0..200).for_each(|it| drop(call(&mut cluster, 1, &format!("LPUSH {it} {}", "x".repeat(400)))));
    cluster.run(20);
    call(&mut cluster, 1, "SETBIT bits 800000 1");
    let mut lines = spread(&cluster, "INCR #", 12);
    lines.insert(6, "SETBIT bits 1 1".to_owned());
    lines.push("BITCOUNT bits".to_owned());
    assert_eq!(Connection::open(&mut cluster, 1).call(&mut cluster, &lines)[13], ":2");
    assert_eq!(committed(&cluster), 1, "the commands before it");
    let is_long =
        |it: &Record| matches!(it, Record::Entry { entry, .. } if entry.payload.len() > 1000);
    assert!(!cluster.disk(addr(1, 0)).iter().any(is_long));
}

#[test]
fn overlapped_writes_share_a_disk_write_and_are_sorted_by_shard() {
    let mut cluster = cluster_of(1, 1);
    let (client, lines) = (Connection::open(&mut cluster, 1), spread(&cluster, "SET # mark", 40));
    let before = total(&cluster, |it| it.batches);
    client.call(&mut cluster, &lines);
    assert_eq!(total(&cluster, |it| it.batches), before + 1);
    let shards = cluster.disk(addr(1, 0)).into_iter().filter_map(|record| match record {
        Record::Entry { group, entry } if entry.payload.bytes().ends_with(b"mark") => {
            Some(group.get())
        }
        _ => None,
    });
    assert_eq!(shards.collect::<Vec<_>>(), [0, 1, 2, 3].map(|it| [it; 10]).concat());
}

#[test]
fn a_failed_write_stops_what_was_received_behind_it() {
    for (first, count) in [("INCR #", 2), ("INCR #", 40), ("EVAL INCR #", 2), ("EVAL INCR #", 300)]
    {
        let mut cluster = cluster_of(3, 1);
        let (client, mut lines) =
            (Connection::open(&mut cluster, 1), spread(&cluster, "INCR #", count));
        lines[0] = spread(&cluster, first, 1).remove(0);
        cluster.isolate(1);
        let mut tokens = client.send(&mut cluster, &lines);
        let failed = tokens.remove(0);
        let error = show(&cluster.wait(failed));
        assert!(["-UNCERTAIN", "-CLUSTERDOWN", "-TRYAGAIN"].contains(&code(&error)), "{error}");
        assert_eq!(cluster.unused_effects(addr(1, 0)).stopped, [failed]);
        assert!(tokens.iter().all(|&it| cluster.answer(it) == Some(&Reply::stopped())), "{first}");
        cluster.heal();
        cluster.run(DEADLINE);
        assert_eq!(client.call(&mut cluster, &lines[1..]), vec![":1"; count - 1], "{first}");
    }
}

/// The leader holds both writes. The second is for a free key, and could be appended.
#[test]
fn a_script_that_lacks_its_feature_level_stops_its_pipeline() {
    let mut cluster = cluster_at(FeatureLevel::OLDEST, 3, 1);
    let lines = [format!("EVAL SET {KEY_OF_LEVEL_8} 1"), "DEL job".to_owned()];
    let got = Connection::open(&mut cluster, 1).call(&mut cluster, &lines);
    assert!(got[0].starts_with("-TRYAGAIN this command works once"), "{got:?}");
    assert_eq!(got[1], show(&Reply::stopped()));
}

#[test]
fn a_write_that_waits_for_a_lock_in_vain_is_not_passed_in_its_bucket() {
    for is_forwarded in [false, true] {
        let mut cluster = cluster_of(3, 1);
        let [coordinator, leader, other] =
            [0, 1, 2].map(|it| cluster.leader(it).unwrap().node.get());
        let locked = key(&cluster, 1, 0);
        let client = Connection::open(&mut cluster, if is_forwarded { other } else { leader });
        let mset = command(&cluster, &format!("MSET {} 1 {locked} 1", key(&cluster, 0, 0)));
        // No outcome can be logged.
        (1..=3).for_each(|node| cluster.freeze_disk(node, true));
        submit(&mut cluster, coordinator, mset);
        cluster.run(TICK);
        let lines = [format!("SET {locked} 2"), format!("SET {{{locked}}}free 2")];
        let got = client.call(&mut cluster, &lines);
        assert!(got.iter().all(|reply| reply.starts_with('-')), "{got:?}");
        (1..=3).for_each(|node| cluster.freeze_disk(node, false));
        assert_nothing_is_left(&mut cluster);
        assert_eq!(call(&mut cluster, 1, &format!("GET {{{locked}}}free")), "_");
    }
}

#[test]
fn shards_without_leaders_stall_the_connections_of_a_core_once() {
    let mut cluster = cluster_of(3, 1);
    let (client, reads) = (Connection::open(&mut cluster, 1), spread(&cluster, "GET #", 20));
    let other = Connection::open(&mut cluster, 1);
    cluster.isolate(1);
    let tokens = other.send(&mut cluster, &reads);
    assert!(cluster.run_until(2 * DEADLINE, |it| it.answer(tokens[19]).is_some()));
    for line in ["SET a 1", "MSET a 1 b 1", "EVAL GET a", "DBSIZE", "SCAN 0", "RANDOMKEY"] {
        let token = client.send(&mut cluster, &[line.to_owned()])[0];
        cluster.step();
        assert_eq!(cluster.answer(token).map(show).as_deref().map(code), Some("-CLUSTERDOWN"));
    }
    cluster.heal();
    cluster.run(DEADLINE);
    assert_eq!(client.call(&mut cluster, &reads), ["_"; 20]);
}

/// Only declared keys were looked at, so each such script waited for a deadline of its own.
#[test]
fn scripts_that_find_a_shard_down_fail_at_once() {
    let mut cluster = cluster_of(3, 1);
    let client = Connection::open(&mut cluster, 1);
    cluster.isolate(1);
    cluster.run(DEADLINE);
    client.call(&mut cluster, &["GET a".to_owned()]);
    for (body, keys) in [("INCR a", &[][..]), ("DBSIZE", &[]), ("INCR a", &["a"])] {
        // The first needs no shard. The others join its run, and the last must not pass.
        let commands = vec![
            eval(&cluster, "TIME", &[], false),
            eval(&cluster, body, keys, false),
            eval(&cluster, "TIME", &[], false),
        ];
        let tokens = client.submit(&mut cluster, commands);
        assert!(cluster.run_until(5 * TICK, |it| it.answer(tokens[2]).is_some()), "{body}");
        let got = replies(&mut cluster, tokens);
        assert!(!got[0].starts_with('-'), "{got:?}");
        assert_eq!([code(&got[1]), code(&got[2])], ["-CLUSTERDOWN", "-TRYAGAIN"], "{body}");
    }
}

/// Such keys are in shards with leaders, so each command on them waited for a deadline of its own.
#[test]
fn keys_that_are_locked_until_a_shard_is_back_fail_at_once() {
    let mut cluster = cluster_of(5, 1);
    let replicas = |shard| -> Vec<_> {
        cluster.map().replicas(GroupId::new(shard)).map(NodeId::get).collect()
    };
    let (deciders, others) = (replicas(0), replicas(2));
    let lost: Vec<_> = deciders.into_iter().filter(|node| !others.contains(node)).collect();
    assert_eq!(lost.len(), 2, "shard 0 is to lose its majority, and shard 2 nothing");
    let (locked, free) = (key(&cluster, 2, 0), key(&cluster, 2, 1));
    let mset = command(&cluster, &format!("MSET {} 1 {locked} 1", key(&cluster, 0, 0)));
    lost.iter().for_each(|&node| cluster.freeze_disk(node, true));
    submit(&mut cluster, lost[0], mset);
    cluster.run(2 * TICK);
    lost.iter().for_each(|&node| cluster.kill(node));
    cluster.run(2 * DEADLINE);
    for node in others {
        let client = Connection::open(&mut cluster, node);
        for form in ["GET #", "INCR #", "MSET # 1 ~ 1", "MGET # ~", "EVAL INCR #"] {
            let line = form.replace('#', &locked).replace('~', &key(&cluster, 3, 0));
            let command = match line.strip_prefix("EVAL ") {
                Some(body) => eval(&cluster, body, &[], false),
                None => command(&cluster, &line),
            };
            let tokens = client.submit(&mut cluster, vec![command]);
            assert!(cluster.run_until(5 * TICK, |it| it.answer(tokens[0]).is_some()), "{line}");
            assert_eq!(code(&replies(&mut cluster, tokens)[0]), "-TRYAGAIN", "{line}");
        }
        assert_eq!(client.call(&mut cluster, &[format!("SET {free} 1")]), ["+OK"]);
    }
    lost.iter().for_each(|&node| cluster.freeze_disk(node, false));
    lost.iter().for_each(|&node| cluster.start(node));
    assert_nothing_is_left(&mut cluster);
}

#[test]
pub(super) fn hot_counters_through_all_nodes_take_turns() {
    for depth in [8, 16, 256] {
        let mut cluster = cluster_of(3, 1);
        let mut lines = spread(&cluster, "INCR #", depth);
        lines.iter_mut().step_by(4).for_each(|line| *line = "INCR hot".to_owned());
        let clients = [1, 2, 3].map(|node| Connection::open(&mut cluster, node));
        // A lock set lasts for hundreds of real commits, but for the ticks of only a few here.
        (1..=3).for_each(|node| cluster.stop_ticks(node, true));
        for _ in 0..30 {
            let tokens = clients.map(|client| client.send(&mut cluster, &lines)).concat();
            assert!(replies(&mut cluster, tokens).iter().all(|reply| reply.starts_with(':')));
        }
        (1..=3).for_each(|node| cluster.stop_ticks(node, false));
        assert_eq!(call(&mut cluster, 1, "GET hot"), format!("${}", 90 * depth / 4));
        let conflicts = total(&cluster, |it| it.transaction_conflicts);
        assert!(conflicts < 30, "{conflicts} conflicts in 90 runs of {depth}");
        assert_nothing_is_left(&mut cluster);
    }
}

/// Only a new run ended a stop, so in bucket order no command was ever tried again.
#[test]
fn a_stop_does_not_outlast_a_change_of_the_order() {
    let mut cluster = cluster_of(3, 1);
    let client = Connection::open(&mut cluster, 1);
    cluster.isolate(1);
    assert!(client.call(&mut cluster, &["SET a 1".to_owned()])[0].starts_with('-'));
    cluster.heal();
    cluster.run(DEADLINE);
    let id = cluster.client_of(client.first);
    cluster.core_mut(addr(1, 0)).set_pipeline_order(id, PipelineOrder::Bucket);
    // The leaders refuse the batch, and its command comes back to be tried alone.
    (1..=3).for_each(|node| cluster.core_mut(addr(node, 0)).set_memory_budget(0));
    assert_eq!(code(&client.call(&mut cluster, &["MSET a 1 b 1".to_owned()])[0]), "-OOM");
}
