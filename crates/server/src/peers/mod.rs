//! The links between a core and the cores of the other nodes. Each direction has its own
//! connection: the core that dials sends messages, the core that accepts only answers the
//! handshake, so simultaneous dialling needs no tie-break.
//!
//! In: socket events, ticks, and messages of the engine for other nodes. Out: messages for the
//! engine, and operations on the ring.
//!
//! Not here: what messages mean (`engine`) and their bytes (`net::frame`).

mod addresses;
mod conflicts;
mod dry_run;
mod forks;
mod in_link;
mod inbound;
mod known_starts;
mod membership;
mod out_links;
mod outbound;
mod relaying;
mod renewal;
mod resolver;
mod rollback;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use coracle_engine::{ClusterMap, Core, CoreAddr, FeatureLevel, PeerMessage};
use coracle_net::admission::Refusals;
use coracle_net::peers::StartHistory;
use coracle_net::relay::Relay;
use coracle_net::rollback::{Inquiry, Standing};
use coracle_raft::NodeId;
use coracle_ring::Ring;
use coracle_setup::fatal::Fatal;

use self::conflicts::Conflicts;
use self::in_link::InLink;
pub(crate) use self::known_starts::KnownStarts;
use self::out_links::OutLinks;
use self::renewal::Renewal;
use self::resolver::Resolver;
use crate::notices::{Notices, Outage, Outages};
use crate::shared::Shared;
use crate::tls::Handshaker;

/// The links of one core to the cores of the other nodes, in both directions.
pub(crate) struct Peers {
    me: CoreAddr,
    map: Arc<ClusterMap>,
    /// Removed nodes whose links are still open, with the time at which they are closed.
    departing: Vec<(NodeId, Instant)>,
    /// The starts of this node.
    start_history: Arc<StartHistory>,
    known_starts: KnownStarts,
    /// Until the node is cleared. It has no links meanwhile.
    inquiry: Option<Inquiry>,
    standing: Standing,
    conflicts: Conflicts,
    out_links: OutLinks,
    in_links: Vec<Option<InLink>>,
    /// Frames of the broadcast that have arrived. They are not for the engine.
    broadcasts: Vec<(CoreAddr, PeerMessage)>,
    relay: Relay,
    /// The buffer into which received bytes are decrypted.
    decrypted: Vec<u8>,
    renewal: Renewal,
    resolver: Resolver,
    outages: Outages,
    /// Nodes that this core has refused because of their disks, and not admitted since.
    stale_nodes: HashSet<NodeId>,
    /// Nodes that refuse this one because of its disk.
    refusing_nodes: Refusals,
    /// Nodes that say that this one was removed.
    removed_by: HashSet<NodeId>,
    /// Other reasons for refusals, sent and received, that were logged lately.
    refusals_sent: Notices,
    refusals_received: Notices,
}

/// The parts of a core that its peer links use.
pub(crate) struct Context<'a> {
    /// The ring that their sockets belong to.
    pub(crate) ring: &'a mut Ring,
    /// The engine of the core.
    pub(crate) core: &'a mut Core,
    /// The state that all cores of the node share.
    pub(crate) shared: &'a Shared,
    /// Makes the handshakes of TLS.
    pub(crate) handshaker: &'a Handshaker,
}

impl Peers {
    /// Creates the links, none of them connected. `start_history` are the starts of this node.
    pub(crate) fn new(
        me: CoreAddr,
        shared: &Shared,
        map: Arc<ClusterMap>,
        start_history: Arc<StartHistory>,
        mut known_starts: KnownStarts,
        ring: &Ring,
    ) -> Self {
        known_starts.witness.forget(|node| map.configuration().removed.contains(&node.get()));
        // A first start has nothing to forget.
        let is_first = start_history.count() == 1;
        let standing = if is_first { Standing::Cleared } else { Standing::Asking };
        shared.standings.publish(me.core, standing);
        Self {
            me,
            start_history,
            known_starts,

            inquiry: (!is_first).then(|| Inquiry::new(shared.config.values().raft_tick_ms)),
            standing,
            conflicts: Conflicts::default(),
            out_links: OutLinks::new(me, &map, &shared.config.map, shared.cluster_id),
            map,
            departing: Vec::new(),
            in_links: Vec::new(),
            broadcasts: Vec::new(),
            relay: Relay::default(),
            decrypted: Vec::new(),
            renewal: Renewal::default(),
            resolver: Resolver::new(ring.waker()),
            outages: Outages::default(),
            stale_nodes: HashSet::new(),
            refusing_nodes: Refusals::default(),
            removed_by: HashSet::new(),
            refusals_sent: Notices::default(),
            refusals_received: Notices::default(),
        }
    }

    /// Queues a message for a core of another node; it leaves with the next [`Self::flush`].
    pub(crate) fn push(&mut self, to: CoreAddr, message: PeerMessage) {
        self.out_links.push(to, message);
    }

    /// Takes the frames of the broadcast that have arrived, with their senders.
    pub(crate) fn take_broadcasts(&mut self) -> impl Iterator<Item = (CoreAddr, PeerMessage)> {
        self.broadcasts.drain(..)
    }

    /// The links that this core keeps in each direction.
    pub(crate) fn link_count(&self) -> usize {
        self.out_links.used_count()
    }

    /// Whether another core accepts messages of this one. The cores of one node live and die
    /// together.
    pub(crate) fn reaches(&self, core: CoreAddr) -> bool {
        self.out_links.reaches(core)
    }

    /// Whether such a core also reads the messages of `copies`.
    pub(crate) fn knows_leases(&self, core: CoreAddr) -> bool {
        self.reaches(core) && self.out_links.level_of(core) >= Some(FeatureLevel::V8)
    }

    /// Takes the results of background work: starts that are durable now, hosts that were looked
    /// up, and the inquiries of other cores.
    pub(crate) fn take_finished(&mut self, context: &mut Context<'_>) -> Result<(), Fatal> {
        if self.known_starts.take_saved()? {
            self.retry_waiting(|_| true, context)?;
        }
        if self.resolver.is_asked() {
            self.dial_resolved(context);
        }
        self.follow_inquiry(context)
    }

    /// Advances the timers of all links by a tick.
    pub(crate) fn tick(&mut self, context: &mut Context<'_>) {
        self.tick_inquiry();
        self.tick_outbound(context);
        self.tick_inbound(context);
        self.tick_departing(context);
        self.tick_renewal(context);
        // All cores dial the same nodes, so one of them logs outages.
        if self.me.core.0 == 0 {
            self.log_outages();
            context.shared.publish_reach(&self.map, |core| self.reaches(core));
        }
    }

    /// Logs which nodes cannot be reached, and why.
    fn log_outages(&mut self) {
        let now = Instant::now();
        for node in self.map.nodes().iter().filter(|node| node.id != self.me.node) {
            let unreachable = self.out_links.unreachable_at(node.id);
            match self.outages.update(node.id, unreachable.is_none(), now) {
                Some(Outage::Lasts(duration)) => tracing::warn!(
                    target: "net", seconds = duration.as_secs(),
                    "node {} cannot be reached: {}",
                    node.id.get(), unreachable.map(ToString::to_string).unwrap_or_default()
                ),
                Some(Outage::Over) => {
                    tracing::info!(target: "net", "node {} is reached again", node.id.get());
                }
                None => {}
            }
        }
    }
}
