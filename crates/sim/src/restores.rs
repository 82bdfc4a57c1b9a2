//! The last phase of a run with restores: volumes are copied at any moment under writes, and put
//! back later. Raft's invariants do not hold then, so the checks go by the writes alone.

use coracle_engine::command::decode;
use coracle_engine::{Core, Input, ReadMode, Request, SlotId, Via};
use coracle_raft::{GroupId, LogIndex, Term};

use crate::event::Step;
use crate::host::{Copy, GROWER};
use crate::lifecycle::Crash;
use crate::plan::{MS, SECOND};
use crate::queue::Micros;
use crate::report::Failure;
use crate::world::World;

/// Within this time a position has reached the peers, and a trailer that is due their disks.
const NOTICE: Micros = 300 * MS;
/// Time for an inquiry and elections.
const SETTLING: Micros = 3 * SECOND;

struct Restore<'a> {
    world: &'a mut World,
    /// In random order. If one is restored, it is the first.
    nodes: Vec<usize>,
    writes: Vec<Write>,
}

struct Write {
    key: String,
    group: GroupId,
    /// When a replica was first seen to have applied it.
    committed_at: Option<Micros>,
}

impl World {
    /// Restores one volume or all, if the plan says so.
    pub(crate) fn restore_volumes(&mut self) -> Step {
        if !self.plan.has_restores {
            return Ok(());
        }
        self.settle()?;
        let mut nodes: Vec<_> = (0..self.nodes.len()).filter(|&it| self.is_whole(it)).collect();
        nodes.sort_by_cached_key(|_| self.rng.next());
        self.nodes.iter_mut().for_each(|node| node.amnesiac = true);
        (self.is_restoring, self.plan.disk.hiccups, self.least_disk_latency) = (true, 0.0, 0);
        self.end_silence(&nodes);
        let choice = if nodes.len() < 3 { 0 } else { self.rng.below(8) };
        let mut restore = Restore { world: self, nodes, writes: Vec::new() };
        restore.wait(SETTLING)?;
        match choice {
            0 => restore.all(false),
            1 => restore.all(true),
            2..5 => restore.one_beside_a_witness(),
            _ => restore.one_without_witnesses(),
        }
    }
}

impl Restore<'_> {
    /// Copies of one instant must start. Others must not serve without a write that one has.
    fn all(&mut self, is_skewed: bool) -> Step {
        let mut copies = Vec::new();
        for node in self.nodes.clone() {
            if is_skewed || copies.is_empty() {
                self.write_a_while()?;
            }
            copies.push((node, self.world.now, self.copy(node)));
        }
        self.write_a_while()?;
        for (node, _, copy) in &copies {
            self.put_back(*node, copy.clone());
        }
        self.wait(NOTICE)?;
        self.start(&self.nodes.clone())?;
        self.wait(SETTLING)?;
        // A trailer is as old as the last write of its log, and so misses the end of a burst.
        let is_copied = |write: &Write| {
            let mut of_members =
                copies.iter().filter(|it| self.world.members(write.group).contains(&it.0));
            let later = self.writes.iter().filter(|it| it.group == write.group);
            let mut times = later.filter_map(|it| it.committed_at);
            let lag = if is_skewed { NOTICE } else { 0 };
            let next = times.find(|&at| write.committed_at.is_some_and(|own| at >= own + lag));
            next.is_some_and(|at| of_members.any(|it| at + lag <= it.1))
        };
        self.expect_no_loss(is_copied)?;
        if is_skewed { Ok(()) } else { self.expect_peace(&self.nodes) }
    }

    /// Whoever else is away, a node that has run since the copy keeps it from doing harm.
    fn one_beside_a_witness(&mut self) -> Step {
        let (victim, away) = (self.nodes[0], self.nodes[1]);
        let witnesses = self.nodes[2..].to_vec();
        let copy = self.copy_and_go_on(victim, away)?;
        self.put_back(victim, copy);
        if self.world.rng.chance(0.5) {
            self.stop(&witnesses)?;
            // The copy runs alone at first, and its log grows.
            for _ in 0..self.world.rng.below(4) {
                self.start(&[victim])?;
                self.stop(&[victim])?;
            }
            self.start(&witnesses)?;
        }
        self.wait(NOTICE)?;
        self.start(&[away, victim])?;
        self.wait(SETTLING)?;
        self.expect_no_loss(|_| true)?;
        self.expect_peace(&self.nodes[1..])
    }

    /// If all who know are away, they must notice a fork when they return, and keep their entries.
    fn one_without_witnesses(&mut self) -> Step {
        let (victim, away) = (self.nodes[0], self.nodes[1]);
        let witnesses = self.nodes[2..].to_vec();
        let copy = self.copy_and_go_on(victim, away)?;
        self.put_back(victim, copy);
        let commits = self.commits(&witnesses);
        if self.world.rng.chance(0.5) {
            self.stop(&witnesses)?;
        }
        let pairs = witnesses.iter().flat_map(|&it| [(it, victim), (it, away)]);
        let cuts: Vec<_> = pairs.flat_map(|(a, b)| [(a, b), (b, a)]).collect();
        cuts.iter().for_each(|&(from, to)| self.world.net.cut(from, to));
        self.start(&[away, victim])?;
        self.wait(SETTLING)?;
        // A group without a witness has nobody whose data could be overwritten.
        let has_forked = self.loss(|write| commits.iter().any(|it| it.1 == write.group)).is_some();
        self.write_a_while()?;
        if self.world.rng.chance(0.5) {
            self.stop(&[away, victim])?;
            self.start(&[away])?;
        }
        cuts.iter().for_each(|&(from, to)| self.world.heal(from, to));
        self.start(&witnesses)?;
        self.wait(SETTLING)?;
        self.world.counters.forks += u64::from(has_forked);
        if has_forked && !self.nodes.iter().any(|&node| self.knows_fork(node)) {
            return self.fail("the cluster has forked, and no node says so".to_owned());
        }
        for (node, group, index, term) in commits {
            let raft = self.world.core_with(node, group).and_then(|core| core.raft(group));
            if raft.is_some_and(|it| {
                it.remembers() && it.base().index <= index && it.term_of(index) != Some(term)
            }) {
                return self.fail(format!("node {} has lost entry {index} of {group}", node + 1));
            }
        }
        Ok(())
    }

    /// Copies the victim, which goes on and may restart. Mostly `away` knows nothing of that.
    fn copy_and_go_on(&mut self, victim: usize, away: usize) -> Result<Copy, Failure> {
        if self.world.rng.chance(0.8) {
            self.stop(&[away])?;
        }
        self.write_a_while()?;
        let copy = self.copy(victim);
        self.write_a_while()?;
        if self.world.rng.chance(0.3) {
            self.stop(&[victim])?;
            self.start(&[victim])?;
            self.wait(SETTLING)?;
            self.write_a_while()?;
        }
        self.wait(NOTICE)?;
        Ok(copy)
    }

    /// A snapshot of a volume has what a power loss would leave.
    fn copy(&mut self, node: usize) -> Copy {
        let copy = self.world.copy_disks(node);
        copy.cores.iter().for_each(|(disk, ..)| disk.lose_power(&mut self.world.rng));
        copy
    }

    fn put_back(&mut self, node: usize, copy: Copy) {
        self.world.crash(node, Crash::Process);
        self.world.put_disks(node, copy);
        self.world.counters.volumes_restored += 1;
    }

    fn stop(&mut self, nodes: &[usize]) -> Step {
        self.wait(NOTICE)?;
        for &node in nodes {
            // The second one takes the power, after the peers were told.
            self.world.crash(node, Crash::Process);
            self.world.crash(node, Crash::Power);
        }
        self.wait(NOTICE)
    }

    fn start(&mut self, nodes: &[usize]) -> Step {
        nodes.iter().try_for_each(|&node| self.world.start_node(node))
    }

    /// Writes new keys for some milliseconds or seconds.
    fn write_a_while(&mut self) -> Step {
        let world = &mut *self.world;
        let longest = *world.rng.pick(&[30 * MS, SECOND, 2 * SECOND]);
        let end = world.now + world.rng.below(longest);
        while self.world.now < end {
            let world = &mut *self.world;
            let (node, key) =
                (*world.rng.pick(&self.nodes), format!("restored{}", self.writes.len()));
            let (host, at) = (world.hosts_of(node).start, world.nodes[node].wall(world.now));
            let state = &mut world.hosts[host];
            if state.core.is_some() {
                let (client, token) =
                    (state.hold_connection(GROWER, self.writes.len() as u64), state.token());
                let command = decode(&[b"SET", key.as_bytes(), b"1"], at).expect("it is valid");
                let request = Request {
                    client,
                    token,
                    via: Via::Plain,
                    read_mode: ReadMode::Leader,
                    at,
                    command,
                };
                state.core.as_mut().expect("it runs").handle(Input::Request(request));
                world.wake(host);
                let group = world.map.group_of_slot(SlotId::of_key(key.as_bytes()));
                self.writes.push(Write { key, group, committed_at: None });
            }
            let pause = self.world.rng.wait(20 * MS);
            self.wait(pause)?;
        }
        Ok(())
    }

    fn wait(&mut self, time: Micros) -> Step {
        let world = &mut *self.world;
        world.run_until(world.now + time)?;
        for write in self.writes.iter_mut().filter(|write| write.committed_at.is_none()) {
            let mut cores =
                self.nodes.iter().filter_map(|&node| world.core_with(node, write.group));
            write.committed_at = cores.any(|core| write.is_in(core)).then_some(world.now);
        }
        Ok(())
    }

    /// The last committed entry of each replica on these nodes.
    fn commits(&self, nodes: &[usize]) -> Vec<(usize, GroupId, LogIndex, Term)> {
        let of_node = |&node: &usize| {
            let cores = self.world.hosts_of(node).flat_map(|host| &self.world.hosts[host].core);
            cores.flat_map(Core::rafts).filter_map(move |(group, raft)| {
                let index = raft.commit().min(raft.durable_index());
                Some((node, group, index, raft.term_of(index)?))
            })
        };
        nodes.iter().flat_map(of_node).collect()
    }

    /// A committed write without which a leader serves, and that `counts`.
    fn loss(&self, counts: impl Fn(&Write) -> bool) -> Option<String> {
        let serves_without = |write: &Write, node: usize| {
            let Some(core) = self.world.core_with(node, write.group) else { return false };
            let is_held = self.world.hosts[self.world.host_for(node, write.group)]
                .acquaintances
                .inquiry
                .is_some();
            let raft = core.raft(write.group).filter(|it| it.can_read() && !is_held);
            raft.is_some_and(|it| it.applied_index() == it.last_index()) && !write.is_in(core)
        };
        self.writes.iter().filter(|it| it.committed_at.is_some() && counts(it)).find_map(|write| {
            let node = self.nodes.iter().find(|&&node| serves_without(write, node))?;
            Some(format!("node {} leads {} without the key {}", node + 1, write.group, write.key))
        })
    }

    fn expect_no_loss(&self, counts: impl Fn(&Write) -> bool) -> Step {
        self.loss(counts).map_or(Ok(()), |text| self.fail(text))
    }

    /// Checks that nothing is held against these nodes.
    fn expect_peace(&self, nodes: &[usize]) -> Step {
        let is_troubled = |&&node: &&usize| {
            let first = &self.world.hosts[self.world.hosts_of(node).start];
            let is_held = nodes.len() > 1 && first.acquaintances.inquiry.is_some();
            is_held || self.world.nodes[node].is_rolled_back || self.knows_fork(node)
        };
        let troubled = nodes.iter().find(is_troubled);
        troubled
            .map_or(Ok(()), |node| self.fail(format!("node {} is refused, or forked", node + 1)))
    }

    fn knows_fork(&self, node: usize) -> bool {
        let mut hosts = self.world.hosts_of(node).map(|host| &self.world.hosts[host]);
        hosts.any(|host| host.core.is_some() && host.acquaintances.witness.knows_fork())
    }

    fn fail(&self, text: String) -> Step {
        Err(self.world.failure("restore", text))
    }
}

impl Write {
    fn is_in(&self, core: &Core) -> bool {
        core.version_of(self.group, self.key.as_bytes()).is_some()
    }
}
