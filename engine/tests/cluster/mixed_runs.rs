//! Pipelines that alternate reads and writes.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::decode;
use coracle_engine::testing::{addr, show};
use coracle_engine::{CoreAddr, CoreConfig, Reply, Token};
use coracle_raft::GroupId;

use super::pipeline::together;

/// One group, and all nodes with its leader first. The fourth node has no replica.
fn cluster(configure: fn(&mut CoreConfig)) -> (Cluster, Vec<CoreAddr>) {
    let (nodes, groups, segment_bytes) = (4, 1, 32 << 20);
    let options = ClusterOptions { nodes, groups, segment_bytes, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, configure);
    cluster.wait_for_log_time();
    let mut nodes: Vec<_> = (1..=4).map(|node| addr(node, 0)).collect();
    nodes.sort_by_key(|&at| Some(at) != cluster.leader(0));
    (cluster, nodes)
}

fn send<T: AsRef<str>>(cluster: &mut Cluster, at: CoreAddr, lines: &[T]) -> Vec<Token> {
    let command = |line: &T| {
        let args: Vec<_> = line.as_ref().split(' ').map(str::as_bytes).collect();
        decode(&args, cluster.wall()).expect("a command")
    };
    let commands = lines.iter().map(command).collect();
    together(cluster, at, commands)
}

fn replies(cluster: &mut Cluster, tokens: Vec<Token>) -> Vec<String> {
    tokens.into_iter().map(|token| show(&cluster.wait(token))).collect()
}

/// Steps of the cluster until the commands are answered, and the answers.
fn timed(cluster: &mut Cluster, at: CoreAddr, lines: &[String]) -> (u64, Vec<String>) {
    let tokens = send(cluster, at, lines);
    let is_done = |_: &u64| {
        cluster.run(1);
        tokens.iter().all(|&token| cluster.answer(token).is_some())
    };
    let steps = (1..10_000).find(is_done).expect("they are answered");
    (steps, replies(cluster, tokens))
}

#[test]
fn alternating_takes_at_most_three_times_as_long_as_writing() {
    let (mut cluster, nodes) = cluster(|_| {});
    for at in nodes {
        for keys in [1, 7, 50] {
            let set = |n: usize| format!("SET k{} {n}", n % keys);
            let writes: Vec<_> = (0..100).map(set).collect();
            let (written_in, _) = timed(&mut cluster, at, &writes);
            let mixed: Vec<_> =
                (0..50).flat_map(|n| [set(n), format!("GET k{}", n % keys)]).collect();
            let (mixed_in, got) = timed(&mut cluster, at, &mixed);
            let want: Vec<_> = (0..50).flat_map(|n| ["+OK".into(), format!("${n}")]).collect();
            assert_eq!(got, want, "{at}, {keys} keys");
            assert!(mixed_in <= 3 * written_in, "{at}, {keys} keys: {mixed_in}, {written_in}");
        }
    }
    cluster.assert_replicas_agree();
}

#[test]
fn one_refused_command_does_not_refuse_its_run() {
    let (mut cluster, nodes) = cluster(|config| config.memory_budget_bytes = 64 << 10);
    let value = "x".repeat(60);
    assert!((0..999).any(|n| show(&cluster.call(nodes[0], &format!("SET {n} {value}"))) != "+OK"));
    for at in nodes {
        let lines = ["STRLEN 0", "SET 0 y", "STRLEN 0", "EXPIRE 0 1000", "EXISTS 0"];
        let tokens = send(&mut cluster, at, &lines);
        let got = replies(&mut cluster, tokens);
        assert!(got[1].starts_with("-OOM"), "{got:?}");
        assert_eq!([&got[0], &got[2], &got[3], &got[4]], [":60", ":60", ":1", ":1"]);
    }
}

/// Together the replies are longer than those of a transaction may be.
#[test]
fn long_values_are_read_in_full() {
    let (mut cluster, nodes) = cluster(|_| {});
    let set = format!("SET k {}", "v".repeat(900_000));
    for at in nodes {
        for first in [&set, "STRLEN k"] {
            cluster.call(at, "DEL {k}n");
            let lines = [&[first][..], &["GET k", "INCR {k}n"].repeat(20)].concat();
            let tokens = send(&mut cluster, at, &lines);
            for (n, pair) in replies(&mut cluster, tokens)[1..].chunks(2).enumerate() {
                assert_eq!((pair[0].len(), &pair[1]), (900_001, &format!(":{}", n + 1)), "{at}");
            }
        }
    }
}

/// The value is still short when the run is appended, and long when it is applied.
#[test]
fn a_value_that_another_client_is_writing_costs_a_run_no_reply() {
    let (mut cluster, nodes) = cluster(|_| {});
    for write in [format!("SET k {}", "v".repeat(900_000)), "SETRANGE k 899999 v".into()] {
        cluster.call(nodes[0], "DEL k {k}n");
        send(&mut cluster, nodes[0], &[write]);
        let tokens = send(&mut cluster, nodes[0], &["INCR {k}n", "GET k"].repeat(20));
        for (n, pair) in replies(&mut cluster, tokens).chunks(2).enumerate() {
            assert_eq!(pair[0], format!(":{}", n + 1));
            assert!(pair[1].len() > 900_000, "{}", pair[1]);
        }
    }
}

/// Together the pushes change more elements than one entry may.
#[test]
fn the_commands_of_a_run_share_no_work_limit() {
    let segment_bytes = 32 << 20;
    let mut cluster = Cluster::new(ClusterOptions { segment_bytes, ..Default::default() });
    cluster.configuration();
    cluster.run(100);
    let push = format!("RPUSH list{}", " ".repeat(86_000));
    for node in 1..=2 {
        let tokens = send(&mut cluster, addr(node, 0), &["LLEN list", &push].repeat(3));
        assert_eq!(replies(&mut cluster, tokens)[5], format!(":{}", node * 258_000));
    }
}

#[test]
fn runs_keep_their_order_while_leaders_change() {
    let (mut cluster, _) = cluster(|_| {});
    let mut count = 0;
    for round in 0..60u32 {
        let leader = cluster.leader(0).expect("it leads");
        let to = addr(leader.node.get() % 3 + 1, 0).node;
        cluster.core_mut(leader).transfer_leadership(GroupId::new(0), to);
        cluster.run(u64::from(round % 5));
        let tokens = send(&mut cluster, addr(round % 4 + 1, 0), &["INCR n", "GET n"].repeat(4));
        for pair in replies(&mut cluster, tokens).chunks(2) {
            count += 1;
            assert_eq!(pair, [format!(":{count}"), format!("${count}")], "round {round}");
        }
        cluster.wait_for_leaders();
    }
}

#[test]
fn reads_of_a_run_are_never_uncertain() {
    let (mut cluster, nodes) = cluster(|_| {});
    cluster.isolate(nodes[0].node.get());
    let tokens = send(&mut cluster, nodes[0], &["INCR n", "GET n", "INCR n", "GET n"]);
    let got = replies(&mut cluster, tokens);
    let codes: Vec<_> = got.iter().filter_map(|reply| reply.split(' ').next()).collect();
    assert_eq!(codes, ["-UNCERTAIN", "-TRYAGAIN", "-UNCERTAIN", "-TRYAGAIN"]);
}

fn with_transactions() -> Cluster {
    let options = ClusterOptions { buckets: 512, ..Default::default() };
    let mut cluster = Cluster::new(options);
    cluster.configuration();
    cluster.run(100);
    cluster
}

/// The writes of a pipeline wait for keys that transactions of other clients have locked.
#[test]
fn runs_do_not_pass_what_waits_for_a_lock() {
    let mut cluster = with_transactions();
    let keys: Vec<_> = (0..20).map(|n| format!("{n} 1")).collect();
    for round in 0..24 {
        let at = addr(round % 3 + 1, 0);
        let locks = send(&mut cluster, at, &[format!("MSET {{k}}locked 1 {}", keys.join(" "))]);
        cluster.run(u64::from(round / 3));
        let first = format!("MSET {{k}}locked 2 k {round}");
        let tokens = send(&mut cluster, at, &[&first, "GET k", "INCR k"]);
        let want = ["+OK".to_owned(), format!("${round}"), format!(":{}", round + 1)];
        assert_eq!(replies(&mut cluster, tokens), want);
        assert_eq!(replies(&mut cluster, locks), ["+OK"]);
    }
}

#[test]
fn commands_on_several_buckets_overlap_unless_they_share_one() {
    let mut cluster = with_transactions();
    let at = addr(1, 0);
    for lines in [["MSET a 0 b 0", "GET b"], ["SET b 0", "MGET a b"], ["DEL a b", "DBSIZE"]] {
        let tokens = send(&mut cluster, at, &lines);
        assert_eq!(cluster.waiting(at, tokens[0]), 1, "{lines:?}");
        replies(&mut cluster, tokens);
    }
    let lines = ["MSET a 1 b 1", "MSET c 1 d 1", "SET f 1", "MSET b 2 c 2", "MGET a b c d f"];
    let tokens = send(&mut cluster, at, &lines);
    assert_eq!(cluster.waiting(at, tokens[0]), 1, "the writes share a batch");
    let Reply::Array(values) = cluster.wait(tokens[4]) else { panic!("MGET answers with a list") };
    assert_eq!(values.iter().map(show).collect::<Vec<_>>(), ["$1", "$2", "$2", "$1", "$1"]);
}
