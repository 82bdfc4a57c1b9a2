//! Leases of nodes that hang, restart and are cut off, on links that keep old messages.

use std::collections::VecDeque;

use coracle_raft::NodeId;

use super::frame::Frame;
use super::lease::{Groups, Lease, Versions};

const STEP_MS: u64 = 25;
const LEASE_MS: u64 = 1000;

struct Node {
    lease: Lease,
    /// The only version that changes here.
    version: u64,
    /// By how many percent its clock is off.
    drift: i64,
    is_hung: bool,
    /// Nodes on different sides hear nothing of each other until they are joined again.
    side: u8,
    inbox: VecDeque<(usize, Frame)>,
}

struct World {
    nodes: Vec<Node>,
    groups: Groups,
    now_ms: u64,
    /// The highest version that any node has found to hold.
    acknowledged: u64,
}

fn id(at: usize) -> NodeId {
    NodeId::new(at as u32 + 1)
}

impl World {
    fn new(count: usize, groups: &[&[usize]]) -> Self {
        let groups = groups.iter().map(|it| it.iter().copied().map(id).collect()).collect();
        let all: Vec<_> = (0..count).map(id).collect();
        let node = |at| Node {
            lease: Lease::new(id(at), &all, LEASE_MS, 0),
            version: 0,
            drift: if at % 2 == 0 { 10 } else { -10 },
            is_hung: false,
            side: 0,
            inbox: VecDeque::new(),
        };
        let nodes = (0..count).map(node).collect();
        let mut world = Self { nodes, groups, now_ms: 0, acknowledged: 0 };
        world.run(2000);
        world
    }

    fn clock(&self, at: usize) -> u64 {
        self.now_ms * (100 + self.nodes[at].drift).unsigned_abs() / 100
    }

    fn is_current(&self, at: usize) -> bool {
        self.clock(at) < self.nodes[at].lease.current_until_ms(&self.groups)
    }

    fn restart(&mut self, at: usize) {
        let all: Vec<_> = (0..self.nodes.len()).map(id).collect();
        self.nodes[at].lease = Lease::new(id(at), &all, LEASE_MS, self.clock(at));
    }

    /// Stores a change through a node, and returns after how long it holds, if within 3 s.
    fn change(&mut self, at: usize) -> Option<u64> {
        let version = self.nodes.iter().map(|it| it.version).max().unwrap() + 1;
        self.nodes[at].version = version;
        (1..=3000 / STEP_MS).map(|steps| steps * STEP_MS).find(|_| {
            self.run(STEP_MS);
            self.nodes[at].lease.held(&self.groups).0[0] >= version
        })
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.now_ms += STEP_MS;
            (0..self.nodes.len()).for_each(|at| self.turn(at));
            self.check();
        }
    }

    fn turn(&mut self, at: usize) {
        if self.nodes[at].is_hung {
            return;
        }
        let (now_ms, side) = (self.clock(at), self.nodes[at].side);
        for (from, frame) in std::mem::take(&mut self.nodes[at].inbox) {
            let (is_reached, node) = (self.nodes[from].side == side, &mut self.nodes[at]);
            match frame {
                _ if !is_reached => node.inbox.push_back((from, frame)),
                Frame::Ask(ask) => {
                    let answer = node.lease.answer(id(from), &ask, now_ms).unwrap();
                    self.nodes[from].inbox.push_back((at, Frame::Answer(answer, [0; 32])));
                }
                Frame::Answer(answer, _) => _ = node.lease.answered(id(from), &answer, now_ms),
            }
        }
        let used = Versions([self.nodes[at].version, 0, 0, 0]);
        self.nodes[at].lease.update(used, now_ms);
        // Old messages alone must not make it current.
        self.check();
        if let Some(ask) = self.nodes[at].lease.ask(false, now_ms) {
            let frame = Frame::decode(&Frame::Ask(ask).encode()).unwrap();
            let others = self.nodes.iter_mut().enumerate().filter(|(to, _)| *to != at);
            others.for_each(|(_, other)| other.inbox.push_back((at, frame)));
        }
        // The gossip of documents is slower than the lease.
        if self.now_ms.is_multiple_of(4 * STEP_MS) {
            let reached = self.nodes.iter().filter(|it| it.side == side && !it.is_hung);
            self.nodes[at].version = reached.map(|it| it.version).max().unwrap();
        }
    }

    fn check(&mut self) {
        let held = self.nodes.iter().map(|it| it.lease.held(&self.groups).0[0]);
        self.acknowledged = held.fold(self.acknowledged, u64::max);
        for (at, node) in self.nodes.iter().enumerate() {
            let is_behind = node.version < self.acknowledged;
            assert!(!(is_behind && self.is_current(at)), "node {at} at {} ms", self.now_ms);
        }
    }
}

#[test]
fn a_change_waits_only_for_a_node_that_has_just_fallen_silent() {
    let mut world = World::new(3, &[&[0, 1, 2]]);
    assert!(world.change(0).unwrap() <= 250);
    world.nodes[2].is_hung = true;
    assert!((900..=1600).contains(&world.change(0).unwrap()));
    assert!(world.change(1).unwrap() <= 250);
    world.nodes[2].is_hung = false;
    world.run(400);
    assert!(world.is_current(2));
}

#[test]
fn the_loss_of_any_node_interrupts_no_other() {
    for lost in 0..3 {
        let mut world = World::new(3, &[&[0, 1, 2]]);
        world.nodes[lost].is_hung = true;
        for _ in 0..200 {
            world.run(STEP_MS);
            assert!((0..3).all(|at| at == lost || world.is_current(at)));
        }
    }
}

#[test]
fn nodes_with_the_majority_of_a_shard_go_on_and_keep_a_change_from_holding() {
    for (groups, has_shard) in
        [(&[&[0, 1, 2, 3, 4][..]][..], false), (&[&[0, 1, 2], &[2, 3, 4]], true)]
    {
        let mut world = World::new(5, groups);
        (world.nodes[3].side, world.nodes[4].side) = (1, 1);
        assert_eq!(world.change(0).is_none(), has_shard);
        assert_eq!([world.is_current(3), world.is_current(4)], [has_shard; 2]);
    }
}

#[test]
fn a_node_that_has_forgotten_a_change_grants_nothing_until_it_has_it_again() {
    let mut world = World::new(3, &[&[0, 1, 2]]);
    world.nodes[2].side = 1;
    world.change(0).unwrap();
    world.restart(1);
    (world.nodes[1].version, world.nodes[1].side) = (0, 1);
    world.run(800);
    world.nodes[0].side = 1;
    world.run(600);
    assert!((0..3).all(|at| world.is_current(at)));
}

#[test]
fn a_change_outwaits_the_grants_of_earlier_processes() {
    let mut world = World::new(3, &[&[0, 1, 2]]);
    world.nodes[2].side = 1;
    (0..2).for_each(|at| world.restart(at));
    assert!(world.change(0).unwrap() >= LEASE_MS);
}

#[test]
fn no_node_serves_by_less_than_what_holds_under_random_faults() {
    for seed in 0..40 {
        let (mut rng, count) = (fastrand::Rng::with_seed(seed), 3 + seed as usize % 3);
        let groups: [&[&[usize]]; 3] =
            [&[&[0, 1, 2]], &[&[0, 1, 2], &[1, 2, 3]], &[&[0, 1, 2, 3, 4], &[0, 2, 4]]];
        let mut world = World::new(count, groups[count - 3]);
        for _ in 0..60 {
            let at = rng.usize(..count);
            match rng.u8(..8) {
                0 => world.nodes[at].is_hung = true,
                1 => world.nodes[at].side = rng.u8(..3),
                2 => world.restart(at),
                3 | 4 => world.nodes.iter_mut().for_each(|it| (it.is_hung, it.side) = (false, 0)),
                _ => _ = world.change(at),
            }
            world.run(rng.u64(..700));
        }
        world.nodes.iter_mut().for_each(|it| (it.is_hung, it.side) = (false, 0));
        assert!(world.change(0).is_some() && world.acknowledged > 1, "seed {seed}");
        world.run(1200);
        assert!((0..count).all(|at| world.is_current(at)), "seed {seed}");
    }
}
