//! Rollback detection, with the decisions of the node (`coracle_net::rollback`).
//!
//! In every run messages carry positions, and each dial is judged: nothing may be found against a
//! node with its own disk. Only runs with restores have what takes time: inquiries, positions
//! without messages, and writes for the trailer alone.

use std::sync::Arc;

use coracle_net::admission::admit;
use coracle_net::rollback::{Finding, Inquiry, Position, Standing, Witness};
use coracle_raft::ConflictKind;

use crate::arrival::Arrival;
use crate::event::{Event, Step};
use crate::plan::MS;
use crate::report::Failure;
use crate::world::World;

impl World {
    /// Restores the witness of a core whose node has just counted its start.
    pub(crate) fn start_witness(&mut self, host: usize) {
        let history = self.nodes[self.node_of(host)].start_history.as_ref().expect("it is counted");
        let state = &mut self.hosts[host];
        // A spare counts a start before it has a log.
        let trailer = state.storage.as_ref().map_or(&[][..], |it| it.wal().trailer());
        let known = &mut state.acquaintances;
        known.witness = Witness::new(known.witness.records().clone(), trailer, history);
        let asks = self.plan.has_restores && history.count() > 1;
        known.inquiry = asks.then(|| Inquiry::new((self.plan.tick / MS) as u32));
        known.asked.clear();
    }

    /// The position that a core tells another one, if any.
    pub(crate) fn position_for(&self, host: usize, target: usize) -> Option<Position> {
        let (state, node) = (&self.hosts[host], &self.nodes[self.node_of(host)]);
        let lsn = state.storage.as_ref()?.wal().records_end().get();
        let position =
            Position { core: state.addr, start: node.start_history.as_ref()?.last(), lsn };
        (lsn > 0 && state.layout().can_share_groups(state.addr, self.hosts[target].addr))
            .then_some(position)
    }

    pub(crate) fn hear_position(&mut self, host: usize, position: Position) {
        if self.hosts[host].acquaintances.witness.hear(position) {
            self.update_trailer(host, false);
        }
    }

    pub(crate) fn update_trailer(&mut self, host: usize, is_urgent: bool) {
        let (state, mut bytes) = (&mut self.hosts[host], Vec::new());
        state.acquaintances.witness.trailer(&mut bytes);
        if let Some(storage) = &mut state.storage {
            storage.set_trailer(&bytes, is_urgent && self.plan.has_restores);
        }
    }

    /// Judges a peer that a core has reached. Returns whether the core goes on with the handshake.
    pub(crate) fn may_link(&mut self, host: usize, target: usize) -> bool {
        let inquiry = &self.hosts[host].acquaintances.inquiry;
        if let Some(inquiry) = inquiry {
            return inquiry.is_refused_by(self.hosts[target].addr);
        }
        match self.judge(host, target) {
            Finding::Nothing | Finding::OtherStart => return true,
            Finding::Fork => {}
            Finding::RolledBack { .. } | Finding::NewFork(_) => {
                self.arrive(host, Arrival::Evidence(target));
            }
        }
        false
    }

    fn judge(&mut self, host: usize, target: usize) -> Finding {
        let history =
            |host| self.nodes[self.node_of(host)].start_history.as_ref().expect("it runs");
        let (me, peer, disk) = (self.hosts[host].addr, &self.hosts[target], history(target).disk());
        let (mut book, map) = (peer.acquaintances.book.clone(), peer.layout());
        let refusal = admit(&mut book, map.configuration(), me.node, history(host)).err();
        let (evidence, peer) =
            (peer.acquaintances.witness.evidence(me, history(host), refusal), peer.addr);
        let finding = self.hosts[host].acquaintances.witness.judge(me, peer, disk, &evidence);
        if matches!(finding, Finding::NewFork(_)) {
            self.separate(host);
        }
        finding
    }

    /// Takes the answer of a dialled core. The inner error ends the process.
    pub(crate) fn take_evidence(
        &mut self,
        host: usize,
        target: usize,
    ) -> Result<Result<(), String>, Failure> {
        let (me, peer) = (self.hosts[host].addr, self.hosts[target].addr);
        if self.hosts[target].core.is_none() {
            self.hosts[host].acquaintances.asked.remove(&target);
            return Ok(Ok(()));
        }
        let finding = self.judge(host, target);
        let text = format!("{me} finds {finding:?} at {peer}");
        if finding != Finding::Nothing && !self.is_amnesiac(me) {
            return Err(self.failure("refusal", format!("a node with its own disk: {text}")));
        }
        if matches!(finding, Finding::RolledBack { .. }) {
            self.counters.rollbacks_found += 1;
            self.nodes[me.node.get() as usize - 1].is_rolled_back = true;
            return Ok(Err(text));
        }
        if let Some(inquiry) = &mut self.hosts[host].acquaintances.inquiry {
            inquiry.answered(peer, finding == Finding::OtherStart);
        }
        self.follow_inquiry(host).map(Ok)
    }

    pub(crate) fn tick_rollback(&mut self, host: usize) -> Step {
        self.check_conflicts(host)?;
        if !self.plan.has_restores {
            return Ok(());
        }
        for target in 0..self.hosts.len() {
            let (link, position) = (self.net.link(host, target), self.position_for(host, target));
            if position.is_some()
                && !self.net.is_down(link)
                && self.net.links[link].told != position
            {
                self.send_remote(host, target, Vec::new());
            }
        }
        self.hosts[host].acquaintances.inquiry.iter_mut().for_each(Inquiry::tick);
        self.follow_inquiry(host)
    }

    /// Asks the peers of a core, and ends the inquiry once all cores of its node are cleared.
    fn follow_inquiry(&mut self, host: usize) -> Step {
        if self.hosts[host].acquaintances.inquiry.is_none() {
            return Ok(());
        }
        let node = self.node_of(host);
        let map = Arc::clone(self.hosts[host].layout());
        let map = &*map;
        let peers = |me| map.cores().filter(move |&core| map.can_share_groups(me, core));
        peers(self.hosts[host].addr).for_each(|peer| self.ask_peer(host, self.host_at(peer)));
        let mut standings = self.hosts[self.hosts_of(node)]
            .iter()
            .filter_map(|it| Some(it.acquaintances.inquiry.as_ref()?.standing(peers(it.addr))));
        if standings.any(|it| it != Standing::Cleared) {
            return Ok(());
        }
        for own in self.hosts_of(node) {
            self.hosts[own].acquaintances.inquiry = None;
            (0..self.hosts.len()).try_for_each(|other| self.meet(self.net.link(other, own)))?;
        }
        Ok(())
    }

    fn ask_peer(&mut self, host: usize, target: usize) {
        let (other, peer) = (self.node_of(target), self.hosts[target].addr);
        if !self.net.is_joined(self.node_of(host), other)
            || self.nodes[other].paused_until > self.now
        {
            return;
        }
        let (generation, known) =
            (self.hosts[host].generation, &mut self.hosts[host].acquaintances);
        if !self.nodes[other].up {
            known.inquiry.iter_mut().for_each(|inquiry| inquiry.failed(peer));
        } else if known.asked.insert(target) {
            let (at, arrival) =
                (self.now + self.rng.between(100, 30 * MS), Arrival::Evidence(target));
            self.queue.push(at, Event::Arrive { host, generation, arrival });
        }
    }

    /// Only a restored volume may cause a conflict between replicas.
    fn check_conflicts(&mut self, host: usize) -> Step {
        let rafts = self.hosts[host].core.iter().flat_map(|core| core.rafts());
        let conflicts: Vec<_> = rafts.flat_map(|(_, raft)| raft.conflicts()).copied().collect();
        for conflict in conflicts {
            let state = &mut self.hosts[host];
            if !self.is_restoring {
                let text = format!("{} finds {conflict:?}", state.addr);
                return Err(self.failure("conflict", text));
            }
            let known = &mut state.acquaintances;
            match (conflict.kind, known.book.last_start(conflict.node)) {
                (ConflictKind::FollowerForgot, _) => {}
                (ConflictKind::FollowerHasMore, Some(start)) => {
                    known.witness.fork_from(conflict.node, start.disk);
                }
                _ => known.witness.fence(),
            }
            self.separate(host);
        }
        Ok(())
    }

    /// Breaks the links of a core to the other side of a fork.
    fn separate(&mut self, host: usize) {
        for other in 0..self.hosts.len() {
            let witness = &self.hosts[host].acquaintances.witness;
            let history = self.nodes[self.node_of(other)].start_history.as_ref();
            if history
                .is_some_and(|it| witness.is_forked_from(self.hosts[other].addr.node, it.disk()))
            {
                self.break_link(self.net.link(host, other));
                self.break_link(self.net.link(other, host));
            }
        }
    }
}
