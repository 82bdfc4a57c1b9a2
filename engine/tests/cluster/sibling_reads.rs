//! Reads on the replicas of other cores (`docs/internals/reads.md`).

use std::ops::RangeInclusive;

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::CoreStats;
use coracle_engine::testing::{addr, show};

use crate::connection_order::{Connection, spread};
use crate::cross_shard::{call, command, submit};
use crate::shared_batches::{TICK, key};
use crate::values::long;

/// Six shards on nodes of three cores, which keep no long value in memory.
fn cluster_with(nodes: u32, net_steps: RangeInclusive<u64>) -> Cluster {
    let options = ClusterOptions { nodes, cores: 3, groups: 6, net_steps, ..Default::default() };
    let mut cluster = Cluster::with_config(options, |config| {
        (config.value_cache_bytes_max, config.kept_entries_max) = (0, 0);
    });
    cluster.configuration();
    cluster.run(100 * TICK);
    cluster
}

fn cluster() -> Cluster {
    cluster_with(3, 1..=1)
}

/// A number, added up over all cores.
pub(crate) fn of_all_cores(cluster: &Cluster, number: fn(&CoreStats) -> u64) -> u64 {
    cluster.map().cores().map(|at| number(&cluster.core(at).stats())).sum()
}

/// A node that follows in shard 1.
fn follower(cluster: &Cluster) -> u32 {
    cluster.leader(1).unwrap().node.get() % 3 + 1
}

#[test]
fn a_read_stays_on_a_node_that_has_a_replica() {
    let mut cluster = cluster();
    let (node, leader, key) = (follower(&cluster), cluster.leader(1).unwrap(), key(&cluster, 1, 0));
    cluster.call(leader, &format!("SET {key} 1"));
    let before = cluster.core(leader).stats().forwards_received;
    assert_eq!(call(&mut cluster, node, &format!("GET {key}")), "$1");
    assert_eq!(cluster.core(leader).stats().forwards_received, before);
    cluster.mute(leader.node.get(), node);
    cluster.call(leader, &format!("SET {key} 2"));
    cluster.heal();
    assert_eq!(call(&mut cluster, node, &format!("GET {key}")), "$2", "the sibling is behind");
}

/// Five nodes lack some replicas, whose leaders take shares.
#[test]
fn reads_of_many_cores_need_no_fetch_also_for_values_on_disk() {
    for nodes in [1, 3, 5] {
        let mut cluster = cluster_with(nodes, 1..=2);
        let (keys, gets) = (spread(&cluster, "#", 12), spread(&cluster, "GET #", 12));
        let value = |n| if n % 3 == 0 { long(n) } else { n.to_string() };
        (0..)
            .zip(&keys)
            .for_each(|(n, key)| _ = call(&mut cluster, 1, &format!("SET {key} {}", value(n))));
        let client = Connection::open(&mut cluster, 1);
        cluster.run(10 * TICK);
        let counts = |it: &Cluster| {
            (of_all_cores(it, |it| it.forwarded), of_all_cores(it, |it| it.values_read))
        };
        let (before, want) =
            (counts(&cluster), Vec::from_iter((0..12).map(|n| format!("${}", value(n)))));
        let (mget, list) =
            (format!("MGET nothing {}", keys.join(" ")), format!("[_ {}]", want.join(" ")));
        assert_eq!(call(&mut cluster, 1, &mget), list);
        let lines = [gets, vec![mget, format!("GETRANGE {} -2 -1", keys[9])]].concat();
        assert_eq!(client.call(&mut cluster, &lines), [want, vec![list, "$09".into()]].concat());
        let after = counts(&cluster);
        assert_eq!((after.0 > before.0, after.1 > before.1), (false, true), "{nodes} nodes");
    }
}

#[test]
fn a_run_does_not_wait_for_the_run_of_another_connection() {
    let mut cluster = cluster();
    let [slow, other] = [(); 2].map(|()| Connection::open(&mut cluster, 1));
    let gets = |it: &Cluster, shard: u32| {
        Vec::from_iter((0..8).map(|n| format!("GET {}", key(it, shard * (n % 2), n as usize))))
    };
    let (slow_lines, lines) = (gets(&cluster, 2), gets(&cluster, 1));
    cluster.pause_core(addr(1, 2), true);
    let (waiting, tokens) =
        (slow.send(&mut cluster, &slow_lines), other.send(&mut cluster, &lines));
    cluster.run(TICK);
    assert!(cluster.answer(tokens[7]).is_some() && cluster.answer(waiting[1]).is_none());
    cluster.run(30 * TICK);
    cluster.pause_core(addr(1, 2), false);
    assert!(waiting.into_iter().all(|token| show(&cluster.wait(token)) == "_"));
}

/// Sends the writes one after the other, each to its core, and an `MGET` in every step. Returns the
/// replies to those.
fn read_during(cluster: &mut Cluster, mget: &str, writes: Vec<(u16, String)>) -> Vec<String> {
    let (mget, mut reads) = (command(cluster, mget), Vec::new());
    for (core, line) in writes {
        let write =
            cluster.submit(addr(1, core), &Vec::from_iter(line.split(' ').map(str::as_bytes)));
        while cluster.answer(write).is_none() {
            reads.push(submit(cluster, 1, mget.clone()));
            cluster.step();
        }
    }
    reads.into_iter().map(|token| show(&cluster.wait(token))).collect()
}

#[test]
pub(crate) fn the_shares_of_a_read_hold_at_one_moment() {
    let mut cluster = cluster_with(1, 1..=15);
    let [a, b] = [1, 2].map(|shard| key(&cluster, shard, 0));
    for _ in 0..30 {
        call(&mut cluster, 1, &format!("DEL {a} {b}"));
        cluster.run(5 * TICK);
        // The first two only take time.
        let writes = [
            (1, format!("DEL {a}")),
            (2, format!("DEL {b}")),
            (1, format!("INCR {a}")),
            (2, format!("INCR {b}")),
        ];
        let got = read_during(&mut cluster, &format!("MGET {a} {b}"), writes.into());
        assert!(
            got.iter().all(|it| ["[_ _]", "[$1 _]", "[$1 $1]"].contains(&&**it)),
            "torn: {got:?}"
        );
    }
}

#[test]
fn no_read_of_several_cores_shows_half_a_flush() {
    let mut cluster = cluster_with(1, 1..=15);
    let [a, b] = [1, 2].map(|shard| key(&cluster, shard, 0));
    for core in [0, 1, 2, 1, 2] {
        call(&mut cluster, 1, &format!("MSET {a} 1 {b} 1"));
        let got =
            read_during(&mut cluster, &format!("MGET {a} {b}"), vec![(core, "FLUSHALL".into())]);
        assert!(got.iter().all(|it| it == "[_ _]" || it == "[$1 $1]"), "torn: {got:?}");
    }
}

/// In the pause of the client's core, the others drop their shares.
#[test]
pub(crate) fn a_share_of_a_follower_that_is_behind_is_not_confirmed() {
    let mut cluster = cluster();
    let (node, leader) = (follower(&cluster), cluster.leader(1).unwrap());
    let [a, b] = [1, 2].map(|shard| key(&cluster, shard, 0));
    let mget = command(&cluster, &format!("MGET {a} {b}"));
    for (value, pause) in (1..).zip([0, 0, 0, 0, 60 * TICK, 60 * TICK + 3]) {
        cluster.call(leader, &format!("INCR {a}"));
        let token = submit(&mut cluster, node, mget.clone());
        cluster.pause_core(addr(node, 0), true);
        cluster.run(pause);
        cluster.pause_core(addr(node, 0), false);
        assert_eq!(show(&cluster.wait(token)), format!("[${value} _]"), "a stale read");
    }
}

#[test]
pub(crate) fn a_sibling_waits_for_a_transaction_that_is_decided() {
    let mut cluster = cluster();
    let [a, b] = [1, 2].map(|shard| key(&cluster, shard, 0));
    for (value, node) in (1..=6).zip([1, 2, 3].into_iter().cycle()) {
        cluster.call(cluster.leader(2).unwrap(), &format!("MSET {a} {value} {b} {value}"));
        let read = if value > 3 { "GET" } else { "MGET nothing" };
        let got = call(&mut cluster, node, &format!("{read} {a}"));
        assert!(got.contains(&format!("${value}")), "half a transaction");
    }
}
