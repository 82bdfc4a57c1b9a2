//! Links follow the configuration: new nodes are dialled, and removed ones are told so.

use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_engine::ClusterMap;
use coracle_net::admission::Refused;
use coracle_net::frame::{self, FrameBuf};
use coracle_setup::fatal::Fatal;

use super::in_link::Stage;
use super::{Context, Peers};

/// How long a removed node gets answers to the last commands of its clients.
const DEPARTURE: Duration = Duration::from_secs(3);

impl Peers {
    /// The engine follows another layout.
    pub(crate) fn follow(
        &mut self,
        map: Arc<ClusterMap>,
        context: &mut Context<'_>,
    ) -> Result<(), Fatal> {
        let removed = self.map.nodes().iter().filter(|node| map.node(node.id).is_none());
        self.departing.extend(removed.map(|node| (node.id, Instant::now() + DEPARTURE)));
        self.map = map;
        let listed = &context.shared.config().map;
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
                _ => {}
            }
        }
        self.retry_waiting(|_| true, context)
    }

    /// Closes the links of removed nodes whose time is over.
    pub(super) fn tick_departing(&mut self, context: &mut Context<'_>) {
        while let Some((node, _)) = self.departing.pop_if(|(_, until)| *until <= Instant::now()) {
            for index in 0..self.out_links.len() {
                if self.out_links.target(index).node == node {
                    self.retire(index, context);
                }
            }
            for index in 0..self.in_links.len() {
                let from = self.in_links[index].as_ref().and_then(|link| link.from());
                if from.is_some_and(|from| from.node == node) {
                    self.close_inbound(index, context);
                }
            }
        }
    }
}
