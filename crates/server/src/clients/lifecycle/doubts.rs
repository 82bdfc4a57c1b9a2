//! Ends what `stale` has begun, once the node's copies are current.

use coracle_ring::Ring;

use super::stale::is_sure;
use crate::clients::connection::Connection;
use crate::clients::{Clients, Context};

impl Clients {
    /// Confirms provisional logins, and forgets withheld replies. Called at each tick.
    pub(in crate::clients) fn tick_doubts(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let is_sure = is_sure(context);
        if std::mem::replace(&mut self.has_doubts, !is_sure) && is_sure {
            if self.has_older_users(context.shared) {
                self.follow_users(ring, context);
            }
            for index in 0..self.table.slot_count() {
                if let Some(Connection { state, .. }) = self.table.get_mut(index) {
                    (state.is_provisional, state.has_withheld_reply) = (false, false);
                }
            }
        }
    }

    /// Called when the lease ends, which may last for less than a tick.
    pub(crate) const fn note_lapse(&mut self) {
        self.has_doubts = true;
    }
}
