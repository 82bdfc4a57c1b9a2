//! Checkpoints, compaction, recovery from them, and snapshots to replicas that are too far
//! behind.

use std::collections::BTreeMap;

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{addr, show};
use coracle_engine::{CoreAddr, Recovery, Reply};
use coracle_raft::{GroupId, LogIndex, NodeId, Record};

pub(super) fn cluster(groups: u32, seed: u64) -> Cluster {
    cluster_of(ClusterOptions { groups, buckets: 8, seed, ..ClusterOptions::default() })
}

fn cluster_of(options: ClusterOptions) -> Cluster {
    let mut cluster = Cluster::with_config(options, |config| config.cache_bytes_max = 1 << 20);
    // Otherwise the controller may need a snapshot too.
    cluster.configuration();
    cluster.run(100);
    cluster.wait_for_leaders();
    cluster
}

/// Writes of every kind, so that snapshots hold shared, computed and expiring values.
pub(super) fn write_some(cluster: &mut Cluster, at: CoreAddr, from: u32, to: u32) {
    let long = "x".repeat(300);
    for i in from..to {
        let k = i % 97;
        let command = match i % 5 {
            0 => format!("SET s{k} {long}{i}"),
            1 => format!("INCR n{k}"),
            2 => format!("APPEND a{k} {i}"),
            3 => format!("SET t{k} v PX {}", 100 + i % 1000),
            _ => format!("DEL s{}", (k * 5) % 97),
        };
        let reply = cluster.call(at, &command);
        assert!(!show(&reply).starts_with('-'), "{command}: {reply:?}");
    }
}

/// Steps until every bucket of every core has been written `times` over.
pub(super) fn full_checkpoint(cluster: &mut Cluster, bytes: usize, times: u64) {
    let count = |cluster: &Cluster| {
        cluster.map().cores().map(|at| cluster.core(at).stats().checkpointed_buckets).min().unwrap()
    };
    let want = count(cluster) + times * u64::from(cluster.map().bucket_count());
    for _ in 0..20_000 {
        if count(cluster) >= want {
            return;
        }
        cluster.checkpoint(bytes);
        cluster.run(1);
    }
    panic!("the checkpoint never ends: {} of {want}", count(cluster));
}

pub(super) fn base(cluster: &Cluster, at: CoreAddr, group: u32) -> LogIndex {
    cluster.core(at).group_status(GroupId::new(group)).unwrap().base
}

/// Logs are cut and disks shrink; everything is still there after a restart of all nodes.
#[test]
fn checkpoints_cut_the_log_and_restarts_recover_from_them() {
    for (seed, bytes) in [(1, 1), (2, 1000), (3, 1 << 20)] {
        let mut cluster = cluster(2, seed);
        write_some(&mut cluster, addr(1, 0), 0, 600);
        let before = cluster.disk(addr(1, 0)).len();
        full_checkpoint(&mut cluster, bytes, 2);
        write_some(&mut cluster, addr(2, 0), 600, 700);
        cluster.assert_replicas_agree();
        for at in cluster.map().cores().collect::<Vec<_>>() {
            assert!(base(&cluster, at, 0) > LogIndex::new(100), "the log of {at} was not cut");
            assert!(cluster.disk(at).len() < before, "the disk of {at} does not shrink");
        }
        let values: Vec<Reply> =
            (0..97).map(|k| cluster.call(addr(3, 0), &format!("GET s{k}"))).collect();
        for node in 1..=3 {
            cluster.kill(node);
        }
        for node in 1..=3 {
            cluster.start(node);
        }
        cluster.wait_for_leaders();
        cluster.assert_replicas_agree();
        for (k, want) in values.iter().enumerate() {
            let got = show(&cluster.call(addr(1, 0), &format!("GET s{k}")));
            assert_eq!(got, show(want), "seed {seed}: s{k}");
        }
    }
}

/// A replica that restarts from a checkpoint in the middle of its life, with the other two going
/// on, holds the same data as they do, whatever was being written when it died.
#[test]
pub(super) fn a_replica_killed_during_a_checkpoint_recovers_the_same_data() {
    for seed in 1..=12 {
        let mut cluster = cluster(2, seed);
        let victim = 1 + (seed % 3) as u32;
        let other = addr(victim % 3 + 1, 0);
        write_some(&mut cluster, other, 0, 200);
        full_checkpoint(&mut cluster, 1 << 20, 1);
        for part in 0..seed {
            cluster.checkpoint(700);
            let from = 200 + part as u32 * 10;
            write_some(&mut cluster, other, from, from + 10);
        }
        cluster.checkpoint(700);
        cluster.run(seed % 4);
        cluster.kill(victim);
        // Leadership may have to move first: commands wait for it.
        cluster.run(1500);
        write_some(&mut cluster, other, 400, 450);
        cluster.start(victim);
        cluster.assert_replicas_agree();
        full_checkpoint(&mut cluster, 1 << 16, 2);
        cluster.assert_replicas_agree();
    }
}

/// A replica whose entries everybody has forgotten gets the buckets instead, and then the rest.
#[test]
pub(super) fn a_replica_too_far_behind_gets_a_snapshot() {
    for seed in 1..=8 {
        let mut cluster = cluster(2, seed);
        let victim = 1 + (seed % 3) as u32;
        let other = addr(victim % 3 + 1, 0);
        write_some(&mut cluster, other, 0, 100);
        cluster.kill(victim);
        cluster.run(1500);
        write_some(&mut cluster, other, 100, 500);
        let live: Vec<_> = (1..=3).filter(|&n| n != victim).map(|n| addr(n, 0)).collect();
        let cut = |cluster: &Cluster| {
            live.iter().all(|&at| (0..2).all(|g| base(cluster, at, g) > LogIndex::new(100)))
        };
        for _ in 0..3000 {
            if cut(&cluster) {
                break;
            }
            cluster.checkpoint(1 << 20);
            cluster.run(1);
        }
        assert!(cut(&cluster), "seed {seed}: the logs were not cut");
        cluster.start(victim);
        for part in 0..20 {
            write_some(&mut cluster, other, 500 + part * 5, 505 + part * 5);
            cluster.run(3);
        }
        cluster.assert_replicas_agree();
        let stats = cluster.core(addr(victim, 0)).stats();
        // The controller has a new entry if the victim was its leader.
        assert!((2..=3).contains(&stats.snapshots_installed), "seed {seed}: one for each group");
        assert!((0..2).all(|g| base(&cluster, addr(victim, 0), g) > LogIndex::new(100)));
        // And what it got is on its own disk.
        cluster.kill(victim);
        cluster.start(victim);
        cluster.assert_replicas_agree();
        full_checkpoint(&mut cluster, 1 << 20, 2);
        cluster.kill(victim);
        cluster.start(victim);
        cluster.assert_replicas_agree();
    }
}

/// While a snapshot was sent, more was written than the log keeps for those that are behind. The
/// follower gets the rest all the same, and not one snapshot after the other.
#[test]
fn a_snapshot_under_load_is_the_last_one() {
    let options = ClusterOptions { groups: 1, buckets: 8, seed: 3, ..ClusterOptions::default() };
    under_load(Cluster::with_config(options.clone(), |config| config.kept_entries_max = 50));
    under_load(Cluster::with_config(options, |config| config.kept_bytes_min = 0));
}

fn under_load(mut cluster: Cluster) {
    cluster.wait_for_leaders();
    let leader = cluster.leader(0).unwrap();
    let victim = leader.node.get() % 3 + 1;
    let value = vec![b'v'; 20_000];
    let mut written = 0;
    let mut load = |cluster: &mut Cluster, steps: u64| {
        for _ in 0..steps {
            for _ in 0..3 {
                written += 1;
                let key = format!("key{}", written % 100);
                cluster.submit(leader, &[b"SET", key.as_bytes(), &value]);
            }
            cluster.checkpoint(1 << 20);
            cluster.run(1);
        }
    };
    load(&mut cluster, 100);
    let controller = cluster.map().controller();
    let last = cluster.core(addr(victim, 0)).group_status(controller).expect("a replica").last;
    cluster.kill(victim);
    load(&mut cluster, 200);
    let bases = (1..=3).filter(|&it| it != victim).map(|it| base(&cluster, addr(it, 0), 1));
    let of_controller = u64::from(bases.max() > Some(last));
    cluster.start(victim);
    load(&mut cluster, 1000);
    let stats = cluster.core(addr(victim, 0)).stats();
    assert_eq!(stats.snapshots_installed, 1 + of_controller, "under load");
    let id = GroupId::new(0);
    let applied = |node| cluster.core(addr(node, 0)).group_status(id).expect("a replica").applied;
    let behind = applied(leader.node.get()).since(applied(victim));
    assert!(behind < 50, "{behind} entries behind");
    cluster.assert_replicas_agree();
}

/// A snapshot that stops in the middle, because its leader or its receiver dies, goes on with the
/// buckets that are missing.
#[test]
pub(super) fn an_interrupted_snapshot_goes_on() {
    for seed in 1..=6 {
        let mut cluster = cluster(1, seed);
        let leader = cluster.leader(0).unwrap();
        let victim = leader.node.get() % 3 + 1;
        let third = victim % 3 + 1;
        write_some(&mut cluster, leader, 0, 50);
        cluster.kill(victim);
        // More than a window's worth of pieces.
        let value = vec![b'v'; 100_000];
        for i in 0..60 {
            let key = format!("big{i}");
            let token = cluster.submit(leader, &[b"SET", key.as_bytes(), &value]);
            assert_eq!(cluster.wait(token), Reply::OK);
        }
        while base(&cluster, leader, 0) < LogIndex::new(60)
            || base(&cluster, addr(third, 0), 0) < LogIndex::new(60)
        {
            cluster.checkpoint(8 << 20);
            cluster.run(1);
        }
        cluster.start(victim);
        let begun = |cluster: &Cluster| {
            let state = |record: &&Record| matches!(record, Record::State { .. });
            cluster.disk(addr(victim, 0)).iter().filter(state).count() > 20
        };
        // Each bucket is taken after other writes.
        for i in 0..5000 {
            if begun(&cluster) {
                break;
            }
            cluster.submit(leader, &[b"INCR", format!("n{}", i % 97).as_bytes()]);
            cluster.run(1);
        }
        assert!(begun(&cluster), "seed {seed}: no pieces arrive");
        let at = addr(victim, 0);
        assert_eq!(cluster.core(at).stats().snapshots_installed, 0, "seed {seed}: too late");
        match seed % 3 {
            0 => {
                cluster.kill(victim);
                cluster.run(10);
                cluster.start(victim);
            }
            1 => {
                cluster.isolate(leader.node.get());
                cluster.run(1500);
                cluster.heal();
            }
            _ => {
                let core = cluster.core_mut(leader);
                assert!(core.transfer_leadership(GroupId::new(0), NodeId::new(third)));
            }
        }
        cluster.run(100);
        cluster.assert_replicas_agree();
        assert_eq!(cluster.core(at).stats().snapshots_installed, 1, "seed {seed}");
        let spared = |node| cluster.core(addr(node, 0)).stats().snapshot_buckets_spared;
        assert!((1..=3).map(spared).sum::<u64>() > 0, "seed {seed}: all buckets were sent again");
        // What came in two parts is on disk as a whole.
        cluster.kill(victim);
        cluster.start(victim);
        cluster.assert_replicas_agree();
    }
}

/// No index refers to the long values of a bucket that is arriving, and checkpoints go on: no
/// segment with one of them is let go. The cluster checks that at every release.
#[test]
pub(super) fn values_of_a_bucket_that_arrives_are_kept() {
    let mut caught = 0;
    for seed in crate::seeds(8, 24) {
        let options = ClusterOptions { groups: 2, buckets: 8, seed, ..ClusterOptions::default() };
        let mut cluster = cluster_of(ClusterOptions { segment_bytes: 384 << 10, ..options });
        let leaders = [0, 1].map(|group| cluster.leader(group).unwrap());
        let victim = (1..=3).find(|&n| leaders.iter().all(|at| at.node.get() != n)).unwrap();
        let at = addr(victim, 0);
        cluster.kill(victim);
        let value = vec![b'v'; 100_000];
        for i in 0..80 {
            let key = format!("big{i}");
            let token = cluster.submit(leaders[0], &[b"SET", key.as_bytes(), &value]);
            assert_eq!(cluster.wait(token), Reply::OK);
        }
        let is_cut = |cluster: &Cluster, group: u32| {
            let live = (1..=3).filter(|&n| n != victim);
            live.map(|n| base(cluster, addr(n, 0), group)).all(|base| base > LogIndex::new(20))
        };
        while !is_cut(&cluster, 0) || !is_cut(&cluster, 1) {
            cluster.checkpoint(8 << 20);
            cluster.run(1);
        }
        cluster.start(victim);
        let arrives = |cluster: &Cluster| cluster.core(at).oldest_arriving().is_some();
        assert!(cluster.run_until(5000, arrives), "seed {seed}: no long value arrives");
        let oldest = cluster.core(at).oldest_arriving();
        // One of the two buckets stops in the middle, and the other group goes on.
        cluster.mute(leaders[(seed % 2) as usize].node.get(), victim);
        for n in 0..200 {
            cluster.checkpoint_on(at, 1 << 20);
            cluster.run(1);
            if n % 2 == 0 {
                let (key, goes_on) = (format!("small{n}"), leaders[1 - (seed % 2) as usize]);
                // Long enough for some segments.
                cluster.submit(goes_on, &[b"SET", key.as_bytes(), &value[..12_000]]);
            }
        }
        caught += u64::from(cluster.core(at).oldest_arriving() == oldest);
        cluster.heal();
        cluster.assert_replicas_agree();
    }
    assert!(caught > 0, "no bucket was ever in the middle for long");
}

/// Records that do not add up are no log to go on from.
#[test]
pub(super) fn records_that_do_not_add_up_are_noticed() {
    (1..=4).for_each(|seed| add_up_or_not(seed, 3));
    add_up_or_not(1, 1);
}

fn add_up_or_not(seed: u64, nodes: u32) {
    let options =
        ClusterOptions { nodes, groups: 1, buckets: 8, seed, ..ClusterOptions::default() };
    // What the checkpoints refer to is in some segments.
    let mut cluster = cluster_of(ClusterOptions { segment_bytes: 64 << 10, ..options });
    for part in 0..5 {
        write_some(&mut cluster, addr(1, 0), part * 30, part * 30 + 30);
        full_checkpoint(&mut cluster, 1 << 20, 1);
    }
    // Some entries are in no checkpoint.
    write_some(&mut cluster, addr(1, 0), 150, 155);
    cluster.run(20);
    let at = addr(1, 0);
    let records = cluster.disk(at);
    let recover_to = |segment: u64, files: usize, keep: &dyn Fn(&Record) -> bool| {
        let mut recovery = Recovery::new(cluster.map().clone(), at);
        let files: Vec<_> = cluster.files(at).into_iter().take(files).collect();
        for (number, sections) in files.into_iter().rev() {
            sections.iter().for_each(|section| recovery.section(number, section, &|| ()));
        }
        let location = coracle_raft::LogLocation::new(segment, 0);
        records.iter().filter(|record| keep(record)).for_each(|record| {
            recovery.record(location, record.clone());
        });
        recovery.damaged().into_values().next()
    };
    let recover = |files, keep: &dyn Fn(&Record) -> bool| recover_to(99, files, keep);
    assert_eq!(recover(2, &|_| true), None);
    assert_eq!(recover(1, &|_| true), None, "the log reaches back to the older checkpoint");
    let why = recover(0, &|_| true).unwrap();
    assert!(why.contains("has no snapshot"), "{why}");
    let why = recover(2, &|record| !matches!(record, Record::Purge { .. })).unwrap();
    assert!(why.contains("entries between"), "{why}");
    let why = recover(2, &|_| false).unwrap();
    assert!(why.contains("files of the log are missing"), "without any log: {why}");
    // An interrupted snapshot leaves buckets that are ahead of the log; nobody sends one to a lone
    // replica, which would take new entries for some that the buckets hold.
    let why = recover(2, &|record| !matches!(record, Record::Entry { .. }));
    let want = (nodes == 1).then_some("files of the log are missing, or its end");
    assert_eq!(why.as_ref().and_then(|why| why.rsplit(": ").next()), want, "{why:?}");
    let why = recover_to(1, 2, &|_| true).unwrap();
    assert!(why.contains("the log ends in segment 1"), "{why}");
}

/// A leader that starts from buckets of different ages serves a follower that needs a snapshot,
/// although the two of them are the only quorum: what the newest bucket holds is committed.
/// (Simulator: mix 20 215, when the third replica was damaged.)
#[test]
fn a_restarted_leader_and_a_replica_far_behind_are_a_quorum() {
    for seed in 1..=6 {
        let mut cluster = cluster(1, seed);
        let (leader, behind, dead) = (addr(1, 0), addr(2, 0), addr(3, 0));
        write_some(&mut cluster, leader, 0, 50);
        cluster.kill(behind.node.get());
        cluster.run(1500);
        write_some(&mut cluster, leader, 50, 300);
        for part in 0..2000 {
            if base(&cluster, leader, 0) > LogIndex::new(200) {
                break;
            }
            cluster.checkpoint(2000);
            write_some(&mut cluster, leader, 300 + part, 301 + part);
        }
        cluster.run(20);
        cluster.kill(leader.node.get());
        cluster.kill(dead.node.get());
        cluster.start(leader.node.get());
        let oldest = base(&cluster, leader, 0);
        assert!(oldest > LogIndex::new(200), "the log was not cut");
        assert!(
            cluster.core(leader).is_ahead(GroupId::new(0)),
            "seed {seed}: all buckets are of one age"
        );
        cluster.start(behind.node.get());
        cluster.wait_for_leaders();
        let serves = cluster.run_until(5000, |cluster| {
            let status = cluster.core(leader).group_status(GroupId::new(0));
            status.is_some_and(|status| status.commit == status.last)
        });
        let status = cluster.core(leader).group_status(GroupId::new(0));
        assert!(serves, "seed {seed}: {status:?}");
        write_some(&mut cluster, behind, 0, 20);
        assert_eq!(cluster.core(behind).stats().snapshots_installed, 1, "seed {seed}");
        cluster.start(dead.node.get());
        cluster.assert_replicas_agree();
    }
}

/// `victim` is away until `leader`, and nobody else, has forgotten 6 MB of what it missed.
fn fall_behind(cluster: &mut Cluster, leader: CoreAddr, victim: CoreAddr) {
    cluster.kill(victim.node.get());
    let value = vec![b'v'; 100_000];
    for i in 0..60 {
        let token = cluster.submit(leader, &[b"SET", format!("big{i}").as_bytes(), &value]);
        assert_eq!(cluster.wait(token), Reply::OK);
    }
    while base(cluster, leader, 0) < LogIndex::new(50) {
        cluster.checkpoint_on(leader, 8 << 20);
        cluster.run(1);
    }
    cluster.start(victim.node.get());
}

/// A leader that begins a snapshot again goes on with the buckets that are missing, at once.
#[test]
fn a_snapshot_that_begins_again_goes_on_at_once() {
    for seed in 1..=4 {
        let mut cluster = cluster(1, seed);
        let leader = cluster.leader(0).unwrap();
        let victim = addr(leader.node.get() % 3 + 1, 0);
        fall_behind(&mut cluster, leader, victim);
        let begun =
            cluster.run_until(5000, |cluster| cluster.core(victim).is_ahead(GroupId::new(0)));
        assert!(begun && cluster.core(victim).stats().snapshots_installed == 0);
        cluster.call(leader, "SET other value");
        cluster.core_mut(leader).fail_snapshot(GroupId::new(0), victim.node);
        let installed = |cluster: &Cluster| cluster.core(victim).stats().snapshots_installed == 1;
        assert!(cluster.run_until(2000, installed), "seed {seed}: it waits for something");
        assert!(cluster.core(leader).stats().snapshot_buckets_spared > 0, "seed {seed}");
        cluster.assert_replicas_agree();
    }
}

/// A follower gets a part of a bucket from a leader that has forgotten its entries, and then the
/// entries from another one that has not: nothing of that part keeps the log from being released.
#[test]
fn a_part_of_a_bucket_does_not_keep_the_log() {
    let mut cluster = cluster(1, 1);
    let leader = cluster.leader(0).unwrap();
    let victim = addr(leader.node.get() % 3 + 1, 0);
    let third = NodeId::new(victim.node.get() % 3 + 1);
    fall_behind(&mut cluster, leader, victim);
    let arrives = |cluster: &Cluster| cluster.core(victim).is_bucket_arriving(GroupId::new(0));
    assert!(cluster.run_until(5000, arrives), "no snapshot comes");
    cluster.run(1);
    assert!(arrives(&cluster));
    assert!(cluster.core_mut(leader).transfer_leadership(GroupId::new(0), third));
    cluster.run(500);
    cluster.assert_replicas_agree();
    assert_eq!(cluster.core(victim).stats().snapshots_installed, 0, "it got the entries");
    let released = |cluster: &Cluster| cluster.core(victim).state_released(GroupId::new(0));
    full_checkpoint(&mut cluster, 1 << 20, 3);
    let before = released(&cluster);
    write_some(&mut cluster, leader, 0, 50);
    full_checkpoint(&mut cluster, 1 << 20, 2);
    assert!(released(&cluster) > before, "{before:?} is needed for ever");
}

/// Found by the simulator (`mix 20 895247674863`): a bucket that waited for a value was written
/// down with what the log clock showed with the entry it waited with, not before it.
#[test]
fn a_bucket_that_waits_is_written_down_with_its_time() {
    let options = ClusterOptions { nodes: 1, groups: 1, buckets: 1, ..ClusterOptions::default() };
    let slow = ClusterOptions { disk_steps: 15..=30, ..options };
    let mut cluster = Cluster::with_config(slow, |config| {
        (config.value_cache_bytes_max, config.computed_bytes_max) = (0, 0);
        config.cache_bytes_max = 1 << 10;
    });
    let (at, part) = (addr(1, 0), "x".repeat(90));
    let (mut clocks, mut compared) = (BTreeMap::new(), 0);
    for round in 0..60 {
        cluster.wait_for_leaders();
        for n in 0..4 {
            let key = format!("k{}", (round + n) % 4);
            let token = cluster.submit(at, &[b"APPEND", key.as_bytes(), part.as_bytes()]);
            // It ends anywhere, also while the last command waits.
            for _ in 0..if n == 3 { 2 * round } else { 1000 } {
                cluster.checkpoint(1 << 20);
                cluster.run(1);
                let status = cluster.core(at).group_status(GroupId::new(0)).unwrap();
                clocks.insert(status.applied, status.log_clock);
                if cluster.answer(token).is_some() {
                    break;
                }
            }
        }
        cluster.kill(1);
        cluster.start(1);
        let status = cluster.core(at).group_status(GroupId::new(0)).unwrap();
        if let Some(&clock) = clocks.get(&status.applied) {
            assert_eq!(status.log_clock, clock, "round {round}, after {}", status.applied);
            compared += 1;
        }
    }
    assert!(compared > 20, "{compared} of 60");
}
