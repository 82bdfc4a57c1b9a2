//! Feeds of key events.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::addr;
use coracle_engine::{EventClasses, EventFilter};
use coracle_raft::GroupId;

use crate::cross_shard::{A, call, cluster_of, shard_of};

/// A cluster, the leader of [`A`], and another node, which follows its shard.
fn following(filter: EventFilter) -> (Cluster, u32, u32) {
    let mut cluster = cluster_of(3, 1);
    let leader = cluster.leader(shard_of(&cluster, A)).expect("a leader").node.get();
    let listener = leader % 3 + 1;
    follow(&mut cluster, listener, filter);
    assert_eq!(events(&mut cluster, listener), ["gap"]);
    (cluster, leader, listener)
}

pub(super) fn follow(cluster: &mut Cluster, node: u32, filter: EventFilter) {
    let shard = GroupId::new(shard_of(cluster, A));
    cluster.core_mut(addr(node, 0)).follow_events(shard, Some(filter));
}

pub(super) fn events(cluster: &mut Cluster, node: u32) -> Vec<String> {
    let mut names = Vec::new();
    for _ in 0..100 {
        cluster.run(20);
        let Some(batch) = cluster.unused_effects(addr(node, 0)).events.pop() else { continue };
        assert!(cluster.core_mut(addr(node, 0)).accept_events(&batch));
        let Some(mut reader) = batch.events else {
            names.push("gap".to_owned());
            continue;
        };
        while let Some(event) = reader.next_event() {
            names.push(format!("{:?}", event.name));
        }
    }
    names
}

#[test]
fn a_batch_of_an_ended_feed_is_not_accepted() {
    let mut cluster = cluster_of(3, 1);
    let (at, shard) = (addr(1, 0), GroupId::new(shard_of(&cluster, A)));
    for _ in 0..2 {
        cluster.core_mut(at).follow_events(shard, None);
        follow(&mut cluster, 1, EventFilter::All);
        cluster.run(100);
    }
    let batches = std::mem::take(&mut cluster.unused_effects(at).events);
    let accepted = batches.iter().map(|it| cluster.core_mut(at).accept_events(it));
    assert_eq!(Vec::from_iter(accepted), [false, true]);
}

/// Writes twice. A feed asks for the second write only once the first is taken.
fn write_ahead(cluster: &mut Cluster, node: u32) {
    assert_eq!(call(cluster, node, &format!("SET {A} 1")), "+OK");
    cluster.run(100);
    assert_eq!(call(cluster, node, &format!("INCR {A}")), ":2");
}

#[test]
fn the_next_leader_has_what_the_failed_one_did_not_send() {
    let (mut cluster, leader, listener) = following(EventFilter::All);
    write_ahead(&mut cluster, leader);
    cluster.kill(leader);
    cluster.wait_for_leaders();
    assert_eq!(events(&mut cluster, listener), ["New", "Set", "IncrBy"]);
}

#[test]
pub(super) fn a_leader_that_began_with_a_checkpoint_reports_a_gap() {
    let (mut cluster, leader, listener) = following(EventFilter::All);
    write_ahead(&mut cluster, leader);
    cluster.run(300);
    cluster.checkpoint(1 << 20);
    cluster.run(300);
    cluster.isolate(listener);
    for node in (1..=3).filter(|&node| node != listener) {
        cluster.kill(node);
        cluster.start(node);
    }
    cluster.run(5000);
    assert_eq!(call(&mut cluster, leader, &format!("INCR {A}")), ":3");
    cluster.heal();
    cluster.run(3000);
    assert_eq!(events(&mut cluster, listener), ["New", "Set", "gap"], "events are missing");
}

#[test]
pub(super) fn a_wider_filter_holds_for_the_next_write() {
    let (mut cluster, leader, listener) = following(EventFilter::Classes(EventClasses::EXPIRED));
    follow(&mut cluster, listener, EventFilter::All);
    assert_eq!(call(&mut cluster, leader, &format!("SET {A} 1")), "+OK");
    assert_eq!(events(&mut cluster, listener), ["New", "Set"], "events are missing");
}

/// Subscribers pair each `rename_to` with the event before it.
#[test]
fn the_events_of_one_shard_keep_their_order_across_keys() {
    let (mut cluster, leader, listener) = following(EventFilter::All);
    (1..=3).for_each(|node| cluster.core_mut(addr(node, 0)).set_notifications(true));
    call(&mut cluster, leader, &format!("SET {A} 1"));
    assert_eq!(events(&mut cluster, listener), ["New", "Set"]);
    // Most of these are in other buckets, before and behind each other.
    let others = (0..).map(|number| format!("k{number}"));
    let others = others.filter(|key| shard_of(&cluster, key) == shard_of(&cluster, A));
    let keys = Vec::from_iter([A.into(), format!("{{{A}}}new")].into_iter().chain(others.take(8)));
    for pair in keys.windows(2) {
        assert_eq!(call(&mut cluster, leader, &format!("RENAME {} {}", pair[0], pair[1])), "+OK");
        assert_eq!(events(&mut cluster, listener), ["New", "RenameFrom", "RenameTo"], "{pair:?}");
    }
}
