//! A follower with a full disk deletes its replica only if that helps, and harms nothing.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::addr;
use coracle_engine::{DiskCapacity, DiskSpace, Reply};
use coracle_raft::{GroupId, LogIndex};

use crate::moves::{assert_keys, cluster_of, options};

const SHARD: GroupId = GroupId::new(0);
/// Room for the usual keys, and not for the large one.
const SMALL: DiskCapacity =
    DiskCapacity { needed_bytes: 50_000, needed_bytes_max: 100_000, is_regaining: false };

/// Node 3 has dropped a large value.
fn left_behind() -> Cluster {
    let options = ClusterOptions { groups: 1, ..options() };
    let mut cluster = cluster_of(options, 0);
    cluster.configuration();
    assert!(cluster.run_until(10_000, |it| it.leader(0) == Some(addr(1, 0))));
    cluster.set_disk_space(3, DiskSpace::Out);
    cluster.run(20);
    let set = format!("SET large {}", "v".repeat(200_000));
    assert_eq!(cluster.call(addr(1, 0), &set), Reply::OK);
    cluster
}

/// Runs for some election timeouts. Returns whether node 3 has deleted its replica.
fn is_deleted(cluster: &mut Cluster, capacity: DiskCapacity) -> bool {
    (0..3000).any(|_| {
        // The driver takes it back at each tick, because its disk has space.
        cluster.core_mut(addr(3, 0)).set_disk_capacity(Some(capacity));
        cluster.step();
        let raft = cluster.core(addr(3, 0)).raft(SHARD);
        raft.is_none_or(|raft| raft.last_index() == LogIndex::ZERO)
    })
}

fn delete_large(cluster: &mut Cluster) {
    assert_eq!(cluster.call(addr(1, 0), "DEL large"), Reply::Integer(1));
}

fn votes(cluster: &Cluster, node: u32) -> bool {
    cluster.core(addr(node, 0)).raft(SHARD).is_some_and(|raft| raft.remembers())
}

/// The leader has compacted nothing, and its log would fill the disk again.
#[test]
fn it_is_rebuilt_from_a_snapshot_once_the_shard_fits() {
    let mut cluster = left_behind();
    assert!(!is_deleted(&mut cluster, SMALL), "it does not fit");
    delete_large(&mut cluster);
    assert!(!is_deleted(&mut cluster, DiskCapacity { is_regaining: true, ..SMALL }), "it waits");
    assert!(is_deleted(&mut cluster, SMALL));
    cluster.set_disk_space(3, DiskSpace::Ample);
    assert!(cluster.run_until(10_000, |it| votes(it, 3)));
    assert_eq!(cluster.core(addr(3, 0)).stats().snapshots_installed, 1);
    cluster.assert_replicas_agree();
    cluster.kill(1);
    cluster.wait_for_leaders();
    assert_keys(&mut cluster, 3);
}

#[test]
fn it_stays_while_another_replica_is_down() {
    let mut cluster = left_behind();
    delete_large(&mut cluster);
    cluster.kill(2);
    assert!(!is_deleted(&mut cluster, SMALL));
    cluster.start(2);
    assert!(is_deleted(&mut cluster, SMALL));
}

/// Node 2 stores entries, and would let the leader consent. But with two replicas that cannot vote,
/// the group could never elect another leader.
#[test]
pub(super) fn it_stays_while_another_replica_cannot_vote() {
    let mut cluster = left_behind();
    delete_large(&mut cluster);
    cluster.replace_disk(2);
    let has_log = |it: &Cluster| {
        let [own, leaders] =
            [2, 1].map(|node| it.core(addr(node, 0)).raft(SHARD).map(|it| it.last_index()));
        own == leaders
    };
    assert!(cluster.run_until(10_000, has_log));
    cluster.stop_ticks(2, true);
    assert!(!votes(&cluster, 2));
    assert!(!is_deleted(&mut cluster, SMALL), "two cannot vote");
    cluster.stop_ticks(2, false);
    assert!(is_deleted(&mut cluster, SMALL) && votes(&cluster, 2));
}
