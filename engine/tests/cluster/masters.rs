//! The masters that Sentinels name, and which nodes are fit (`docs/internals/sentinel.md`).

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::{CoreAddr, Database, FailoverInput, FailoverView, Readiness};
use coracle_raft::NodeId;

const TICK: u64 = 10;
/// Long enough to replace a master that runs.
const SHORT: u64 = 8 * TICK;
/// Longer than all timeouts in a row.
const LONG: u64 = 300 * TICK;
/// A cluster whose nodes have Sentinels. Node 1 leads database 100.
struct Sentinels {
    cluster: Cluster,
    input: FailoverInput,
}

impl Sentinels {
    fn new(nodes: u32) -> Self {
        Self::with(ClusterOptions { nodes, groups: 16, ..options() }, 1)
    }

    fn with(options: ClusterOptions, names: usize) -> Self {
        let (nodes, mut input) = (options.nodes, FailoverInput::default());
        (input.readiness, input.master_count) = (Readiness::Ready, names);
        let mut it = Self { cluster: Cluster::new(options), input };
        (1..=nodes).for_each(|node| it.tell(node, |_| {}));
        it.cluster.run(LONG);
        it
    }

    fn at(&self, node: u32) -> CoreAddr {
        self.cluster.map().replica_at(self.cluster.map().controller(), NodeId::new(node))
    }

    fn tell(&mut self, node: u32, change: impl Fn(&mut FailoverInput)) {
        let (at, mut input) = (self.at(node), self.input.clone());
        change(&mut input);
        self.cluster.core_mut(at).set_failover(input);
    }

    fn view(&self, node: u32) -> &FailoverView {
        self.cluster.core(self.at(node)).failover_view()
    }

    fn start(&mut self, node: u32) {
        self.cluster.start(node);
        self.tell(node, |_| {});
    }

    fn replace_master(&mut self, node: u32, epoch: u64) {
        let at = self.at(node);
        self.cluster.core_mut(at).replace_master(0, epoch);
    }

    /// Drops all messages between two groups of nodes.
    fn split(&mut self, one: &[u32], other: &[u32]) {
        for (&a, &b) in one.iter().flat_map(|a| other.iter().map(move |b| (a, b))) {
            self.cluster.mute(a, b);
            self.cluster.mute(b, a);
        }
    }

    fn answer(&self, node: u32) -> Option<(u64, u32)> {
        let master = self.view(node).masters.first().filter(|it| it.is_confirmed)?;
        Some((master.epoch, master.node.get()))
    }

    /// All masters that these nodes name for so many steps, by epoch. They must agree in the end.
    fn named(&mut self, nodes: &[u32], steps: u64) -> Vec<u32> {
        let mut all = std::collections::BTreeSet::new();
        for _ in 0..steps {
            all.extend(nodes.iter().filter_map(|&node| self.answer(node)));
            self.cluster.step();
        }
        for &node in nodes {
            assert_eq!(self.answer(node), all.last().copied(), "node {node} disagrees");
        }
        all.into_iter().map(|(_, node)| node).collect()
    }

    fn partitioned(&self) -> Vec<u32> {
        let nodes = self.cluster.map().nodes().iter().map(|it| it.id.get());
        nodes.filter(|&node| self.cluster.is_up(node) && self.view(node).is_partitioned).collect()
    }
}

fn options() -> ClusterOptions {
    ClusterOptions { cores: 2, ..Default::default() }
}

#[test]
pub(super) fn a_killed_master_has_one_successor_before_the_elections_end() {
    for seed in crate::seeds(3, 100) {
        let mut it = Sentinels::with(ClusterOptions { seed, ..options() }, 1);
        it.cluster.kill(1);
        let named = it.named(&[2, 3], 2 * TICK);
        assert!(matches!(named[..], [2 | 3]), "not one successor: {named:?}");
        assert_eq!(it.named(&[2, 3], LONG), named);
        assert_eq!(it.cluster.leader(0).unwrap().node.get(), named[0], "seed {seed}");
    }
}

#[test]
pub(super) fn a_master_that_comes_back_names_only_its_successor() {
    let mut it = Sentinels::new(3);
    it.cluster.kill(1);
    let second = it.named(&[2, 3], LONG)[0];
    it.split(&[1], &[2, 3]);
    it.start(1);
    assert_eq!(it.named(&[1], 5 * TICK), [0; 0], "an old master is named");
    it.cluster.heal();
    assert_eq!(it.named(&[1, 2, 3], LONG), [second], "an old master is named");

    it.cluster.pause(second, true);
    assert_eq!(it.named(&[1, 5 - second], LONG), [second, 1]);
    it.cluster.pause(second, false);
    it.cluster.run(TICK);
    assert_eq!(it.named(&[1, 2, 3], LONG), [1], "an old master is named");
}

/// Seed 870102676 of the profile `failover`: it replaced its successor on its first reports.
#[test]
fn a_master_that_was_cut_off_only_just_long_enough_waits_for_newer_reports() {
    let mut it = Sentinels::new(3);
    it.split(&[1], &[2, 3]);
    let successor = it.named(&[2, 3], 85 * TICK)[1];
    assert_eq!(it.partitioned(), [0; 0]);
    it.cluster.heal();
    assert_eq!(it.named(&[1], 18 * TICK), [0; 0]);
    assert_eq!(it.named(&[1, 2, 3], LONG), [successor]);
}

#[test]
fn the_failure_of_another_node_changes_no_master() {
    let mut it = Sentinels::new(3);
    // Node 1 appoints, so it can do most harm.
    it.replace_master(1, 1);
    let master = it.named(&[1, 2, 3], SHORT).pop().unwrap();
    let faults: [fn(&mut Sentinels); 4] = [
        |it| it.cluster.kill(1),
        |it| it.cluster.pause(1, true),
        |it| it.cluster.isolate(1),
        |it| it.split(&[1], &[2, 3]),
    ];
    for (fault, steps) in faults.iter().flat_map(|it| [(it, 2 * TICK), (it, 85 * TICK), (it, LONG)])
    {
        fault(&mut it);
        assert_eq!(it.named(&[2, 3], steps), [master]);
        it.cluster.heal();
        if it.cluster.is_up(1) {
            it.cluster.pause(1, false);
        } else {
            it.start(1);
        }
        assert_eq!(it.named(&[1, 2, 3], LONG), [master]);
    }
}

#[test]
pub(super) fn a_link_that_keeps_breaking_moves_the_master_once() {
    let faults: [fn(&mut Sentinels); 4] = [
        |it| it.cluster.cut(1, 2),
        |it| it.split(&[1], &[2]),
        |it| it.cluster.mute(1, 2),
        |it| it.cluster.mute(2, 1),
    ];
    for fault in faults {
        let mut it = Sentinels::new(3);
        for want in [&[1, 3][..], &[3]] {
            fault(&mut it);
            assert_eq!(it.named(&[1, 2, 3], LONG), want, "the master flaps");
            assert_eq!(it.partitioned(), [1, 2]);
            it.cluster.heal();
            assert_eq!(it.named(&[1, 2, 3], LONG), [3], "the master flaps");
            assert_eq!(it.partitioned(), [0; 0]);
        }
    }
}

/// Node 1 leads the only shard, so the others need no link between them.
#[test]
pub(super) fn a_master_that_reaches_all_leaders_outlasts_a_broken_link() {
    let mut it = Sentinels::with(ClusterOptions { groups: 1, ..options() }, 1);
    it.tell(2, |input| input.readiness = Readiness::Reluctant);
    it.cluster.run(3 * TICK);
    it.tell(1, |input| input.master_count = 0);
    assert_eq!(it.named(&[1, 2, 3], SHORT), [1, 3]);
    it.cluster.cut(2, 3);
    assert_eq!(it.named(&[1, 2, 3], LONG), [3]);
}

/// Nodes 1 and 2 are a majority of database 100, and nodes 3 to 5 of database 108 and most shards.
#[test]
fn one_side_of_a_split_keeps_the_clients() {
    let (two, three) = (&[1, 2][..], &[3, 4, 5][..]);
    let cases: [(&[u8], _, _); 4] =
        [(&[0], three, two), (&[100], two, three), (&[108], three, two), (&[100, 108], three, two)];
    for (used, winners, losers) in cases {
        let mut it = Sentinels::new(5);
        let databases = || used.iter().filter_map(|&it| Database::numbered(it)).collect();
        it.tell(1, |input| input.databases = databases());
        it.cluster.run(3 * TICK);
        it.split(two, three);
        let named = it.named(winners, LONG);
        assert_eq!(named, if winners == two { &[1][..] } else { &[1, 3] }, "{used:?}");

        // The clients leave, and a node forgets what it has seen.
        it.tell(1, |_| {});
        it.cluster.kill(losers[0]);
        it.start(losers[0]);
        it.cluster.run(LONG);
        assert_eq!(it.partitioned(), losers, "{used:?}");
        assert_eq!(it.named(losers, TICK), [0; 0], "{used:?}");
        it.cluster.heal();
        assert_eq!(it.named(&[1, 2, 3, 4, 5], LONG), named[named.len() - 1..], "{used:?}");
    }
}

/// The controller loses its majority too.
#[test]
pub(super) fn shards_that_are_down_for_all_make_nobody_unfit() {
    let mut it = Sentinels::new(5);
    it.tell(5, |input| input.databases = Database::colocated().take(1).collect());
    for node in 1..=3 {
        it.cluster.kill(node);
        for _ in 0..LONG / TICK {
            it.cluster.run(TICK);
            assert_eq!(it.partitioned(), [0; 0], "nodes are unfit");
        }
        assert!(it.named(&[4, 5], TICK)[0] > node);
    }
}

#[test]
fn a_reluctant_master_stays_and_a_reluctant_node_is_the_last_choice() {
    let mut it = Sentinels::new(3);
    let steps: [(_, _, &[u32]); 4] = [
        (1, Readiness::Reluctant, &[1]),
        (2, Readiness::Reluctant, &[1]),
        (1, Readiness::Unfit, &[1, 3]),
        (3, Readiness::Unfit, &[3, 2]),
    ];
    for (node, readiness, want) in steps {
        it.tell(node, |input| input.readiness = readiness);
        assert_eq!(it.named(&[1, 2, 3], SHORT), want);
    }
    it.replace_master(1, 3);
    assert_eq!(it.named(&[1, 2, 3], SHORT), [2], "no other node is fit");
}

#[test]
fn names_are_spread_and_requests_for_one_epoch_replace_one_master() {
    let mut it = Sentinels::with(options(), 3);
    let before = it.view(2).masters.clone();
    assert_eq!(before.iter().map(|it| 1 << it.node.get()).sum::<u32>(), 0b1110);
    (2..=3).for_each(|node| it.replace_master(node, 1));
    let named = it.named(&[1, 2, 3], SHORT);
    it.replace_master(1, 1);
    assert_eq!((named.len(), it.named(&[1, 2, 3], SHORT)), (2, vec![named[1]]));
    assert_eq!(it.view(2).masters[1..], before[1..]);
}
