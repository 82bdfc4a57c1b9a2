//! Values that a replica has lost, for a while or for good, and who must not wait for ever.

use std::collections::BTreeMap;

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{BLOCKED_BYTES_MAX, MISSING_MAX, addr};
use coracle_engine::{CoreConfig, SlotId};
use coracle_raft::GroupId;

use crate::cross_shard::{call, cluster_of};
use crate::repair::{followers, read_at, set};
use crate::values::long;

/// One group that keeps no long value in memory.
fn cluster(buckets: u16, configure: fn(&mut CoreConfig)) -> Cluster {
    let options = ClusterOptions {
        groups: 1,
        buckets,
        segment_bytes: 128 << 10,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::with_config(options, configure);
    cluster.wait_for_leaders();
    cluster
}

fn without_cache(config: &mut CoreConfig) {
    (config.value_cache_bytes_max, config.check_interval_ticks) = (0, 0);
}

/// Two replicas wait in the same bucket, each for a value that the other one has passed by or never
/// had, and the third is away.
#[test]
fn buckets_that_wait_for_each_other_go_on() {
    let mut cluster = cluster(1, without_cache);
    let leader = cluster.leader(0).unwrap();
    let [behind, away] = followers(leader);
    set(&mut cluster, "a", &long(1));
    cluster.assert_replicas_agree();
    cluster.damage_values(behind, long(1).as_bytes());
    cluster.isolate(behind.node.get());
    cluster.call(leader, "APPEND a x");
    cluster.call(leader, "DEL a");
    cluster.call(leader, &format!("SET b {}", long(2)));
    cluster.run(30);
    cluster.damage_values(leader, long(2).as_bytes());
    cluster.kill(away.node.get());
    cluster.submit(leader, &[b"APPEND", b"b", b"y"]);
    cluster.heal();
    cluster.assert_replicas_agree();
    for at in [leader, behind] {
        assert_eq!(read_at(&mut cluster, at, "b"), format!("${}y", long(2)), "{at}");
    }
}

/// The replica gets the result, whether the value was dense or sparse.
#[test]
fn a_hyperloglog_is_added_to_without_its_bytes() {
    let header = |encoding: u8| [&b"HYLL"[..], &[encoding], &[0; 10], &[0x80]].concat();
    for value in [[header(0), vec![0; 12_288]].concat(), [header(1), vec![63; 256]].concat()] {
        let mut cluster = cluster_of(3, 1);
        let leader = cluster.leader(cluster.map().group_of_slot(SlotId::of_key(b"h")).get());
        let [behind, other] = followers(leader.unwrap());
        let set = cluster.submit(other, &[b"SET", b"h", &value]);
        cluster.wait(set);
        cluster.assert_replicas_agree();
        cluster.damage_values(behind, &value);
        cluster.isolate(behind.node.get());
        for (line, reply) in [("PFADD h a b", ":1"), ("PFADD h a", ":0"), ("PFADD h c", ":1")] {
            assert_eq!(call(&mut cluster, other.node.get(), line), reply);
        }
        cluster.heal();
        cluster.assert_replicas_agree();
        assert_eq!(cluster.core(behind).stats().values_repaired, 1);
        assert_eq!(read_at(&mut cluster, behind, "h"), read_at(&mut cluster, other, "h"));
    }
}

/// A replica that is behind lacks values in more buckets than may go on without one, and the
/// entries from which on others know them are behind more commands than may wait.
#[test]
fn lost_values_in_many_buckets_do_not_stop_a_group() {
    let mut cluster = cluster(2 * MISSING_MAX as u16, without_cache);
    let leader = cluster.leader(0).unwrap();
    let behind = followers(leader)[0];
    let mut keys = BTreeMap::new();
    for key in (0..).map(|n| format!("{{{n}}}")) {
        keys.entry(cluster.map().bucket_of(SlotId::of_key(key.as_bytes()))).or_insert(key);
        if keys.len() == 2 * MISSING_MAX {
            break;
        }
    }
    for (n, key) in (0..).zip(keys.values()) {
        set(&mut cluster, key, &long(n));
    }
    cluster.assert_replicas_agree();
    for n in 0..keys.len() {
        cluster.damage_values(behind, long(n as u32).as_bytes());
    }
    cluster.isolate(behind.node.get());
    let filler = "f".repeat(BLOCKED_BYTES_MAX / MISSING_MAX / 4);
    for part in ["x", "1", "2", "3", "4", "5", "y"] {
        for key in keys.values() {
            match part {
                "x" | "y" => cluster.call(leader, &format!("APPEND {key} {part}")),
                _ => cluster.call(leader, &format!("SET {key}{part} {filler}")),
            };
        }
    }
    cluster.heal();
    cluster.assert_replicas_agree();
    for (n, key) in (0..).zip(keys.values()) {
        assert_eq!(read_at(&mut cluster, behind, key), format!("${}xy", long(n)));
    }
}

/// A key is written again while its damaged value is asked for or tried on the own disk once more,
/// whichever it is: nothing goes on waiting for the old value, or its segment would be kept.
#[test]
fn a_repair_ends_when_its_key_is_overwritten() {
    let options =
        ClusterOptions { groups: 1, buckets: 1, disk_steps: 30..=30, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, |config| {
        without_cache(config);
        // Finds the damage.
        config.scrub_interval_ticks = 10;
    });
    cluster.wait_for_leaders();
    let at = followers(cluster.leader(0).unwrap())[0];
    for round in 0..24 {
        set(&mut cluster, "k", &long(round));
        cluster.assert_replicas_agree();
        cluster.isolate(at.node.get());
        cluster.damage_values(at, long(round).as_bytes());
        let leader = followers(at).into_iter().find(|&at| cluster.leader(0) == Some(at));
        cluster.call(leader.unwrap(), &format!("SET k {}", long(100 + round)));
        cluster.run(300 + u64::from(round) * 10);
        assert_eq!(cluster.core(at).stats().repairs_open, 1, "round {round}");
        cluster.heal();
        cluster.assert_replicas_agree();
        cluster.run(500);
        assert_eq!(cluster.core(at).stats().repairs_open, 0, "round {round}");
    }
}

/// A value was unknown for a while, and has its old version still: who reads the bucket as it was
/// before begins again, or would come by the value twice.
#[test]
fn a_lost_value_that_comes_back_as_it_was_ends_views() {
    let mut cluster = cluster(1, without_cache);
    let at = followers(cluster.leader(0).unwrap())[0];
    set(&mut cluster, "k", &long(1));
    cluster.assert_replicas_agree();
    let group = GroupId::new(0);
    let view = cluster.core_mut(at).begin_view(group);
    cluster.core_mut(at).go_on_without(group, b"k");
    cluster.run(10);
    assert_eq!(cluster.core(at).values_missing(group), 0, "what was told of it did not come true");
    assert!(cluster.core_mut(at).is_view_lost(group, &view));
    assert_eq!(read_at(&mut cluster, at, "k"), format!("${}", long(1)));
}

/// A value that no replica can give does not keep the log from being used again. It comes back with
/// a replica that was away.
#[test]
fn a_value_that_nobody_can_give_keeps_no_segment() {
    let mut cluster = cluster(4, without_cache);
    set(&mut cluster, "k", &long(1));
    cluster.assert_replicas_agree();
    let here = [addr(1, 0), addr(2, 0)];
    here.iter().for_each(|&at| cluster.damage_values(at, long(1).as_bytes()));
    cluster.kill(3);
    let oldest = |cluster: &Cluster| here.map(|at| cluster.core(at).oldest_value());
    let first = oldest(&cluster);
    let write = |cluster: &mut Cluster| {
        for n in 0..400 {
            set(cluster, &format!("g{}", n % 20), &long(100 + n));
            cluster.checkpoint(1 << 20);
        }
    };
    write(&mut cluster);
    assert_eq!(oldest(&cluster), first, "a disk or a replica may come back");
    cluster.run(15_000);
    write(&mut cluster);
    let now = oldest(&cluster);
    assert!(now[0] > first[0] && now[1] > first[1], "{first:?}, then {now:?}");
    cluster.start(3);
    cluster.assert_replicas_agree();
    for node in 1..=3 {
        assert_eq!(read_at(&mut cluster, addr(node, 0), "k"), format!("${}", long(1)), "{node}");
    }
}
