//! Collections at the limits of expiry, memory and replies, which the simulator does not reach.

use std::cell::RefCell;
use std::rc::Rc;

use coracle_driver::testing::{Cluster, ClusterOptions, Watch};
use coracle_engine::command::{SessionLimits, SessionTag, transaction_once};
use coracle_engine::testing::{Nowhere, TreeLimits, addr, set_tree_limits};
use coracle_engine::{Core, CoreAddr, CoreConfig, Drain, Effects, ReadMode, Reply, Via};
use coracle_raft::{GroupId, Record};

use crate::cross_shard::{
    A, B, assert_nothing_is_left, call, cluster_of, command, multi, run, submit,
};
use crate::locked_reads::{self, stall};

/// One node with one shard.
fn single(buckets: u16, configure: fn(&mut CoreConfig)) -> Cluster {
    let segment_bytes = 32 << 20;
    let options =
        ClusterOptions { nodes: 1, groups: 1, buckets, segment_bytes, ..Default::default() };
    let mut cluster = Cluster::with_config(options, configure);
    cluster.configuration();
    cluster.run(300);
    cluster
}

/// The transaction has seen the hash alive, so its edits and its `PERSIST` both count.
#[test]
pub(super) fn a_collection_outlives_its_time_while_it_is_locked() {
    let (mut cluster, key) = (locked_reads::cluster(), format!("{{{B}}}hash"));
    call(&mut cluster, 1, &format!("HSET {key} old {}", "x".repeat(50)));
    call(&mut cluster, 1, &format!("PEXPIRE {key} 400"));
    let lines = [format!("INCR {A}"), format!("HSET {key} new 1"), format!("PERSIST {key}")];
    stall(&mut cluster, 4, &lines, 3);
    cluster.run(100);
    call(&mut cluster, 1, &format!("SET {{{B}}}time passes"));
    cluster.pause(4, false);
    assert_eq!(call(&mut cluster, 1, &format!("GET {A}")), "$1");
    assert_eq!(call(&mut cluster, 1, &format!("HLEN {key}")), ":2", "an edit is lost");
    assert_eq!(call(&mut cluster, 1, &format!("TTL {key}")), ":-1");
    assert_nothing_is_left(&mut cluster);
}

/// So many keys expire before the hash that it is still in its bucket when the edits arrive.
#[test]
pub(super) fn edits_do_not_revive_an_expired_collection() {
    let (mut cluster, key) = (cluster_of(1, 1), format!("{{{B}}}hash"));
    let end = cluster.wall().0 + 2000;
    for number in 0..5000 {
        let set = command(&cluster, &format!("SET {{{B}}}{number} v PXAT {end}"));
        submit(&mut cluster, 1, set);
    }
    call(&mut cluster, 1, &format!("HSET {key} old 1"));
    assert_eq!(call(&mut cluster, 1, &format!("PEXPIREAT {key} {}", end + 1)), ":1");
    assert!(cluster.run_until(1000, |it| it.wall().0 > end + 1));
    let both = multi(&cluster, &[], &[format!("INCR {A}"), format!("HSET {key} new 1")]);
    assert_eq!(run(&mut cluster, 1, both), "[:1 :1]");
    assert_eq!(call(&mut cluster, 1, &format!("HKEYS {key}")), "[$new]", "old rows are back");
    assert_eq!(call(&mut cluster, 1, &format!("TTL {key}")), ":-1");
}

/// Pops are how a queue makes room: alone, in a session, and in a transaction over buckets.
#[test]
pub(super) fn a_full_node_pops() {
    let mut cluster = single(16, |config| config.memory_budget_bytes = 64 << 10);
    let Reply::Integer(client) = cluster.call(addr(1, 0), "KV.SESSION") else { panic!("no id") };
    assert_eq!(call(&mut cluster, 1, &format!("RPUSH {B} 1 2 3 4 5")), ":5");
    assert_eq!(call(&mut cluster, 1, &format!("RPUSH {A} {}", "x".repeat(100_000))), ":1");
    assert!(call(&mut cluster, 1, &format!("RPUSH {B} 6")).starts_with("-OOM"));
    assert_eq!(call(&mut cluster, 1, &format!("LPOP {B}")), "$1");
    let (client, limits) = (client.cast_unsigned(), SessionLimits::default());
    let tag = SessionTag { client, number: 1, acknowledged: 0, limits };
    let pop = [command(&cluster, &format!("LPOP {B}"))];
    let once = transaction_once(&[], &pop, cluster.wall(), tag);
    assert_eq!(run(&mut cluster, 1, once), "[$2]");
    let both = multi(&cluster, &[], &[format!("LPOP {B}"), format!("LLEN {A}")]);
    assert_eq!(run(&mut cluster, 1, both), "[$3 :1]");
    assert_eq!(call(&mut cluster, 1, &format!("LPOP {A}")).len(), 100_001);
    cluster.run(20);
    assert_eq!(call(&mut cluster, 1, &format!("RPUSH {B} 6")), ":3");
}

/// Elements that fit no reply would have been lost, so they stayed.
#[test]
pub(super) fn an_old_pop_takes_no_more_than_its_reply_holds() {
    let (mut cluster, value) = (cluster_of(3, 1), vec![b'x'; 1 << 20]);
    for _ in 0..20 {
        let token = cluster.submit(addr(1, 0), &[b"RPUSH", b"list", &value]);
        cluster.wait(token);
    }
    let entry = crate::cross_shard::command(&cluster, "LPOP list 20");
    crate::all_or_nothing::append_unchecked(&mut cluster, &entry);
    assert_eq!(call(&mut cluster, 1, "LLEN list"), ":20", "elements are gone");
}

/// Views, as checkpoints have them, keep the rows of a hash that is changed, or deleted.
#[test]
pub(super) fn a_clone_counts_once_and_is_freed_in_steps() {
    set_tree_limits(Some(TreeLimits { leaf_bytes: 16, children: 3, fetch_bytes: 0 }));
    let (mut cluster, at, group) = (single(1, |_| {}), addr(1, 0), GroupId::new(0));
    let memory = |cluster: &Cluster| cluster.core(at).memory_bytes();
    let empty = memory(&cluster);
    let fields: String = (0..20_000).map(|number| format!(" {number} value")).collect();
    assert_eq!(call(&mut cluster, 1, &format!("HSET hash{fields}")), ":20000");
    assert_nothing_is_left(&mut cluster);
    let (full, view) = (memory(&cluster), cluster.core_mut(at).begin_view(group));
    let part = (full - empty) / 4;
    assert_eq!(call(&mut cluster, 1, "HSET hash 7 other"), ":0");
    assert!(memory(&cluster) < full + part, "counted twice: {} of {full}", memory(&cluster));
    assert!(!cluster.core_mut(at).is_view_lost(group, &view));
    let view = cluster.core_mut(at).begin_view(group);
    assert_eq!(call(&mut cluster, 1, "DEL hash"), ":1");
    cluster.run(100);
    assert!(memory(&cluster).abs_diff(full) < part, "not kept: {} of {full}", memory(&cluster));
    assert!(!cluster.core_mut(at).is_view_lost(group, &view));
    // A step of the cluster would have as many turns as the freeing takes.
    for _ in 0..200 {
        let before = memory(&cluster);
        cluster.core_mut(at).drain(
            Drain::Urgent,
            &mut Nowhere,
            &mut Nowhere,
            &mut Effects::default(),
        );
        assert!(before < memory(&cluster) + part, "freed at once: {before} bytes");
    }
    assert!(memory(&cluster) < empty + part / 10, "{} bytes are left", memory(&cluster));
    set_tree_limits(None);
}

/// Notes after each turn how many entries and reads a core has executed so far.
struct Executed(Rc<RefCell<Vec<u64>>>);

impl Watch for Executed {
    fn drained(&mut self, _: CoreAddr, core: &Core, _: &Effects) {
        let applied = core.group_status(GroupId::new(0)).unwrap().applied;
        self.0.borrow_mut().push(applied.get() + core.stats().reads_served);
    }

    fn started(&mut self, _: CoreAddr, _: &Core) {}
    fn stopped(&mut self, _: CoreAddr) {}
    fn durable(&mut self, _: CoreAddr, _: &[Record]) {}
}

/// Limits on the number and the bytes of commands would let all of them into one turn.
#[test]
fn short_commands_with_much_work_are_spread_over_turns() {
    let (mut cluster, at) = (single(1, |_| {}), addr(1, 0));
    assert_eq!(call(&mut cluster, 1, &format!("RPUSH list{}", " x".repeat(50_000))), ":50000");
    let executed = Rc::new(RefCell::new(Vec::new()));
    cluster.watch(Box::new(Executed(Rc::clone(&executed))));
    for line in ["LREM list 0 absent", "LPOS list absent"] {
        let pipeline = vec![command(&cluster, line); 20];
        let tokens = cluster.submit_all(at, Via::Plain, ReadMode::Leader, None, pipeline);
        assert!(tokens.into_iter().all(|it| !matches!(cluster.wait(it), Reply::Error(_))));
        let most = executed.take().windows(2).map(|pair| pair[1] - pair[0]).max();
        assert!(matches!(most, Some(2..=5)), "{line}: {most:?} in one turn");
    }
}
