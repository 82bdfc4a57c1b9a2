//! The peer handshake: admission and refusal of nodes, and the durable record of their
//! starts. It uses the same decision as the node (`coracle_net::admission`), and the same
//! order: a new start is made durable before anything else is taken from its link.

use std::sync::Arc;

use coracle_engine::{ClusterMap, CoreAddr, Input};
use coracle_net::admission::{Refusals, Refused, admit, is_newcomer};
use coracle_net::peers::{Start, StartHistory, Verdict};
use coracle_raft::NodeId;

use crate::arrival::Arrival;
use crate::event::{Event, Step};
use crate::host::Service;
use crate::plan::MS;
use crate::report::Failure;
use crate::roster::{id_of, index_of};
use crate::world::World;

/// How often a supervisor starts a node that is refused because of its disk.
const REFUSED_STARTS: u32 = 3;

impl World {
    /// Whether a core belongs to a node that may have forgotten its promises. No invariant holds
    /// for its replicas: leaders that rely on what it had may make it commit anything. It only must
    /// not be admitted.
    pub(crate) fn is_amnesiac(&self, addr: CoreAddr) -> bool {
        self.nodes[self.node_of_addr(addr)].amnesiac
    }

    /// Records a new start in a node's starts, before it talks to others.
    pub(crate) fn count_start(&mut self, node: usize) {
        let nonce = self.rng.next();
        let state = &mut self.nodes[node];
        let replaces = state.replaces.clone();
        match &mut state.start_history {
            Some(start_history) => start_history.start(nonce),
            none => *none = Some(StartHistory::new(self.rng.next(), replaces, nonce)),
        }
        let start = state.start_history.as_ref().expect("just made").last();
        self.hosts_of(node).for_each(|host| self.tell_start(host, id_of(node), start));
        self.hosts_of(node).for_each(|host| self.start_witness(host));
        self.start_relays(node);
    }

    /// Dials if the link is down and may be dialled.
    pub(crate) fn dial(&mut self, host: usize, target: usize) {
        let link = self.net.link(host, target);
        let id = self.hosts[target].addr.node;
        if !self.net.is_down(link) || self.hosts[host].layout().node(id).is_none() {
            return;
        }
        let peer_is_up = self.nodes[self.node_of(target)].up;
        if !self.net.may_connect(link, self.now, peer_is_up) || !self.may_link(host, target) {
            return;
        }
        let node = self.node_of(host);
        let Some(start_history) = &self.nodes[node].start_history else { return };
        if let Some(hello) = self.net.connect(link, self.now, peer_is_up, start_history) {
            self.travel(hello);
        }
    }

    /// Dials whoever can be reached, even if nothing is to be said: peers that have never met a
    /// node cannot tell that its disk is another one.
    pub(crate) fn dial_all(&mut self, host: usize) {
        let own = self.hosts_of(self.node_of(host));
        for target in (0..self.hosts.len()).filter(|target| !own.contains(target)) {
            if self.first_hop(host, target) == target {
                self.dial(host, target);
            }
        }
    }

    /// Admits or refuses the hello that waits on a link.
    pub(crate) fn meet(&mut self, link: usize) -> Step {
        let (from, to) = (self.net.links[link].from, self.net.links[link].to);
        let (sender, host) = (self.host_at(from), self.host_at(to));
        let Some(hello) = &self.net.links[link].hello else { return Ok(()) };
        let (map, start) = (Arc::clone(self.hosts[host].layout()), hello.incarnations.last());
        if is_newcomer(from.node, map.nodes(), map.configuration()) {
            self.net.links[link].newcomer = Some(hello.clone());
            return self.greet(link, sender, host);
        }
        let known = &self.hosts[host].acquaintances;
        if known.witness.is_forked_from(from.node, start.disk) {
            self.break_link(link);
            return Ok(());
        }
        let is_welcome = || {
            admit(&mut known.book.clone(), map.configuration(), from.node, &hello.incarnations)
                .is_ok()
        };
        if known.inquiry.is_some() && is_welcome() {
            return Ok(());
        }
        let book = &mut self.hosts[host].acquaintances.book;
        match admit(book, map.configuration(), from.node, &hello.incarnations) {
            Ok(_) if self.is_amnesiac(from) && !self.is_restoring => {
                let text = format!("{from} may have forgotten promises, and {to} lets it in");
                return Err(self.failure("amnesia", text));
            }
            Ok(_) if map.configuration().removed.contains(&from.node.get()) => {
                return Err(self.failure("removal", format!("{to} lets the removed {from} in")));
            }
            Ok(Verdict::Known) => {
                self.tell_start(host, from.node, start);
                let timeline = self.hosts[sender].acquaintances.witness.timeline();
                let timeline = map.can_share_groups(from, to).then_some(timeline);
                self.hosts[host].acquaintances.witness.meet(from, start.disk, timeline);
                for (sibling, messages) in std::mem::take(&mut self.net.links[link].withheld) {
                    self.take_messages(host, from, sibling, messages);
                }
                self.greet(link, sender, host)?;
            }
            Ok(Verdict::Unsaved) => self.save_book(host),
            Err(why) => {
                self.break_link(link);
                self.refuse(sender, host, why);
            }
        }
        Ok(())
    }

    /// After a new layout, decides on the hellos of the nodes that it adds, and refuses the nodes
    /// that it removes.
    pub(crate) fn review_links(&mut self, host: usize) -> Step {
        let map = Arc::clone(self.hosts[host].layout());
        for sender in 0..self.hosts.len() {
            let (link, id) = (self.net.link(sender, host), self.hosts[sender].addr.node);
            if !is_newcomer(id, map.nodes(), map.configuration()) && self.net.reopen_hello(link) {
                self.meet(link)?;
            } else if map.configuration().removed.contains(&id.get()) && self.net.can_answer(link) {
                self.refuse(sender, host, Refused::Removed(id));
            } else if map.configuration().removed.contains(&id.get()) && !self.net.is_down(link) {
                // A node closes these links in any case, and refuses the next hello.
                self.break_link(link);
            }
        }
        Ok(())
    }

    fn refuse(&mut self, sender: usize, host: usize, why: Refused) {
        self.trace.node(self.now, self.hosts[host].addr, "Refuse", why.to_string());
        let (generation, by) = (self.hosts[sender].generation, self.node_of(host));
        let arrival = Arrival::PeerRefused { by, why };
        let soon = self.now + self.rng.between(50, 5 * MS);
        self.queue.push(soon, Event::Arrive { host: sender, generation, arrival });
    }

    fn tell_start(&mut self, host: usize, node: NodeId, start: Start) {
        let state = &mut self.hosts[host];
        if let Some(core) = &mut state.core {
            // With its own start, a core learns those that its disk knows of the others.
            let is_own = node == core.config().addr.node;
            for &(node, start) in state.acquaintances.durable.iter().filter(|_| is_own) {
                core.handle(Input::PeerStart { node, start });
            }
            core.handle(Input::PeerStart { node, start });
        }
    }

    fn greet(&mut self, link: usize, sender: usize, host: usize) -> Step {
        self.reached_by(sender, host).into_iter().for_each(|it| self.tell_level(sender, it));
        self.net.greet(link).into_iter().try_for_each(|frame| self.take_frame(host, frame))
    }

    fn save_book(&mut self, host: usize) {
        let state = &mut self.hosts[host].acquaintances;
        if !state.saving && !state.book.is_saved() {
            state.saving = true;
            let (version, starts) = (state.book.version(), state.book.starts().collect());
            self.plan_disk(host, Arrival::BookSaved { version, starts });
        }
    }

    /// Handles the completed write of a version of a core's known peers.
    pub(crate) fn book_saved(
        &mut self,
        host: usize,
        version: u64,
        starts: Vec<(NodeId, Start)>,
    ) -> Step {
        let state = &mut self.hosts[host].acquaintances;
        state.durable = starts;
        state.saving = false;
        state.book.saved(version);
        self.save_book(host);
        for other in 0..self.hosts.len() {
            self.meet(self.net.link(other, host))?;
        }
        Ok(())
    }

    /// Handles a refusal of this node by another. The inner error ends the process.
    pub(crate) fn peer_refused(
        &mut self,
        host: usize,
        by: usize,
        why: Refused,
    ) -> Result<Result<(), String>, Failure> {
        let node = self.node_of(host);
        if matches!(why, Refused::Removed(_)) && self.is_removed(node) {
            self.retire(node, Service::Removed);
            return Ok(Ok(()));
        }
        let (map, text) = (Arc::clone(self.hosts[host].layout()), why.to_string());
        let state = &mut self.nodes[node];
        if !state.amnesiac {
            return Err(self.failure("refusal", format!("a node with its own disk: {text}")));
        }
        state.refused_by.insert(id_of(by));
        let mut refusals = Refusals::default();
        state.refused_by.iter().for_each(|&id| refusals.refused_by(id));
        let gives_up = refusals.are_majority(id_of(node), map.nodes(), map.configuration());
        let count = state.refused_by.iter().filter(|&&id| map.node(id).is_some()).count();
        if gives_up != (2 * count >= map.nodes().len()) {
            let (does, others) =
                (if gives_up { "gives up" } else { "goes on" }, map.nodes().len() - 1);
            let text = format!("{} {does} when {count} of {others} nodes refuse it", id_of(node));
            return Err(self.failure("refusal", text));
        }
        // A node that waits learns no configuration in which the refusals would be a majority.
        let is_stopped =
            self.hosts[host].acquaintances.inquiry.is_some() && !self.faulty && !self.is_restoring;
        if !gives_up && !is_stopped && !self.holds_up_spares(node, &map) {
            return Ok(Ok(()));
        }
        let state = &mut self.nodes[node];
        state.refused_starts += 1;
        // Operators who are at work notice at once.
        let is_noticed = self.plan.changes.is_some() && self.operators.rng.chance(0.6);
        if state.refused_starts >= REFUSED_STARTS || is_noticed {
            self.counters.refusals += 1;
            state.refused = Some(text.clone());
        }
        Ok(Err(text))
    }

    /// Whether the operator has to stop a node: all that run refuse it, but they are no majority
    /// without the spares that [`Self::start_spares`] holds back until it is gone.
    fn holds_up_spares(&self, node: usize, map: &ClusterMap) -> bool {
        let is_held = |id| self.nodes[index_of(id)].service == Service::Unlisted;
        let refuses = |other| other == node || self.nodes[node].refused_by.contains(&id_of(other));
        !self.faulty
            && map.nodes().iter().any(|listed| is_held(listed.id))
            && self.nodes_in_service().into_iter().all(refuses)
    }
}
