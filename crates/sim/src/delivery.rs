//! Delivery of messages between cores: through mailboxes within a node, and links between nodes.

use std::collections::BTreeMap;

use coracle_engine::{CoreAddr, PeerMessage};

use crate::arrival::Arrival;
use crate::event::{Event, Step};
use crate::network::{Arrived, Frame};
use crate::plan::MS;
use crate::queue::Micros;
use crate::world::World;

impl World {
    /// Hands messages to the mailboxes of the same node and to the links.
    pub(crate) fn send(
        &mut self,
        host: usize,
        sends: impl Iterator<Item = (CoreAddr, PeerMessage)>,
    ) {
        self.pass_on(host);
        let from = self.hosts[host].addr;
        let mut remote: BTreeMap<usize, Vec<PeerMessage>> = BTreeMap::new();
        for (to, message) in sends {
            let target = self.host_at(to);
            if to.node == from.node {
                let generation = self.hosts[target].generation;
                let arrival = Arrival::Mail(from, message);
                self.queue.push(self.now + 1, Event::Arrive { host: target, generation, arrival });
            } else {
                remote.entry(target).or_default().push(message);
            }
        }
        for (target, messages) in remote {
            self.send_remote(host, target, messages);
        }
    }

    pub(crate) fn send_remote(&mut self, host: usize, target: usize, messages: Vec<PeerMessage>) {
        let first = self.first_hop(host, target);
        let link = self.net.link(host, first);
        self.dial(host, first);
        if self.net.is_down(link) {
            // Forwarded commands were certainly not executed; the rest is repeated anyway.
            let (to, generation) = (self.hosts[target].addr, self.hosts[host].generation);
            for message in messages {
                if let PeerMessage::Forward(forward) | PeerMessage::FollowerRead(forward) = message
                {
                    let arrival = Arrival::NotSent { to, id: forward.id };
                    let event = Event::Arrive { host, generation, arrival };
                    self.queue.push(self.now + self.plan.tick, event);
                }
            }
            return;
        }
        self.net.links[link].told = self.position_for(host, first);
        let sibling = (first != target).then_some(self.hosts[target].addr.core);
        for frame in self.net.encode(link, sibling, messages) {
            self.travel(frame);
        }
    }

    /// Sends a frame, and schedules its arrivals.
    pub(crate) fn travel(&mut self, mut frame: Frame) {
        frame.sent = self.now;
        let link = frame.link;
        let travel = self.net.travel(frame, self.now);
        for (at, frame) in travel.arrivals {
            let host = self.host_at(self.net.links[link].to);
            self.queue.push(at, Event::ArriveAny { host, arrival: Arrival::Frame(frame) });
        }
        if travel.broken {
            self.break_link(link);
        }
    }

    /// Breaks a connection; each end learns it after its own delay.
    pub(crate) fn break_link(&mut self, link: usize) {
        if !self.net.break_link(link) {
            return;
        }
        let (epoch, sender) = (self.net.links[link].epoch, self.host_at(self.net.links[link].from));
        let soon = self.now + self.rng.between(50, 5 * MS);
        let arrival = Arrival::LinkEnded { link, epoch };
        self.queue.push(soon, Event::ArriveAny { host: sender, arrival });
        let later = self.now + self.rng.between(50, 5 * MS);
        self.plan_inbound_end(link, epoch, later);
    }

    /// Lets the receiver notice the end of a connection at this time, or with its successor.
    pub(crate) fn plan_inbound_end(&mut self, link: usize, epoch: u64, at: Micros) {
        self.net.links[link].unnoticed_ends.insert(epoch);
        let host = self.host_at(self.net.links[link].to);
        self.queue.push(at, Event::ArriveAny { host, arrival: Arrival::PeerEnded { link, epoch } });
    }

    /// A node ends the old connection of a core before it admits a new one.
    fn end_predecessors(&mut self, host: usize, link: usize) {
        let state = &self.net.links[link];
        for epoch in Vec::from_iter(state.unnoticed_ends.range(..state.epoch).copied()) {
            self.inbound_ended(host, link, epoch);
        }
    }

    /// Handles a frame that has reached its host.
    pub(crate) fn take_frame(&mut self, host: usize, frame: Frame) -> Step {
        let Frame { link, sent, position, sibling, .. } = frame;
        match self.net.arrive(frame) {
            Arrived::Messages(from, mut messages) => {
                let sender = self.node_of_addr(from);
                self.nodes[sender].last_heard = sent.max(self.nodes[sender].last_heard);
                if self.net.links[link].newcomer.is_some() {
                    let waits =
                        |it: &mut _| sibling.is_some() || !matches!(it, PeerMessage::Control(_));
                    self.net.links[link]
                        .withheld
                        .push((sibling, messages.extract_if(.., waits).collect()));
                } else if let Some(position) = position {
                    self.hear_position(host, position);
                }
                self.net.works(link);
                self.take_messages(host, from, sibling, messages);
                Ok(())
            }
            Arrived::Hello => {
                self.end_predecessors(host, link);
                self.meet(link)
            }
            Arrived::Nothing => Ok(()),
            Arrived::Refused => {
                self.break_link(link);
                Ok(())
            }
            Arrived::Forged(text) => Err(self.failure("codec", text)),
        }
    }

    /// Resets the half-open connections to these nodes, as their machines do once they are up
    /// again.
    pub(crate) fn end_silence(&mut self, nodes: &[usize]) {
        for link in self.net.broken() {
            let (epoch, from, to) = {
                let link = &self.net.links[link];
                (link.epoch, self.host_at(link.from), self.host_at(link.to))
            };
            if nodes.contains(&self.node_of(to)) {
                let soon = self.now + self.rng.between(50, 5 * MS);
                let arrival = Arrival::LinkEnded { link, epoch };
                self.queue.push(soon, Event::ArriveAny { host: from, arrival });
            }
        }
    }
}
