//! Nothing is used before all nodes know it, and no replica passes over what it does not know.

use coracle_control::{Change, Configuration, Policy};
use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::KEY_OF_LEVEL_8;
use coracle_engine::testing::{addr, show};
use coracle_engine::{FeatureLevel, Reply};
use coracle_raft::{GroupId, Record};

use crate::cross_shard::{B, multi, run};
use crate::moves::{checkpoint, cluster_of, options, restart};

#[test]
fn a_new_cluster_begins_with_the_level_of_its_nodes() {
    let (oldest, newest) = (FeatureLevel::OLDEST, FeatureLevel::NEWEST);
    for (own, level) in [(oldest, oldest), (newest, newest), (FeatureLevel::new(99), newest)] {
        let options = ClusterOptions { level: own, ..options() };
        let mut cluster = cluster_of(options, 0);
        cluster.run(1000);
        assert_eq!((cluster.configuration().number, cluster.map().level()), (1, level));
    }
}

#[test]
fn the_level_rises_when_every_node_runs_it_and_never_falls() {
    let mut cluster = cluster_of(ClusterOptions { level: FeatureLevel::OLDEST, ..options() }, 1);
    (1..=3).for_each(|node| cluster.set_level(node, FeatureLevel::NEWEST));
    cluster.run(1000);
    assert_eq!(cluster.map().level(), FeatureLevel::OLDEST, "a spare counts too");

    cluster.set_level(3, FeatureLevel::OLDEST);
    cluster.set_level(4, FeatureLevel::NEWEST);
    cluster.run(200);
    cluster.kill(4);
    cluster.run(200);
    cluster.set_level(3, FeatureLevel::NEWEST);
    cluster.run(1000);
    assert_eq!(cluster.map().level(), FeatureLevel::OLDEST, "one that is down may come back older");

    cluster.start(4);
    assert!(cluster.run_until(2000, |it| it.map().level() == FeatureLevel::NEWEST));
    cluster.run(100);
    let change = Change::Policy(Policy::Auto { timeout_seconds: 60 });
    let next = cluster.configuration().changed(&change).unwrap();
    let erased = Configuration { level: FeatureLevel::default(), ..next.clone() };
    assert!(show(&cluster.store(1, erased)).contains("older than the cluster"));
    assert_eq!(cluster.store(1, next), Reply::OK);
}

#[test]
fn a_replica_stops_before_an_entry_that_it_does_not_know() {
    let shard = GroupId::new(0);
    let mut cluster = cluster_of(options(), 0);
    let in_shard = |cluster: &Cluster, group| {
        let is_in = |key: &String| {
            cluster.map().group_of_slot(coracle_engine::SlotId::of_key(key.as_bytes())).get()
                == group
        };
        (0..).map(|number| format!("key{number}")).find(is_in).unwrap()
    };
    let (stopped, other) = (in_shard(&cluster, 0), in_shard(&cluster, 1));
    let leader = cluster.leader(0).unwrap();
    let index = cluster.core_mut(leader).propose_bytes(shard, &[200; 24]).unwrap();
    for _ in 0..2 {
        cluster.run(1000);
        for node in 1..=3 {
            let core = cluster.core(addr(node, 0));
            assert_eq!(core.unknown_entries().collect::<Vec<_>>(), [(shard, index)]);
            assert_eq!(core.report().stopped, [0]);
            assert_eq!(core.group_status(shard).unwrap().applied, index.prev());
        }
        for command in [format!("GET {stopped}"), format!("INCR {stopped}")] {
            let reply = show(&cluster.call(addr(1, 0), &command));
            assert!(reply.starts_with("-CLUSTERDOWN") || reply.starts_with("-TRYAGAIN"), "{reply}");
        }
        assert_eq!(cluster.call(addr(1, 0), &format!("SET {other} v")), Reply::OK);
        // The entry must outlast checkpoints, for the version that knows it.
        checkpoint(&mut cluster);
        restart(&mut cluster, 1..=3);
    }
}

/// Its directory would still be open to versions that skip what they do not know.
#[test]
fn a_follower_stores_nothing_of_a_level_before_it_has_saved_it() {
    for way in ["command", "edit", "snapshot"] {
        let by_snapshot = way == "snapshot";
        let options = ClusterOptions { groups: 1, level: FeatureLevel::OLDEST, ..options() };
        let mut cluster = Cluster::with_config(options, |config| config.kept_entries_max = 0);
        cluster.wait_for_leaders();
        cluster.run(1000);
        let (first, late) = (addr(1, 0), addr(3, 0));
        cluster.block_configurations(3, true);
        (1..=3).for_each(|node| cluster.set_level(node, FeatureLevel::NEWEST));
        let level = |cluster: &Cluster, at| cluster.core(at).config().map.level();
        assert!(cluster.run_until(2000, |it| level(it, first) == FeatureLevel::NEWEST));
        cluster.run(100);
        if by_snapshot {
            cluster.kill(3);
            cluster.wait_for_leaders();
        }
        // A coordinator logs what it has done as edits, without the command.
        let mut lines = vec![format!("HSET {KEY_OF_LEVEL_8} field value")];
        lines.extend((way == "edit").then(|| format!("INCR {B}")));
        let write = multi(&cluster, &[], &lines);
        assert!(run(&mut cluster, 1, write).starts_with("[:1"), "{way}");
        if by_snapshot {
            checkpoint(&mut cluster);
            cluster.start(3);
        }
        let has_hash = |cluster: &Cluster| {
            let stored = cluster.disk(late).into_iter().filter_map(|record| match record {
                Record::Entry { entry, .. } if !by_snapshot => Some(entry.payload),
                Record::State { payload, .. } => Some(payload),
                _ => None,
            });
            stored.into_iter().any(|payload| payload.bytes().windows(5).any(|it| it == b"field"))
        };
        cluster.run(2000);
        assert!(level(&cluster, late) < FeatureLevel::NEWEST && !has_hash(&cluster), "{way}");

        cluster.block_configurations(3, false);
        cluster.run(3000);
        assert_eq!(level(&cluster, late), FeatureLevel::NEWEST);
        assert_eq!(cluster.core(late).stats().snapshots_installed > 0, by_snapshot);
        assert!(has_hash(&cluster), "{way}");
        cluster.assert_replicas_agree();
    }
}
