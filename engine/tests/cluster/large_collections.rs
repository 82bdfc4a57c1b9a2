//! Collections that take many pieces of a checkpoint or a snapshot.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::Reply;
use coracle_engine::testing::{addr, show};
use coracle_raft::GroupId;

use crate::moves::{checkpoint, options, place, restart};

const FIELDS: u64 = 300;
const VALUE_BYTES: u64 = 10_000;
/// Enough for the hash, but not for one and a half.
const MEMORY_BYTES: usize = 4 << 20;

/// One shard with a hash of 3 MB.
fn cluster() -> Cluster {
    let options = ClusterOptions { groups: 1, ..options() };
    let mut cluster = Cluster::with_config(options, |config| {
        config.memory_budget_bytes = MEMORY_BYTES;
        config.value_cache_bytes_max = 0;
        config.check_interval_ticks = 40;
    });
    cluster.wait_for_leaders();
    cluster.run(1000);
    let value = "v".repeat(VALUE_BYTES as usize);
    for field in 0..FIELDS {
        let reply = cluster.call(addr(1, 0), &format!("HSET hash {field} {value}"));
        assert_eq!(reply, Reply::Integer(1));
    }
    cluster
}

fn assert_whole(cluster: &mut Cluster, node: u32) {
    assert_eq!(show(&cluster.call(addr(node, 0), "HLEN hash")), format!(":{FIELDS}"));
    cluster.assert_replicas_agree();
}

/// The driver plans by these sizes, also right after a start.
#[test]
fn a_core_knows_the_collections_of_its_newest_checkpoint() {
    let (mut cluster, at) = (cluster(), addr(1, 0));
    checkpoint(&mut cluster);
    let bytes = cluster.core(at).collection_bytes();
    assert!((FIELDS * VALUE_BYTES..FIELDS * (VALUE_BYTES + 30)).contains(&bytes), "{bytes}");
    assert_eq!(cluster.core(at).checkpointed_collection_bytes(), bytes);
    cluster.kill(1);
    cluster.start(1);
    assert_eq!(cluster.core(at).checkpointed_collection_bytes(), bytes);
    cluster.wait_for_leaders();
    assert_eq!(cluster.call(at, "DEL hash"), Reply::Integer(1));
    checkpoint(&mut cluster);
    assert_eq!(cluster.core(at).checkpointed_collection_bytes(), 0);
}

#[test]
fn the_older_checkpoint_replaces_a_lost_one() {
    let mut cluster = cluster();
    checkpoint(&mut cluster);
    for node in 1..=3 {
        cluster.kill(node);
        cluster.lose_newest_checkpoint(node);
    }
    restart(&mut cluster, 1..=3);
    assert_whole(&mut cluster, 1);
}

/// If the part that has arrived counted as overhead, or as still to come, a node with room for the
/// hash would give up in the middle, again and again.
#[test]
pub(super) fn an_arriving_collection_counts_once() {
    let mut cluster = cluster();
    checkpoint(&mut cluster);
    cluster.add_spare(1);
    place(&mut cluster, 1, &[1, 2, 4]);
    let (new, bytes) = (addr(4, 0), FIELDS * VALUE_BYTES);
    assert!(cluster.run_until(20_000, |it| it.core(new).memory_bytes() > bytes / 2));
    assert_eq!(cluster.core(new).collection_bytes(), 0, "it is not complete");
    cluster.wait_for_moves();
    assert_eq!(cluster.core(new).stats().snapshots_installed, 1);
    assert_eq!(cluster.core(new).memory_bytes(), cluster.core(new).index_bytes());
    restart(&mut cluster, 4..=4);
    assert_whole(&mut cluster, 4);
}

#[test]
fn a_replica_with_another_collection_is_found_and_rebuilt() {
    let (mut cluster, shard) = (cluster(), GroupId::new(0));
    checkpoint(&mut cluster);
    let node = cluster.leader(0).unwrap().node.get() % 3 + 1;
    let bad = addr(node, 0);
    assert!(cluster.core_mut(bad).corrupt(b"hash"));
    assert!(cluster.run_until(2000, |it| it.core(bad).has_diverged(shard)));
    cluster.replace_disk(node);
    let is_rebuilt = |it: &Cluster| it.core(bad).stats().checks > 1 && it.is_settled();
    assert!(cluster.run_until(20_000, is_rebuilt));
    assert!(!cluster.core(bad).has_diverged(shard));
    assert_whole(&mut cluster, node);
}
