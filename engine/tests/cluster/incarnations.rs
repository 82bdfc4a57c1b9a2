//! A replica that is rebuilt in place uses no checkpoint of its predecessor, with incarnations and
//! below their feature level.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::CoreAddr;
use coracle_engine::testing::addr;
use coracle_raft::{GroupId, LogIndex};

use crate::moves::restart;
use crate::repair::{read_at, set};
use crate::values::long;

const SHARD: GroupId = GroupId::new(0);
const VICTIM: CoreAddr = addr(3, 0);
/// The victim has two checkpoints with a key that the others lack, and was then filled from entry
/// 1.
fn rebuilt(loses_log: bool) -> Cluster {
    let options = ClusterOptions { groups: 1, buckets: 2, ..Default::default() };
    let mut cluster = Cluster::with_config(options, |config| {
        (config.value_cache_bytes_max, config.check_interval_ticks) = (0, 0);
    });
    cluster.configuration();
    cluster.wait_for_leaders();
    (0..20).for_each(|n| set(&mut cluster, "k", &long(n)));
    cluster.assert_replicas_agree();
    cluster.core_mut(VICTIM).stray(b"phantom").unwrap();
    (0..2).for_each(|_| checkpoint(&mut cluster));
    cluster.kill(3);
    if loses_log {
        cluster.lose_log(VICTIM);
    } else {
        cluster.damage_group(VICTIM, SHARD);
    }
    cluster.start(3);
    assert!(cluster.run_until(5000, |it| it.core(VICTIM).rafts().all(|it| it.1.remembers())));
    assert_eq!(base(&cluster), LogIndex::ZERO, "it got a snapshot");
    cluster
}

fn checkpoint(cluster: &mut Cluster) {
    let before = cluster.core(VICTIM).stats().checkpoints;
    cluster.checkpoint_on(VICTIM, 1 << 20);
    assert!(cluster.run_until(1000, |it| it.core(VICTIM).stats().checkpoints > before));
    cluster.run(50);
}

fn base(cluster: &Cluster) -> LogIndex {
    cluster.core(VICTIM).group_status(SHARD).unwrap().base
}

fn assert_restarts(cluster: &mut Cluster) {
    restart(cluster, 3..=3);
    assert!(cluster.core(VICTIM).raft(SHARD).unwrap().remembers(), "it is rebuilt again");
    cluster.assert_replicas_agree();
    assert_eq!(read_at(cluster, VICTIM, "k"), format!("${}", long(19)));
    assert_eq!(cluster.core(VICTIM).stats().failed_reads, 0);
}

#[test]
fn a_rebuilt_replica_does_not_start_from_its_predecessor() {
    for loses_log in [false, true] {
        let mut cluster = rebuilt(loses_log);
        (0..3).for_each(|_| assert_restarts(&mut cluster));
    }
}

#[test]
fn a_predecessor_does_not_stand_in_for_a_lost_checkpoint() {
    let mut cluster = rebuilt(true);
    checkpoint(&mut cluster);
    assert_restarts(&mut cluster);
    cluster.kill(3);
    cluster.lose_newest_checkpoint(3);
    assert_restarts(&mut cluster);
}

#[test]
fn checkpoints_count_after_all_earlier_ones_were_lost() {
    let mut cluster = rebuilt(true);
    cluster.kill(3);
    (0..2).for_each(|_| cluster.lose_newest_checkpoint(3));
    assert_restarts(&mut cluster);
    (0..2).for_each(|_| checkpoint(&mut cluster));
    assert!(base(&cluster) > LogIndex::ZERO);
    assert_restarts(&mut cluster);
}

/// It may have voted and acknowledged entries since those checkpoints, so it must not pass for new.
#[test]
fn a_lost_log_is_noticed_beside_checkpoints_without_entries() {
    let mut cluster = Cluster::new(ClusterOptions { groups: 1, ..Default::default() });
    assert!(cluster.run_until(5000, |it| it.core(VICTIM).raft(SHARD).unwrap().term().get() > 0));
    cluster.isolate(3);
    cluster.run(50);
    checkpoint(&mut cluster);
    cluster.heal();
    set(&mut cluster, "k", "v");
    cluster.assert_replicas_agree();
    cluster.kill(3);
    cluster.lose_log(VICTIM);
    cluster.start(3);
    assert!(!cluster.core(VICTIM).raft(SHARD).unwrap().remembers(), "it may vote");
    cluster.assert_replicas_agree();
}

/// A founder that waits for the others has written no record. Its empty log is not a lost one.
#[test]
fn founders_that_restart_before_the_first_election_may_vote() {
    let mut cluster = Cluster::new(ClusterOptions { groups: 1, ..Default::default() });
    cluster.kill(1);
    cluster.isolate(3);
    checkpoint(&mut cluster);
    cluster.kill(3);
    cluster.start(3);
    assert!(cluster.core(VICTIM).raft(SHARD).unwrap().remembers());
}
