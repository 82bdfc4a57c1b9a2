//! Closes connections when a node changes its role, as Redis's Sentinel does. Some libraries look
//! at the roles again only after a connection has failed.
//!
//! After `SENTINEL FAILOVER`, the former master closes its plain connections. Any new master closes
//! those that still take it for a replica.

use std::ops::Range;
use std::time::{Duration, Instant};

use coracle_engine::Via;
use coracle_ring::Ring;

use super::Waiter;
use super::queries::answer_of;
use crate::broadcast::Kind;
use crate::clients::lifecycle::Closing;
use crate::clients::{Clients, Context};

/// Begins the item. The id of the former master follows.
pub(super) const NAME: &[u8] = b"node|dismiss";
/// Blocking pops pause for two seconds from the switch on. Within those, workers first get a second
/// to record their last elements.
const FIRST_CLOSE: Duration = Duration::from_millis(1200);
const LAST_CLOSE: Duration = Duration::from_millis(1900);
/// When a new master closes. That is after the former one: StackExchange.Redis 2.8.58 gives up one
/// of two masters for good. Connections that have asked for the role by then stay.
const PROMOTED_CLOSE: Range<Duration> = Duration::from_millis(1500)..Duration::from_millis(2750);

/// The connections of a core that have to leave.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dismissal {
    began: Instant,
    /// Later ones have come although the node is no master.
    last_id: u64,
}

impl Clients {
    /// Takes an item. Its answer is empty.
    pub(super) fn dismiss(&self, args: &[&[u8]], context: &mut Context<'_>) -> Vec<u8> {
        if args == [context.me.node.get().to_le_bytes()] {
            let last_id = self.table.iter().map(|it| it.state.id).max();
            context.pubsub.dismissal =
                last_id.map(|last_id| Dismissal { began: Instant::now(), last_id });
        }
        Vec::new()
    }

    /// Tells the masters that this node's Sentinel has replaced, and closes what is due.
    pub(super) fn tick_dismissals(&mut self, ring: &Ring, context: &mut Context<'_>) {
        if context.core.config().is_controller_core() {
            for node in context.shared.failover.take_dismissed() {
                let body = answer_of([NAME, &node.get().to_le_bytes()].iter());
                context.pubsub.share(Kind::Query, body, Waiter::Nobody);
            }
        }
        let is_due = |it: &Dismissal| it.began.elapsed() >= FIRST_CLOSE;
        let last_id = context.pubsub.dismissal.filter(is_due).map(|it| it.last_id);
        let is_recent = |at: Instant| PROMOTED_CLOSE.contains(&at.elapsed());
        let is_promoted = context.shared.failover.promoted_at().is_some_and(is_recent);
        if last_id.is_none() && !is_promoted {
            return;
        }
        context.pubsub.dismissal.take_if(|it| it.began.elapsed() >= LAST_CLOSE);
        for index in 0..self.table.slot_count() {
            let Some(connection) = self.table.get_mut(index) else { continue };
            let state = &connection.state;
            let is_meant = (Some(state.id) <= last_id && state.via == Via::Plain)
                || (is_promoted && state.was_told_replica.get());
            // A worker's job would be repeated if its connection were closed.
            let has_job = || context.core.held_elements(connection.client()) > 0;
            if !is_meant || connection.life.is_closing() || state.is_operating() || has_job() {
                continue;
            }
            // It gets the replies to what it has begun. Unread input would cause a reset, which
            // discards those.
            match connection.transport.unread_bytes(ring) {
                0 => connection.life.close(Closing::Killed),
                _ => connection.life.close_draining(Closing::Killed, 0),
            }
            self.table.touch(index);
        }
    }
}
