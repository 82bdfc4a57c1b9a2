//! Membership changes on the peer links: new nodes are dialled, and removed ones are told so.

use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_control::{Configuration, NodeState};
use coracle_engine::{ClusterMap, CoreAddr, CoreId, Input, PeerMessage};
use coracle_net::admission::Refused;
use coracle_net::frame::{self, FrameBuf};
use coracle_net::peers::StaleDisk;
use coracle_net::provenance::{Foreign, Provenance};
use coracle_setup::fatal::Fatal;

use super::in_link::{Stage, check_level, foreign};
use super::{Context, Peers};

/// How long a removed node gets answers to the last commands of its clients.
const DEPARTURE: Duration = Duration::from_secs(3);
/// Messages of a newcomer that wait for its admission; more are lost, as on a broken link.
const HELD_MAX: usize = 256;

impl Peers {
    /// Adapts the links to the engine's new layout.
    pub(crate) fn follow(
        &mut self,
        map: Arc<ClusterMap>,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        let removed = self.map.nodes().iter().filter(|node| map.node(node.id).is_none());
        self.departing.extend(removed.map(|node| (node.id, Instant::now() + DEPARTURE)));
        self.known_starts.witness.forget(|node| map.configuration().removed.contains(&node.get()));
        self.map = map;
        let listed = &context.shared.config.map;
        for index in self.out_links.misaddressed(&self.map, listed) {
            self.retire(index, context);
        }
        self.out_links.connect_all(&self.map, listed);
        for index in 0..self.in_links.len() {
            let Some(link) = &mut self.in_links[index] else { continue };
            match &link.stage {
                Stage::Newcomer(hello) => link.stage = Stage::Waiting(hello.clone()),
                &Stage::Admitted(from) if self.map.node(from.node).is_none() => {
                    link.stage = Stage::Departing(from);
                    let (refused, mut frame) = (Refused::Removed(from.node), FrameBuf::new());
                    frame::encode_refusal(refused.kind(), &refused.to_string(), &mut frame);
                    self.answer(index, frame, context);
                }
                // An empty node learns only now that its cluster is outdated.
                &Stage::Admitted(from) => {
                    let config = &context.shared.config;
                    if let Err(text) = check_level(from.node, link.level, config, &self.map) {
                        self.refuse(index, &text, context);
                    }
                }
                _ => {}
            }
        }
        self.retry_waiting(|_| true, context)
    }

    /// Reads messages of a node that the configuration does not list. It may bring a configuration
    /// that does, if that is of this node's cluster and history.
    pub(super) fn read_newcomer(
        &mut self,
        index: usize,
        (from, sibling): (CoreAddr, Option<CoreId>),
        messages: impl IntoIterator<Item = PeerMessage>,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        for message in messages {
            if let Some(theirs) = configuration_in(&message)
                && let Err(why) = self.check_configuration(&theirs)
            {
                self.refuse(index, &foreign(self.me.node, from.node, why), context);
                return match why {
                    Foreign::History(stale) if self.yields_to_newcomers(stale, context) => {
                        let theirs = ClusterMap::of(Arc::new(theirs));
                        self.refused_for_disk(from.node, stale.to_string(), &theirs)
                    }
                    _ => Ok(()),
                };
            }
            if matches!(message, PeerMessage::Control(_)) && sibling.is_none() {
                context.core.handle(Input::Peer { from, message });
            } else if let Some(link) = &mut self.in_links[index]
                && link.held.len() < HELD_MAX
            {
                link.held.push((sibling, message));
            }
        }
        Ok(())
    }

    fn check_configuration(&self, theirs: &Configuration) -> Result<(), Foreign> {
        let me = self.me.node;
        // A newcomer has no other credentials, so it gets no benefit of the doubt about disks.
        if let Some(stale) = self.start_history.other_disk_in(me, theirs) {
            return Err(Foreign::History(stale));
        }
        Provenance::of(theirs, me).check(me, &self.start_history, self.map.configuration())
    }

    /// Whether this node ends if most nodes of a newcomer's configuration find its disk stale.
    fn yields_to_newcomers(&self, stale: StaleDisk, context: &Context<'_>) -> bool {
        let own = self.map.configuration().nodes.get(&self.me.node.get());
        match stale {
            // Nodes that were restored look like this, and wait for each other.
            StaleDisk::OldCopy { .. } => own.is_none_or(|own| own.state == NodeState::Spare),
            // A node that is alone has nobody to vouch for it.
            StaleDisk::OtherDisk { .. } => {
                self.map.nodes().len() == 1 || context.core.has_lost_controller()
            }
        }
    }

    /// Closes the links of removed nodes whose time is over.
    pub(super) fn tick_departing(&mut self, context: &mut Context<'_>) {
        while let Some((node, _)) = self.departing.pop_if(|(_, until)| *until <= Instant::now()) {
            for index in 0..self.out_links.len() {
                if self.out_links.target(index).node == node {
                    self.retire(index, context);
                }
            }
            self.close_inbound_of(|from| from == node, context);
        }
    }
}

/// The engine sends a configuration as a control message of kind 0.
fn configuration_in(message: &PeerMessage) -> Option<Configuration> {
    let PeerMessage::Control(payload) = message else { return None };
    Configuration::decode(payload.bytes().strip_prefix(&[0])?).ok().filter(|it| it.number > 0)
}
