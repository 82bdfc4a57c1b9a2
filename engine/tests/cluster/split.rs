//! The split of whole groups. A step is 5 ms, and there are four shards.

use coracle_control::{Change, Grouping};
use coracle_driver::testing::Cluster;
use coracle_engine::testing::{addr, show};
use coracle_engine::{ReadMode, Reply, SlotId, Token, Via};
use coracle_raft::{GroupId, Raft, Record};

use crate::whole::whole_cluster;

const KEYS: usize = 40;
const LAST: GroupId = GroupId::new(3);

/// Long enough to stay in the log.
fn value(number: usize, round: u32) -> String {
    format!("{number}/{round}/{}", "v".repeat(600))
}

fn write(cluster: &mut Cluster, node: u32, round: u32) {
    let set = |number| {
        let (key, value) = (format!("k{number}"), value(number, round));
        cluster.submit(addr(node, 0), &[b"SET", key.as_bytes(), value.as_bytes()])
    };
    for token in Vec::from_iter((0..KEYS).map(set)) {
        assert_eq!(cluster.wait(token), Reply::OK, "unserved");
    }
}

fn check(cluster: &mut Cluster, node: u32, round: u32) {
    for number in 0..KEYS {
        let found = show(&cluster.call(addr(node, 0), &format!("GET k{number}")));
        assert!(found.contains(&value(number, round)), "lost k{number}: {found:.40}");
    }
}

fn filled(nodes: u32, cores: u16) -> Cluster {
    let mut cluster = whole_cluster(nodes, cores);
    write(&mut cluster, 1, 0);
    cluster
}

fn split(cluster: &mut Cluster) {
    cluster.change(1, &Change::Split);
    await_split(cluster);
}

fn await_split(cluster: &mut Cluster) {
    let is_split = cluster.run_until(3000, |it| it.map().grouping() == Grouping::Split);
    assert!(is_split, "the groups do not split");
}

fn is_whole(cluster: &Cluster, node: u32) -> bool {
    cluster.core(addr(node, 0)).config().map.is_whole()
}

/// Writes so many checkpoints on the first cores of these nodes.
fn checkpoint(cluster: &mut Cluster, nodes: &[u32], count: u64) {
    for at in nodes.iter().map(|&node| addr(node, 0)) {
        let wanted = cluster.core(at).stats().checkpoints + count;
        while cluster.core(at).stats().checkpoints < wanted {
            cluster.checkpoint_on(at, usize::MAX);
            cluster.run(5);
        }
    }
}

fn restart(cluster: &mut Cluster, nodes: &[u32]) {
    nodes.iter().for_each(|&node| cluster.kill(node));
    nodes.iter().for_each(|&node| cluster.start(node));
}

/// A cluster whose third node is down, and for which no leader keeps its log.
fn without_third_node() -> Cluster {
    let mut cluster = filled(3, 1);
    cluster.kill(3);
    restart(&mut cluster, &[1, 2]);
    cluster.wait_for_leaders();
    cluster
}

fn key_in_last_shard(cluster: &Cluster) -> String {
    let shards = cluster.map().clone().grouped(false);
    let is_there = |key: &String| shards.group_of_slot(SlotId::of_key(key.as_bytes())) == LAST;
    (0..KEYS).map(|number| format!("k{number}")).find(is_there).unwrap()
}

fn votes_in_last_shard(cluster: &Cluster, node: u32) -> bool {
    cluster.core(addr(node, 0)).raft(LAST).is_some_and(Raft::remembers)
}

#[test]
fn clients_notice_only_a_short_pause_and_nothing_is_copied() {
    for (nodes, cores) in [(1, 1), (3, 1), (3, 2), (3, 3)] {
        let mut cluster = filled(nodes, cores);
        let (at, key) = (addr(nodes, 0), key_in_last_shard(&cluster));
        cluster.call(at, &format!("PEXPIRE {key} 600000"));
        let expiry = |it: &mut Cluster| match it.call(at, &format!("PEXPIRETIME {key}")) {
            Reply::Integer(ms) => ms,
            other => panic!("{other:?}"),
        };
        let before = expiry(&mut cluster);
        let blocked =
            ["a", "b", "c", "d"].map(|it| cluster.submit(at, &[b"BLPOP", it.as_bytes(), b"0"]));
        cluster.change(1, &Change::Split);
        let (mut count, mut longest_ms) = (0, 0);
        while cluster.map().grouping() != Grouping::Split {
            for line in ["INCR n", "MSET x 1 y 2 z 3", "DBSIZE"] {
                let began = cluster.boot_ms(1);
                let reply = cluster.call(at, line);
                assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
                longest_ms = longest_ms.max(cluster.boot_ms(1) - began);
            }
            count += 1;
        }
        // These ticks are twice as long as those of a node.
        assert!(longest_ms < 1000, "a pause of {longest_ms} ms");
        cluster.wait_for_moves();
        assert_eq!(show(&cluster.call(at, "GET n")), format!("${count}"));
        assert_eq!(cluster.call(at, "DBSIZE"), Reply::Integer(KEYS as i64 + 4));
        // Each new leader measures the distance of the wall clock again.
        assert!(expiry(&mut cluster).abs_diff(before) < 100);
        for (list, token) in ["a", "b", "c", "d"].into_iter().zip(blocked) {
            cluster.call(addr(1, 0), &format!("RPUSH {list} job"));
            assert!(
                cluster.run_until(100, |it| it.answer(token).is_some()),
                "{list} is not served"
            );
        }
        check(&mut cluster, nodes, 0);
        for at in Vec::from_iter(cluster.map().cores()) {
            assert_eq!(cluster.core(at).stats().snapshots_installed, 0);
            assert!(!cluster.disk(at).iter().any(|it| matches!(it, Record::Value { .. })));
        }
        cluster.assert_replicas_agree();
    }
}

/// With no checkpoint of the new groups, with one, with one that is lost, and with two.
#[test]
pub(crate) fn a_start_repeats_the_split_until_checkpoints_hold_the_new_groups() {
    for (count, is_lost) in [(0, false), (1, false), (1, true), (2, false)] {
        let mut cluster = filled(3, 1);
        checkpoint(&mut cluster, &[1, 2, 3], 2);
        write(&mut cluster, 2, 1);
        split(&mut cluster);
        cluster.call(addr(1, 0), "MSET x 1 y 2 z 3 w 4");
        checkpoint(&mut cluster, &[1, 2, 3], count);
        assert_eq!(cluster.core(addr(1, 0)).owes_checkpoint(), count < 2);
        (1..=3).for_each(|node| cluster.kill(node));
        (1..=3).filter(|_| is_lost).for_each(|node| cluster.lose_newest_checkpoint(node));
        (1..=3).for_each(|node| cluster.start(node));
        assert_eq!(is_whole(&cluster, 1), count == 0 || is_lost);
        cluster.wait_for_moves();
        cluster.wait_for_leaders();
        check(&mut cluster, 3, 1);
        assert_eq!(cluster.call(addr(2, 0), "DBSIZE"), Reply::Integer(KEYS as i64 + 4), "lost");
        cluster.assert_replicas_agree();
    }
}

#[test]
pub(crate) fn the_whole_group_leaves_a_node_only_when_checkpoints_hold_the_others() {
    let mut cluster = filled(3, 1);
    cluster.add_spare(1);
    split(&mut cluster);
    let mut next =
        cluster.configuration().changed(&Change::Join([(2, vec![2, 3, 4])].into())).unwrap();
    (next.shards, next.leaders) = (vec![2, 1, 1, 1], vec![2; 4]);
    assert_eq!(cluster.store(1, next), Reply::OK);
    cluster.run(2000);
    restart(&mut cluster, &[1]);
    let has_replica = |it: &Cluster| it.core(addr(1, 0)).raft(LAST).is_some();
    assert!(cluster.run_until(100, has_replica) && votes_in_last_shard(&cluster, 1));
    cluster.run(1000);
    assert!(cluster.core(addr(1, 0)).raft(GroupId::new(0)).is_some());
    checkpoint(&mut cluster, &[1], 2);
    cluster.wait_for_moves();
    check(&mut cluster, 1, 0);
}

/// It needs snapshots, and is half of the majority that is left.
#[test]
fn a_node_that_has_missed_the_split_votes_in_the_new_groups() {
    let mut cluster = without_third_node();
    split(&mut cluster);
    write(&mut cluster, 1, 1);
    checkpoint(&mut cluster, &[1, 2], 3);
    cluster.kill(2);
    cluster.start(3);
    cluster.wait_for_moves();
    cluster.wait_for_leaders();
    write(&mut cluster, 3, 2);
    restart(&mut cluster, &[1, 3]);
    cluster.wait_for_moves();
    cluster.wait_for_leaders();
    check(&mut cluster, 3, 2);
}

#[test]
pub(crate) fn a_whole_replica_installs_no_snapshot_of_one_shard() {
    let mut cluster = without_third_node();
    split(&mut cluster);
    write(&mut cluster, 1, 1);
    checkpoint(&mut cluster, &[1, 2], 3);
    cluster.block_configurations(3, true);
    cluster.start(3);
    cluster.run(1000);
    let base = cluster.core(addr(3, 0)).raft(GroupId::new(0)).unwrap().base();
    assert!(is_whole(&cluster, 3) && base.index.get() == 0, "stale buckets");
    cluster.block_configurations(3, false);
    cluster.wait_for_moves();
    cluster.assert_replicas_agree();
}

#[test]
pub(crate) fn a_replica_that_was_filled_after_the_split_founds_no_groups() {
    let mut cluster = filled(3, 1);
    cluster.change(1, &Change::Split);
    assert!(cluster.run_until(1000, |it| votes_in_last_shard(it, 3)));
    cluster.replace_disk(3);
    cluster.block_configurations(3, true);
    assert!(is_whole(&cluster, 3));
    assert!(cluster.run_until(5000, |it| !is_whole(it, 3)));
    assert!(!votes_in_last_shard(&cluster, 3), "votes twice");
    cluster.block_configurations(3, false);
    cluster.wait_for_moves();
    cluster.assert_replicas_agree();
}

#[test]
pub(crate) fn a_core_takes_no_message_for_a_group_before_its_split() {
    let mut cluster = filled(3, 1);
    cluster.freeze_disk(3, true);
    split(&mut cluster);
    write(&mut cluster, 1, 1);
    assert!(cluster.core(addr(3, 0)).raft(LAST).is_none(), "begun before its split");
    cluster.freeze_disk(3, false);
    cluster.wait_for_moves();
    cluster.assert_replicas_agree();
    assert_eq!(cluster.core(addr(3, 0)).stats().snapshots_installed, 0);
}

#[test]
pub(crate) fn a_core_that_has_not_split_gets_no_answer_for_one_shard() {
    let mut cluster = filled(3, 1);
    cluster.add_spare(1);
    cluster.block_configurations(4, true);
    split(&mut cluster);
    cluster.run(600);
    let size = cluster.call(addr(4, 0), "DBSIZE");
    assert!(matches!(size, Reply::Error(_)), "partial: {size:?}");
    let read = cluster.submit(addr(4, 0), &[b"EXISTS", b"k1"]);
    cluster.block_configurations(4, false);
    assert_eq!(cluster.wait(read), Reply::Integer(1));
    assert_eq!(cluster.call(addr(4, 0), "DBSIZE"), Reply::Integer(KEYS as i64));
}

/// The other cores refuse its requests, so its commands could only end by their deadlines.
#[test]
fn a_core_that_has_missed_the_pause_splits_at_once_and_begins_its_commands_again() {
    let mut cluster = filled(3, 1);
    cluster.add_spare(1);
    cluster.block_configurations(4, true);
    split(&mut cluster);
    cluster.run(600);
    let lines = ["MSET x 1 y 2 z 3", "BLPOP a b c d 0", "RENAME k1 renamed"];
    let [set, pop, rename] = lines.map(|line| {
        cluster.submit(addr(4, 0), &Vec::from_iter(line.split(' ').map(str::as_bytes)))
    });
    cluster.run(50);
    cluster.block_configurations(4, false);
    assert!(cluster.run_until(1000, |it| it.core(addr(4, 0)).config().map.number() > 2));
    assert!(cluster.run_until(200, |it| !is_whole(it, 4)), "it waits for deadlines");
    assert_eq!([cluster.wait(set), cluster.wait(rename)], [Reply::OK, Reply::OK]);
    cluster.call(addr(1, 0), "RPUSH d job");
    assert_eq!(show(&cluster.wait(pop)), "[$d $job]");
}

/// Runs until the leader has appended the split, which the disks of these nodes do not confirm.
fn append_split(cluster: &mut Cluster, stalled: &[u32]) {
    let last = |it: &Cluster| it.core(addr(1, 0)).raft(GroupId::new(0)).unwrap().last_index();
    cluster.change(1, &Change::Split);
    let before = last(cluster);
    assert!(cluster.run_until(1000, |it| last(it) > before));
    stalled.iter().for_each(|&node| cluster.freeze_disk(node, true));
}

#[test]
pub(crate) fn a_write_that_comes_behind_the_split_goes_to_its_new_group() {
    let mut cluster = filled(3, 1);
    append_split(&mut cluster, &[2, 3]);
    // The pause of clients is over by then.
    cluster.run(650);
    let key = key_in_last_shard(&cluster);
    let write = cluster.submit(addr(1, 0), &[b"SET", key.as_bytes(), b"new"]);
    cluster.run(5);
    assert!(is_whole(&cluster, 1));
    [2, 3].into_iter().for_each(|node| cluster.freeze_disk(node, false));
    assert_eq!(cluster.wait(write), Reply::OK);
    await_split(&mut cluster);
    assert_eq!(show(&cluster.call(addr(1, 0), &format!("GET {key}"))), "$new", "lost");
}

#[test]
pub(crate) fn a_read_that_has_waited_for_the_split_goes_to_its_new_group() {
    let mut cluster = filled(3, 1);
    append_split(&mut cluster, &[3]);
    await_split(&mut cluster);
    cluster.run(500);
    let key = key_in_last_shard(&cluster);
    let words: [&[u8]; 2] = [b"EXISTS", key.as_bytes()];
    let read: Token = cluster.submit_as(addr(3, 0), Via::Plain, ReadMode::AnyReplica, None, &words);
    cluster.run(8);
    cluster.freeze_disk(3, false);
    assert_eq!(cluster.wait(read), Reply::Integer(1), "without its bucket");
}

#[test]
pub(crate) fn a_cluster_that_grows_splits_before_anything_moves() {
    let mut cluster = filled(3, 1);
    (0..2).for_each(|_| cluster.add_spare(1));
    let mut next =
        cluster.configuration().changed(&Change::Join([(2, vec![3, 4, 5])].into())).unwrap();
    (next.shards, next.leaders) = (vec![2, 1, 2, 1], vec![3; 4]);
    assert_eq!(cluster.store(1, next), Reply::OK);
    cluster.run_until(3000, |it| {
        let members = it.core(addr(1, 0)).raft(GroupId::new(0)).unwrap().membership().members();
        assert!(members.len() == 3 || !is_whole(it, 1), "all shards are copied");
        it.map().grouping() == Grouping::Split
    });
    checkpoint(&mut cluster, &[1, 2, 3], 2);
    cluster.wait_for_moves();
    check(&mut cluster, 5, 0);
}

#[test]
fn a_single_node_grows_to_three_without_a_split_unless_cores_differ() {
    for (cores, grouping) in [(1, Grouping::Whole), (2, Grouping::Split)] {
        let mut cluster = filled(1, 1);
        (0..2).for_each(|_| cluster.add_spare_with(1, cores));
        cluster.change(1, &Change::Add(vec![2, 3]));
        cluster.run(50);
        cluster.wait_for_moves();
        assert_eq!(cluster.map().grouping(), grouping);
        check(&mut cluster, 3, 0);
    }
}

/// Four shards on three cores: the second and the third have only one.
#[test]
fn a_group_with_one_shard_is_not_whole_again_after_a_start() {
    let mut cluster = filled(3, 3);
    split(&mut cluster);
    for at in Vec::from_iter(cluster.map().cores()).repeat(4) {
        cluster.checkpoint_on(at, usize::MAX);
        cluster.run(20);
    }
    restart(&mut cluster, &[1, 2, 3]);
    cluster.wait_for_moves();
    cluster.wait_for_leaders();
    check(&mut cluster, 2, 0);
}

#[test]
fn replicas_that_have_come_by_a_move_found_the_new_groups() {
    let mut cluster = filled(1, 1);
    (0..2).for_each(|_| cluster.add_spare(1));
    cluster.change(1, &Change::Add(vec![2, 3]));
    cluster.wait_for_moves();
    split(&mut cluster);
    check(&mut cluster, 3, 0);
}

/// The configuration cannot tell it, because that waits for the leaders of the new groups.
#[test]
fn a_node_that_needs_a_snapshot_learns_of_the_split_from_the_new_groups() {
    let mut cluster = without_third_node();
    for round in 1..3 {
        write(&mut cluster, 1, round);
        checkpoint(&mut cluster, &[1, 2], 3);
    }
    cluster.change(1, &Change::Split);
    assert!(cluster.run_until(1000, |it| !is_whole(it, 1)));
    cluster.kill(2);
    cluster.start(3);
    await_split(&mut cluster);
    check(&mut cluster, 3, 2);
}
