//! The syncs and round trips in sequence that commands wait for.

use std::time::Duration;

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::Command;
use coracle_engine::testing::{addr, show};
use coracle_engine::{DiskSpace, FeatureLevel, Token};

use crate::connection_order::Connection;
use crate::cross_shard::{call, command, eval, multi, submit, total};
use crate::shared_batches::{key, replies};

/// Steps of whatever is counted. The other of disk and network takes one.
const SLOW: u64 = 100;

pub(super) fn cluster(nodes: u32, disk_steps: u64, net_steps: u64) -> Cluster {
    let options = ClusterOptions {
        nodes,
        disk_steps: disk_steps..=disk_steps,
        net_steps: net_steps..=net_steps,
        tick_steps: 5 * disk_steps.max(net_steps),
        ..Default::default()
    };
    let mut cluster = Cluster::with_config(options, |config| config.check_interval_ticks = 0);
    cluster.use_group_commit(Duration::from_micros(100));
    let is_ready = |it: &Cluster| {
        (0..4).all(|shard| it.leader(shard) == Some(addr(shard % nodes + 1, 0)))
            && (1..=nodes)
                .all(|node| it.core(addr(node, 0)).config().map.level() == FeatureLevel::NEWEST)
    };
    assert!(cluster.run_until(1_000_000, is_ready), "the leaders are not spread");
    cluster
}

/// The median time of nine calls, in tenths of [`SLOW`]. A tick may disturb some.
fn tenths(cluster: &mut Cluster, mut begin: impl FnMut(&mut Cluster) -> Vec<Token>) -> u64 {
    let mut times = [(); 9].map(|()| {
        let (tokens, began) = (begin(cluster), cluster.steps());
        let all = replies(cluster, tokens).join(" ");
        assert!(!all.split([' ', '[']).any(|it| it.starts_with('-')), "{all}");
        (cluster.steps() - began) * 10 / SLOW
    });
    times.sort_unstable();
    times[4]
}

/// On one key of each shard.
fn script(cluster: &Cluster) -> Command {
    let [a, b, c, d] = [0, 1, 2, 3].map(|shard| key(cluster, shard, 0));
    let body = format!("INCR {a};SET {b} 1 PX 900000 GET;RPUSH {c} x;HINCRBY {d} f 1");
    eval(cluster, &body, &[&a, &b, &c, &d], false)
}

fn transaction(cluster: &Cluster, shards: [u32; 2]) -> Command {
    multi(cluster, &[], &shards.map(|shard| format!("INCR {}", key(cluster, shard, 1))))
}

/// A pop waits at node 1, and then gets its push.
fn wake(cluster: &mut Cluster, pop: &str, push: impl Fn(&Cluster) -> Command) -> Vec<Token> {
    let pop = submit(cluster, 1, command(cluster, pop));
    cluster.run(2 * SLOW);
    vec![submit(cluster, 1, push(cluster)), pop]
}

#[test]
fn on_one_node_all_commands_take_one_write_of_the_log() {
    let mut cluster = cluster(1, SLOW, 1);
    let connection = Connection::open(&mut cluster, 1);
    let mixed: Vec<_> = (0..8).flat_map(|n| [format!("SET m{n} 1"), format!("GET g{n}")]).collect();
    type Load<'a> = &'a dyn Fn(&mut Cluster) -> Vec<Token>;
    let loads: [(&str, u64, Load<'_>); 5] = [
        ("script", 4, &|it| vec![submit(it, 1, script(it))]),
        ("transaction", 2, &|it| vec![submit(it, 1, transaction(it, [0, 1]))]),
        ("mixed pipeline", 8, &|it| connection.send(it, &mixed)),
        ("push and pop", 2, &|it| wake(it, "BRPOP q 0", |it| command(it, "LPUSH q x"))),
        ("pop on two shards", 2, &|it| wake(it, "BRPOP a b 0", |it| command(it, "LPUSH b x"))),
    ];
    for (name, entries, load) in loads {
        let counts = |it: &Cluster| (it.syncs(addr(1, 0)), total(it, |it| it.proposals));
        let (syncs, proposals) = counts(&cluster);
        assert_eq!(tenths(&mut cluster, load), 10, "{name}");
        assert_eq!(counts(&cluster), (syncs + 9, proposals + 9 * entries), "{name}");
    }
}

#[test]
fn with_two_cores_work_over_both_logs_takes_one_sync() {
    for nodes in [1, 3] {
        let (disk_steps, net_steps, tick_steps) = (SLOW..=SLOW, 1..=1, 5 * SLOW);
        let mut cluster = Cluster::new(ClusterOptions {
            nodes,
            cores: 2,
            is_whole: true,
            disk_steps,
            net_steps,
            tick_steps,
            ..Default::default()
        });
        cluster.use_group_commit(Duration::from_micros(100));
        cluster.configuration();
        let connection = Connection::open(&mut cluster, 1);
        let pair = ["INCR b", "INCR c"].map(String::from);
        type Load<'a> = &'a dyn Fn(&mut Cluster) -> Vec<Token>;
        let loads: [(&str, Load<'_>); 3] = [
            ("pipeline", &|it| connection.send(it, &pair)),
            ("transaction", &|it| vec![submit(it, 1, multi(it, &[], &pair))]),
            ("script", &|it| vec![submit(it, 1, eval(it, "INCR b;RPUSH a x", &["b", "a"], false))]),
        ];
        for (name, load) in loads {
            let time = tenths(&mut cluster, load);
            assert!((10..=11).contains(&time), "{name} on {nodes} nodes: {time}");
        }
    }
}

#[test]
fn on_three_nodes_a_pop_shares_the_sync_of_its_push() {
    let mut cluster = cluster(3, SLOW, 1);
    type Push = fn(&Cluster) -> Command;
    let cases: [(&str, Push); 5] = [
        ("BRPOP b 0", |it| command(it, "LPUSH b x")),
        ("BLPOP b 0", |it| command(it, "RPUSH b x")),
        ("BZPOPMIN b 0", |it| command(it, "ZADD b 1 x")),
        ("BRPOP b 0", |it| multi(it, &[], &["SADD {b}s b".into(), "LPUSH b x".into()])),
        ("BZPOPMIN b 0", |it| eval(it, "ZADD b 1 x", &["b"], false)),
    ];
    assert_eq!(cases.map(|(pop, push)| tenths(&mut cluster, |it| wake(it, pop, push))), [10; 5]);
}

#[test]
fn a_producer_and_the_worker_that_it_has_woken_share_their_next_sync() {
    let mut cluster = cluster(3, SLOW, 1);
    // Each of the two is back after so many steps. The time is that of the last one.
    let mut time = |pauses: &[u64]| {
        tenths(&mut cluster, |it| {
            let both = wake(it, "BRPOP b 0", |it| command(it, "LPUSH b x"));
            replies(it, both);
            let come_back = |&pause: &u64| {
                it.run(pause);
                submit(it, 1, command(it, "INCR {b}n"))
            };
            pauses.iter().map(come_back).collect()
        })
    };
    assert_eq!(time(&[2, 5]), 10);
    assert_eq!(time(&[2]), 11, "it waits 2 ms for the other");
    assert_eq!(time(&[SLOW / 5]), 10, "that time counts from the last write");
}

#[test]
fn on_three_nodes_each_transaction_of_a_series_takes_one_sync() {
    let mut cluster = cluster(3, SLOW, 1);
    // Too long to be sent, so it is read on the follower.
    let long = format!("RPUSH {} {}", key(&cluster, 2, 0), "x".repeat(20_000));
    for line in ["EXISTS nothing", &long] {
        call(&mut cluster, 1, line);
        // A fifth of a sync is for the prepares to gather.
        assert_eq!(tenths(&mut cluster, |it| vec![submit(it, 1, script(it))]), 12);
    }
    assert_eq!(total(&cluster, |it| it.transaction_conflicts), 0);
}

#[test]
fn a_client_that_follows_a_stream_costs_its_transactions_no_sync() {
    let mut cluster = cluster(3, SLOW, 1);
    let [counter, stream] = [0, 1].map(|shard| key(&cluster, shard, 0));
    let (body, mut readers) = (format!("INCR {counter};XADD {stream} * a 1"), Vec::new());
    let time = tenths(&mut cluster, |it| {
        readers.push(submit(it, 1, command(it, &format!("XREAD BLOCK 0 STREAMS {stream} 0"))));
        vec![submit(it, 1, eval(it, &body, &[&counter, &stream], false))]
    });
    assert_eq!(time, 12);
    assert!(replies(&mut cluster, readers).iter().all(|it| it.starts_with("Map")));
}

/// A prepare takes one where this node leads, and otherwise two. Keys that are led elsewhere take
/// another to be read.
#[test]
fn a_transaction_takes_at_most_three_round_trips() {
    let mut cluster = cluster(3, 1, SLOW / 2);
    let mut round_trips = |shards| {
        let begin = |it: &mut Cluster| {
            it.run(25 * SLOW);
            vec![submit(it, 1, transaction(it, shards))]
        };
        tenths(&mut cluster, begin) / 10
    };
    assert_eq!([[0, 3], [1, 3], [1, 2]].map(&mut round_trips), [1, 3, 3]);
}

#[test]
pub(super) fn a_promise_that_is_not_kept_leaves_its_waiter_blocked() {
    let mut cluster = cluster(3, 2, 1);
    let pop = cluster.submit(addr(1, 0), &[b"BRPOP", b"b", b"0"]);
    for last in ["DEL b", "SET b string"] {
        cluster.run(50);
        let push = multi(&cluster, &[], &["LPUSH b x".into(), last.into()]);
        submit(&mut cluster, 1, push);
        cluster.run(50);
        assert_eq!(cluster.answer(pop), None);
    }
    call(&mut cluster, 1, "DEL b");
    call(&mut cluster, 1, "LPUSH b y");
    cluster.run(20);
    assert_eq!(cluster.answer(pop).map(show).as_deref(), Some("[$b $y]"), "it sleeps on");
}

#[test]
pub(super) fn a_push_that_is_refused_wakes_nobody() {
    let mut cluster = cluster(3, 2, 1);
    cluster.submit(addr(1, 0), &[b"BRPOP", b"b", b"0"]);
    (1..=3).for_each(|node| cluster.set_disk_space(node, DiskSpace::Low));
    cluster.run(200);
    let before = total(&cluster, |it| it.proposals);
    assert!(call(&mut cluster, 1, "LPUSH b x").starts_with("-OOM"));
    cluster.run(200);
    assert_eq!(total(&cluster, |it| it.proposals), before, "empty pops");
}
