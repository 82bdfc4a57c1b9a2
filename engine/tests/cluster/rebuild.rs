//! A part of the log is lost, nobody knows which: the groups concerned are rebuilt from other
//! replicas, and the disk forgets what it had of them only once they are sure to come back.

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{addr, show};
use coracle_raft::{GroupId, HardState, Record};

use crate::checkpoint::{cluster, full_checkpoint, write_some};

const VICTIM: u32 = 3;
const GROUP: GroupId = GroupId::new(0);

/// Two groups with checkpoints on all nodes, and later writes. Records of the first are lost on a
/// node that is down.
fn damaged(seed: u64) -> Cluster {
    let mut cluster = cluster(2, seed);
    write_some(&mut cluster, addr(1, 0), 0, 60);
    full_checkpoint(&mut cluster, 1 << 20, 2);
    write_some(&mut cluster, addr(1, 0), 60, 90);
    cluster.run(50);
    cluster.kill(VICTIM);
    cluster.damage_group(addr(VICTIM, 0), GROUP);
    cluster
}

fn remembers(cluster: &Cluster, group: GroupId) -> bool {
    let core = cluster.core(addr(VICTIM, 0));
    core.rafts().any(|(id, raft)| id == group && raft.remembers())
}

fn has_reset(cluster: &Cluster, node: u32) -> bool {
    let reset = |record: &Record| matches!(record, Record::Reset { .. });
    cluster.disk(addr(node, 0)).iter().any(reset)
}

/// How many entries of the group are on a node's disk, and its checkpoint files.
fn left(cluster: &Cluster, node: u32) -> (usize, Vec<u64>) {
    let entry = |record: &&Record| matches!(record, Record::Entry { group: GROUP, .. });
    let entries = cluster.disk(addr(node, 0)).iter().filter(entry).count();
    (entries, cluster.files(addr(node, 0)).into_iter().map(|(number, _)| number).collect())
}

/// It gets everything while the others serve, and votes again; other groups notice nothing.
#[test]
fn a_damaged_group_is_rebuilt() {
    for seed in 1..=8 {
        let mut cluster = damaged(seed);
        cluster.start(VICTIM);
        assert!(!remembers(&cluster, GROUP));
        assert!(remembers(&cluster, GroupId::new(1)), "seed {seed}: it is whole");
        assert!(cluster.run_until(5000, |cluster| remembers(cluster, GROUP)), "seed {seed}");
        assert!(has_reset(&cluster, VICTIM));
        cluster.assert_replicas_agree();
        // Also after a start, and as one of two.
        cluster.kill(VICTIM);
        cluster.start(VICTIM);
        assert!(remembers(&cluster, GROUP), "seed {seed}");
        cluster.kill(1);
        cluster.wait_for_leaders();
        for n in (1..90).step_by(5) {
            let got = show(&cluster.call(addr(VICTIM, 0), &format!("GET n{n}")));
            assert_eq!(got, "$1", "seed {seed}: n{n}");
        }
    }
}

/// It dies again and again on its way, with and without new checkpoints: that changes nothing.
#[test]
fn crashes_on_the_way_do_not_matter() {
    for seed in crate::seeds(14, 40) {
        let mut cluster = damaged(seed);
        let mut lives = 0_u32;
        loop {
            cluster.start(VICTIM);
            if remembers(&cluster, GROUP) {
                break;
            }
            lives += 1;
            for _ in 0..u64::from(lives) * (1 + seed % 7) {
                cluster.run(1 + seed % 3);
                if seed % 2 == 0 {
                    cluster.checkpoint_on(addr(VICTIM, 0), 1 << 20);
                }
            }
            write_some(&mut cluster, addr(1, 0), 90 + lives, 91 + lives);
            cluster.kill(VICTIM);
        }
        assert!(lives > 2, "seed {seed}: it had no time to die");
        cluster.assert_replicas_agree();
    }
}

/// Without all others nothing is known to come back: then what is left stays on the disk, and the
/// replica takes part in nothing.
#[test]
fn what_is_left_stays_until_the_others_have_answered() {
    let mut cluster = damaged(1);
    cluster.kill(1);
    let before = left(&cluster, VICTIM);
    assert!(before.0 > 0 && before.1.len() == 2, "{before:?}");
    for _ in 0..3 {
        cluster.start(VICTIM);
        for _ in 0..300 {
            cluster.run(10);
            cluster.checkpoint_on(addr(VICTIM, 0), 1 << 20);
        }
        assert!(!remembers(&cluster, GROUP) && !has_reset(&cluster, VICTIM));
        let status = cluster.core(addr(2, 0)).group_status(GROUP).expect("it is there");
        assert_ne!(status.leader, Some(addr(2, 0).node), "one of three leads");
        cluster.kill(VICTIM);
    }
    assert_eq!(left(&cluster, VICTIM), before);
    let marks = |record: &Record| {
        matches!(record, Record::HardState { hard_state: HardState::FORGOTTEN, .. })
    };
    assert!(cluster.disk(addr(VICTIM, 0)).iter().any(marks));
    cluster.start(VICTIM);
    cluster.start(1);
    assert!(cluster.run_until(5000, |cluster| remembers(cluster, GROUP)));
    cluster.assert_replicas_agree();
}

/// While one is being rebuilt, the one that it gets everything from is damaged too: then that
/// one may be all that is left of some writes, and keeps what it has.
#[test]
fn two_damaged_replicas_do_not_rely_on_each_other() {
    let mut caught = 0;
    for seed in 1..=10 {
        let mut cluster = damaged(seed);
        cluster.start(VICTIM);
        if !cluster.run_until(5000, |cluster| has_reset(cluster, VICTIM)) {
            panic!("seed {seed}: nobody tells it anything");
        }
        if remembers(&cluster, GROUP) {
            continue;
        }
        caught += 1;
        cluster.kill(2);
        cluster.damage_group(addr(2, 0), GROUP);
        let before = left(&cluster, 2);
        // The third one has answered, but leads nobody.
        cluster.cut(1, VICTIM);
        cluster.start(2);
        cluster.run(3000);
        assert!(!has_reset(&cluster, 2), "seed {seed}");
        assert_eq!(left(&cluster, 2), before, "seed {seed}");
        // It can go on once the first one remembers.
        cluster.heal();
        let all = |cluster: &Cluster| {
            let mut rafts = [2, VICTIM].map(|node| cluster.core(addr(node, 0)).rafts());
            rafts.iter_mut().all(|rafts| rafts.all(|(_, raft)| raft.remembers()))
        };
        if cluster.core(addr(1, 0)).group_status(GROUP).expect("there").leader.is_some() {
            assert!(cluster.run_until(20_000, all), "seed {seed}");
            cluster.assert_replicas_agree();
        }
    }
    assert!(caught > 3, "it was whole too soon");
}
