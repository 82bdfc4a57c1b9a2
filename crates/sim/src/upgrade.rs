//! Rolling upgrades of the protocol between nodes. An old node runs the same code as a new one, but
//! learns of no version that can move shards.

use coracle_control::{Configuration, FeatureLevel};
use coracle_engine::{
    CheckpointWork, CoreAddr, Input, PROTOCOL_DYNAMIC, PeerMessage, feature_level,
};
use coracle_net::frame::PROTOCOL;
use coracle_raft::{Body, Incarnation, Payload};

use crate::arrival::Arrival;
use crate::event::{Event, Step};
use crate::lifecycle::Crash;
use crate::plan::{Fault, MS};
use crate::session::INVENTED_ID;
use crate::versions::PROTOCOL_FIXED;
use crate::world::World;

impl World {
    /// A step of a rolling upgrade. Where a disk is to be lost, the last step waits until that is
    /// replaced, or half of the time is over.
    pub(crate) fn upgrade_one(&mut self) {
        let mut old = self.nodes_in_service();
        old.retain(|&node| self.nodes[node].version < PROTOCOL);
        let waits = self.plan.faults.contains(&Fault::Wipe)
            && self.counters.disks_replaced == 0
            && self.now < self.plan.faulty / 2;
        if old.len() <= usize::from(waits) || !self.operators.rng.chance(0.15) {
            return;
        }
        let node = *self.operators.rng.pick(&old);
        if self.may_crash(node) {
            self.crash(node, Crash::Process);
            self.nodes[node].version = PROTOCOL;
            let down = self.operators.rng.wait(100 * MS);
            self.plan_start(node, down);
        }
    }

    /// Upgrades all nodes to the newest version of the run, and tells each of the others.
    pub(crate) fn upgrade(&mut self) {
        let version = if self.plan.changes.is_some() { PROTOCOL } else { PROTOCOL_FIXED };
        if self.nodes.iter().all(|node| node.version == PROTOCOL) {
            return;
        }
        self.nodes.iter_mut().for_each(|node| node.version = version);
        let count = self.hosts.len();
        for (sender, host) in (0..count).flat_map(|a| (0..count).map(move |b| (a, b))) {
            if self.node_of(sender) != self.node_of(host) {
                self.tell_version(sender, host);
            }
        }
    }

    /// Tells a core the version negotiated on its link to another.
    pub(crate) fn tell_version(&mut self, sender: usize, host: usize) {
        let known = self.nodes[self.node_of(sender)].version.max(PROTOCOL_FIXED);
        let version = self.nodes[self.node_of(host)].version.min(known);
        let (generation, soon) =
            (self.hosts[sender].generation, self.now + self.rng.between(50, 5 * MS));
        let arrival =
            Arrival::PeerSpeaks(Input::PeerVersion { to: self.hosts[host].addr, version });
        self.queue.push(soon, Event::Arrive { host: sender, generation, arrival });
    }

    /// Checks that a configuration's feature level is not above that of any of its nodes.
    pub(crate) fn check_level(&self, configuration: &Configuration) -> Step {
        let is_below =
            |id: &&u32| feature_level(self.nodes[**id as usize - 1].version) < configuration.level;
        configuration.nodes.keys().find(is_below).map_or(Ok(()), |id| {
            let text = format!("node {id} is below feature level {}", configuration.level);
            Err(self.failure("codec", text))
        })
    }

    /// Notes the resets and sections of a drain. A log must stay readable for the older version
    /// until its node has saved feature level 6.
    pub(crate) fn note_incarnations(&mut self, host: usize, work: &[CheckpointWork]) -> Step {
        let Some(storage) = &mut self.hosts[host].storage else { return Ok(()) };
        let resets = std::mem::take(&mut storage.resets);
        let saved = self.nodes[self.node_of(host)].configuration.as_ref();
        if saved.is_none_or(|saved| saved.level < FeatureLevel::V6)
            && let Some(reset) = resets.iter().find(|it| it.incarnation != Incarnation::ZERO)
        {
            return Err(self.failure("codec", format!("{reset:?} precedes its feature level")));
        }
        let addr = self.hosts[host].addr;
        if self.is_amnesiac(addr) {
            return Ok(());
        }
        let checked = self.hosts[host].incarnations.drained(work, resets);
        checked.map_err(|text| self.failure("incarnations", format!("{addr}: {text}")))
    }

    /// Checks that an old node is sent nothing that it could not decode.
    pub(crate) fn check_versions(&self, sends: &[(CoreAddr, PeerMessage)]) -> Step {
        // No id is issued while a node is old, so tags have the invented one, also within batches.
        let has_tag = |payload: &Payload| {
            self.plan.sessions.is_some()
                && payload.bytes().windows(8).any(|bytes| bytes == INVENTED_ID.to_le_bytes())
        };
        let is_new = |message: &PeerMessage| match message {
            PeerMessage::Raft { group, message } => {
                *group == self.map.controller()
                    || match &message.body {
                        Body::Append { entries, .. } => {
                            entries.iter().any(|it| has_tag(&it.payload))
                        }
                        body => matches!(body, Body::MembershipQuery { .. }),
                    }
            }
            PeerMessage::Forward(forward) | PeerMessage::ForwardIn { forward, .. } => {
                self.map.group_of_slot(forward.slot) == self.map.controller()
                    || has_tag(&forward.payload)
            }
            other => matches!(other, PeerMessage::Control(_) | PeerMessage::Signals(_)),
        };
        let is_old = |to| self.nodes[self.node_of_addr(to)].version < PROTOCOL_DYNAMIC;
        match sends.iter().find(|(to, message)| is_old(*to) && is_new(message)) {
            Some((to, message)) => {
                Err(self.failure("codec", format!("the old {to} gets {message:?}")))
            }
            None => Ok(()),
        }
    }
}
