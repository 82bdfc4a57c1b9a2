//! One random run: a cluster whose seed chooses what the network, the disks and the drivers do,
//! then an end of all faults, after which it must work again.

use coracle_raft::{Drain, HardState, LogPosition, NodeId, Role};

use super::{Cluster, TIMEOUT, change, node, payload, voters};

/// SplitMix64: the same seed gives the same run.
struct Dice(u64);

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    fn pick(&mut self, from: &[u32]) -> u32 {
        from[self.below(from.len() as u64) as usize]
    }
}

/// Steps a run may take, with a weight each; a seed chooses some of them (swarm testing).
const STEPS: &[(&str, u64)] = &[
    ("tick", 30),
    ("deliver", 200),
    ("settle one", 60),
    ("drain all", 60),
    ("drain urgent", 20),
    ("persist", 60),
    ("apply", 30),
    ("propose", 25),
    ("read", 10),
    ("reorder", 60),
    ("duplicate", 10),
    ("drop", 10),
    ("crash", 2),
    ("start", 6),
    ("partition", 2),
    ("heal", 3),
    ("membership", 3),
    ("transfer", 2),
    ("campaign", 2),
    ("compact", 4),
    ("load", 20),
    ("loads fail", 1),
    ("loads work", 2),
    ("rush", 3),
    ("silence", 6),
    ("timeout", 6),
    ("wipe", 0),
    ("move", 0),
    ("ask", 0),
];

/// Steps without which nothing happens.
const VITAL: usize = 9;

/// A cluster and the dice that decide what happens to it.
pub struct Run {
    pub cluster: Cluster,
    dice: Dice,
    weights: Vec<(&'static str, u64)>,
    proposed: u64,
    /// The first voters, and those of each move with its entry.
    memberships: Vec<(LogPosition, Vec<NodeId>)>,
    /// The replica that may be giving up.
    giving_up: Option<u32>,
    /// How many disks were lost.
    pub wipes: u32,
}

impl Run {
    pub fn new(seed: u64) -> Self {
        let mut dice = Dice(seed);
        let count = [1, 2, 3, 3, 3, 4, 5, 5][dice.below(8) as usize] as u32;
        let spare = dice.below(3) as u32;
        let small = dice.below(2) == 0;
        let tail = [0, 3, usize::MAX][dice.below(3) as usize];
        let mut cluster = Cluster::with(1..=count + spare, &voters(1..=count), |config| {
            config.seed ^= seed << 8;
            if small {
                config.cache_bytes_max = 300;
                config.append_bytes_max = 120;
                config.append_entries_max = 3;
                config.inflight_bytes_max = 500;
                config.inflight_messages_max = 3;
                config.uncommitted_bytes_max = 2000;
                config.reads_max = 4;
            }
        });
        for id in cluster.ids() {
            cluster.node(id).tail_count = tail;
        }
        let mut weights = STEPS.to_vec();
        for (at, (_, weight)) in weights.iter_mut().enumerate() {
            *weight *= match dice.below(6) {
                0 | 1 if at >= VITAL => 0,
                2 => 4,
                _ => 1,
            };
        }
        let memberships = vec![(LogPosition::default(), voters(1..=count).voters)];
        Self { cluster, dice, memberships, weights, proposed: 0, giving_up: None, wipes: 0 }
    }

    /// A run in which restarts are frequent, and what they find on disk can mostly not be read.
    pub fn with_losses(seed: u64) -> Self {
        let mut run = Self::new(seed);
        for id in run.cluster.ids() {
            run.cluster.node(id).tail_count = 0;
        }
        for (step, weight) in &mut run.weights {
            match *step {
                "crash" => *weight = 20,
                "start" => *weight = 100,
                "loads fail" => *weight = 100,
                "loads work" => *weight = 1,
                _ => {}
            }
        }
        run
    }

    /// A run in which disks are lost, one at a time.
    pub fn with_wipes(seed: u64) -> Self {
        let mut run = Self::new(seed);
        for (step, weight) in &mut run.weights {
            match *step {
                "wipe" => *weight = 10,
                // See `with_wipes_and_moves`.
                "membership" => *weight = 0,
                _ => {}
            }
        }
        run
    }

    /// A run in which disks are lost while members change, and removed replicas delete their logs.
    pub fn with_wipes_and_moves(seed: u64) -> Self {
        let mut run = Self::with_wipes(seed);
        for (step, weight) in &mut run.weights {
            match *step {
                "move" => *weight = 80,
                "ask" | "rush" => *weight = 20,
                _ => {}
            }
        }
        run
    }

    /// A run in which followers give up their replicas, and are filled again.
    pub fn with_rebuilds(seed: u64) -> Self {
        let mut run = Self::with_wipes(seed);
        run.weights.retain(|(step, _)| *step != "wipe");
        run.weights.extend([("give up", 30), ("keep", 4), ("rush", 20)]);
        run
    }

    /// Whether a replica remembers what it has promised, by its disk.
    fn remembers(&self, id: NodeId) -> bool {
        let disk = &self.cluster.nodes[&id.get()].disk;
        let is_new = disk.before.is_some() && disk.hard_state == HardState::default();
        !is_new && disk.hard_state.vote != Some(node(0))
    }

    /// A disk may be lost if the others are a majority that remembers, in the newest committed
    /// membership and in all that may follow it.
    fn may_wipe(&self, id: u32) -> bool {
        let committed = self.cluster.truth.last_committed();
        let is_chosen =
            |at: &LogPosition| self.cluster.truth.committed_term(at.index) == Some(at.term);
        let newest = self.memberships.iter().rposition(|(at, _)| is_chosen(at)).unwrap_or(0);
        let open = self.memberships.iter().filter(|(at, _)| at.index > committed);
        let is_joint = |node: &super::Node| {
            node.raft.as_ref().is_none_or(|raft| !raft.is_membership_settled())
        };
        let before = self.memberships[..newest]
            .iter()
            .rfind(|(at, _)| is_chosen(at))
            .or(self.memberships.first());
        let before = before.filter(|_| self.cluster.nodes.values().any(is_joint));
        open.chain([&self.memberships[newest]]).chain(before).all(|(_, voters)| {
            match voters.contains(&node(id)) {
                true => voters.len() > 2 && voters.iter().all(|&it| self.remembers(it)),
                false => self.memberships.len() > 1,
            }
        })
    }

    /// Changes members as the engine does: only members that can vote become voters.
    fn move_members(&mut self, id: u32, ids: &[u32]) {
        let (mut members, mut learners) = (Vec::new(), Vec::new());
        for &other in ids {
            let may_vote =
                self.cluster.raft(id).membership().has(node(other)) && self.remembers(node(other));
            match self.dice.below(6) {
                0 => {}
                2.. if may_vote => members.push(other),
                _ => learners.push(other),
            }
        }
        let change = change(&members, &learners);
        let voters = change.voters.clone();
        if let Ok(at) = self.cluster.with_raft(id, |raft| raft.propose_membership_for(change, 1)) {
            self.memberships.push((at, voters));
        }
    }

    pub fn step(&mut self) {
        let total: u64 = self.weights.iter().map(|(_, weight)| weight).sum();
        let mut at = self.dice.below(total);
        let found = self.weights.iter().find(|(_, weight)| {
            let hit = at < *weight;
            at = at.wrapping_sub(*weight);
            hit
        });
        let step = found.expect("below the total").0;
        let ids = self.cluster.ids();
        let id = self.dice.pick(&ids);
        match step {
            "start" if !self.cluster.up(id) => self.cluster.start(id),
            "partition" => self.partition(&ids),
            "heal" => self.cluster.heal(),
            "deliver" | "reorder" | "duplicate" | "drop" => self.network(step),
            "rush" => self.cluster.run(1),
            "wipe" if self.may_wipe(id) => {
                self.cluster.wipe(id);
                self.wipes += 1;
            }
            "silence" => {
                let up = ids.into_iter().filter(|&id| self.cluster.up(id)).collect::<Vec<_>>();
                up.into_iter().for_each(|id| self.cluster.tick(id, TIMEOUT));
            }
            _ if self.cluster.up(id) => self.replica(step, id, &ids),
            _ => {}
        }
    }

    fn replica(&mut self, step: &str, id: u32, ids: &[u32]) {
        let may_give_up =
            step == "give up" && self.giving_up.is_none_or(|it| it == id) && self.may_wipe(id);
        let cluster = &mut self.cluster;
        match step {
            "tick" => cluster.tick(id, 1),
            "timeout" => cluster.tick(id, TIMEOUT),
            "settle one" => drop(cluster.settle_one(id)),
            "drain all" => cluster.drain(id, Drain::All),
            "drain urgent" => cluster.drain(id, Drain::Urgent),
            "persist" => drop(cluster.persist(id)),
            "apply" => drop(cluster.apply(id)),
            "load" => drop(cluster.load(id)),
            "loads fail" => {
                cluster.node(id).loads_fail = true;
                cluster.node(id).loads_lost = self.proposed.is_multiple_of(2);
            }
            "loads work" => cluster.node(id).loads_fail = false,
            "propose" => {
                self.proposed += 1;
                let text = payload(&format!("p{}", self.proposed));
                drop(cluster.with_raft(id, |raft| raft.propose(text)));
            }
            "read" => drop(cluster.read(id)),
            "crash" => cluster.crash(id),
            "compact" => cluster.compact(id),
            "campaign" => cluster.campaign(id),
            // The engine, too, lets only one replica at a time lose its vote.
            "give up" if may_give_up => {
                self.giving_up = Some(id);
                cluster.with_raft(id, |raft| raft.give_up_replica(true));
            }
            "keep" => {
                cluster.with_raft(id, |raft| raft.give_up_replica(false));
                self.giving_up.take_if(|it| *it == id);
            }
            "ask" => cluster.ask_membership(id),
            "move" => self.move_members(id, ids),
            "transfer" => {
                let to = node(self.dice.pick(ids));
                drop(cluster.with_raft(id, |raft| raft.transfer_leadership(to)));
            }
            "membership" => {
                let (mut members, mut learners) = (Vec::new(), Vec::new());
                for &id in ids {
                    match self.dice.below(4) {
                        0 => {}
                        1 => learners.push(id),
                        _ => members.push(id),
                    }
                }
                let change = change(&members, &learners);
                drop(cluster.with_raft(id, |raft| raft.propose_membership(change)));
            }
            _ => {}
        }
    }

    fn network(&mut self, step: &str) {
        let count = self.cluster.network.len() as u64;
        if count == 0 {
            return;
        }
        let at = self.dice.below(count) as usize;
        match step {
            "deliver" => self.cluster.deliver(0),
            "reorder" => self.cluster.deliver(at),
            "duplicate" => {
                let message = self.cluster.network[at].clone();
                self.cluster.network.push(message);
            }
            _ => drop(self.cluster.network.remove(at)),
        }
    }

    fn partition(&mut self, ids: &[u32]) {
        for &from in ids {
            for &to in ids {
                // Also one-way, and not transitive.
                if self.dice.below(3) == 0 {
                    self.cluster.cut.insert((from, to));
                }
            }
        }
    }

    /// All faults end: a leader emerges, and what it proposes is applied by all members.
    pub fn recover(&mut self) {
        let cluster = &mut self.cluster;
        cluster.heal();
        for id in cluster.ids() {
            cluster.node(id).loads_fail = false;
            if !cluster.up(id) {
                cluster.start(id);
            }
            cluster.with_raft(id, |raft| raft.give_up_replica(false));
        }
        cluster.settle();
        // Longest: a lost snapshot is sent again after ten election timeouts. Who waits for one
        // acknowledges nothing new, and may be needed for it.
        let able = |cluster: &Cluster| {
            let leader = cluster.leader()?;
            let raft = cluster.raft(leader);
            // A removed leader goes on only until its removal is committed.
            let stays = raft.membership().voters.contains(&node(leader));
            let waits = raft.progress().any(|(id, _)| raft.wants_snapshot(id));
            let is_settled = !raft.membership().is_joint() && !waits;
            (raft.can_read() && is_settled && stays).then_some(leader)
        };
        for _ in (0..8).filter(|_| self.memberships.len() > 1) {
            cluster.run(2 * TIMEOUT);
            cluster.ids().into_iter().for_each(|id| cluster.ask_membership(id));
        }
        cluster.run_until(20 * TIMEOUT, |cluster| able(cluster).is_some());
        cluster.run(3 * TIMEOUT);
        let leader = able(cluster).expect("a leader without faults stays");
        let term = cluster.raft(leader).term();
        let at = cluster.propose(leader, "last");
        let read = cluster.read(leader);
        cluster.run(1);
        assert!(cluster.raft(leader).applied_index() >= at.index, "{}", cluster.describe());
        assert!(cluster.answer(leader, read) == Some(Some(at.index.prev())), "read refused");
        let members = cluster.raft(leader).membership().members();
        cluster.run_until(12 * TIMEOUT, |cluster| {
            members.iter().all(|id| cluster.raft(id.get()).applied_index() >= at.index)
        });
        let raft = cluster.raft(leader);
        assert!(raft.role() == Role::Leader && raft.term() == term, "{}", cluster.describe());
    }
}
