//! The paths between cores without a link (`coracle_net::relay`), and the check that a core behind
//! a relay gets the frames and the ends of a link in their order.

use coracle_engine::{CoreAddr, CoreId, Input, PeerMessage};
use coracle_net::relay::{Relay, Relayed, relay_for};

use crate::arrival::Arrival;
use crate::event::{Event, Step};
use crate::network::relays::Relays;
use crate::world::World;

impl World {
    pub(crate) fn start_relays(&mut self, node: usize) {
        let hosts = self.hosts_of(node);
        self.relays.expected.retain(|(host, _), _| !hosts.contains(host));
        self.relays.by_host.extend(hosts.map(|host| (host, Relay::default())));
    }

    /// The host at the other end of the link that takes messages for `target`.
    pub(crate) fn first_hop(&self, host: usize, target: usize) -> usize {
        let (from, to) = (self.hosts[host].addr, self.hosts[target].addr);
        match !self.relays.map.can_share_groups(from, to) {
            true => self.host_at(relay_for(&self.relays.map, from, to.node)),
            false => target,
        }
    }

    /// The host at the other end of a link, and those behind it.
    pub(crate) fn reached_by(&self, host: usize, end: usize) -> Vec<usize> {
        let all = self.hosts_of(self.node_of(end));
        all.filter(|&it| it == end || self.first_hop(host, it) == end).collect()
    }

    /// Hands the messages of a frame to the engine of a host, or keeps them for its sibling.
    pub(crate) fn take_messages(
        &mut self,
        host: usize,
        from: CoreAddr,
        sibling: Option<CoreId>,
        messages: Vec<PeerMessage>,
    ) {
        if let Some(core) = sibling {
            let to = self.host_at(CoreAddr { core, ..self.hosts[host].addr });
            self.relays.expected.entry((to, from)).or_default().push_back(false);
            self.relays.by_host.get_mut(&host).expect("it relays").pass(from, core, messages);
        } else if let Some(core) = &mut self.hosts[host].core {
            core.handle_messages(from, messages);
        }
    }

    /// The connection that a host has dialled has ended.
    pub(crate) fn outbound_ended(&mut self, host: usize, link: usize, epoch: u64) {
        if self.net.sender_knows(link, epoch, self.now) {
            for other in self.reached_by(host, self.host_at(self.net.links[link].to)) {
                self.tell_loss(host, self.hosts[other].addr);
            }
        }
    }

    /// A connection that another core has dialled has ended.
    pub(crate) fn inbound_ended(&mut self, host: usize, link: usize, epoch: u64) {
        let (from, me) = (self.net.links[link].from, self.hosts[host].addr);
        if !self.net.receiver_knows(link, epoch) {
            return;
        }
        self.tell_loss(host, from);
        self.update_trailer(host, true);
        let mut behind = self.reached_by(self.host_at(from), host);
        behind.retain(|&other| other != host);
        let Relays { by_host, expected, map } = &mut self.relays;
        if let Some(relay) = by_host.get_mut(&host).filter(|_| !behind.is_empty()) {
            behind.iter().for_each(|&to| expected.entry((to, from)).or_default().push_back(true));
            relay.lose(map, from, me);
        }
    }

    /// Sends on what a host has got for its siblings in this turn.
    pub(crate) fn pass_on(&mut self, relay: usize) {
        let Some(kept) = self.relays.by_host.get_mut(&relay) else { return };
        for (from, core, relayed) in kept.drain().collect::<Vec<_>>() {
            let host = self.host_at(CoreAddr { core, ..self.hosts[relay].addr });
            let (generation, arrival) =
                (self.hosts[host].generation, Arrival::Relayed(from, relayed));
            self.queue.push(self.now + 1, Event::Arrive { host, generation, arrival });
        }
    }

    pub(crate) fn take_relayed(&mut self, host: usize, from: CoreAddr, relayed: Relayed) -> Step {
        let expected = self.relays.expected.entry((host, from)).or_default().pop_front();
        if expected != Some(relayed == Relayed::Loss) {
            let me = self.hosts[host].addr;
            let text = format!("{me} sees the end of a link of {from} elsewhere than its relay");
            return Err(self.failure("codec", text));
        }
        let history = self.nodes[self.node_of_addr(from)].start_history.as_ref();
        let witness = &self.hosts[host].acquaintances.witness;
        match relayed {
            Relayed::Loss => self.tell_loss(host, from),
            _ if history.is_some_and(|it| witness.is_forked_from(from.node, it.disk())) => {}
            Relayed::Messages(messages) => self.take_messages(host, from, None, messages),
        }
        Ok(())
    }

    fn tell_loss(&mut self, host: usize, lost: CoreAddr) {
        self.hosts[host].core.iter_mut().for_each(|core| core.handle(Input::PeerLost(lost)));
    }
}
