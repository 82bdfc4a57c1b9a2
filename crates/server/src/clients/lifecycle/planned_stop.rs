//! The end of all connections when the node stops.

use coracle_engine::Core;
use coracle_ring::Ring;

use super::Closing;
use crate::clients::Clients;

/// The time that a worker has to record its last element.
const RECORD_MS: u32 = 1000;

impl Clients {
    /// Pauses blocking commands. Returns whether no pop is under way, the last element has left
    /// long enough ago, and the holds of all delivered elements are released.
    pub(crate) fn end_pops(&self, core: &mut Core, tick_ms: u32) -> bool {
        let record_ticks = RECORD_MS.div_ceil(tick_ms) as usize;
        let are_recorded = self.popped_at.is_none_or(|tick| self.ticks > tick + record_ticks)
            && !self.table.iter().any(|connection| connection.replies.is_popping());
        if are_recorded {
            core.end_delivered_holds();
        }
        core.pause_blocking() && are_recorded
    }

    /// Lets no connection take another command, and closes each once it has its replies.
    pub(crate) fn finish(&mut self, ring: &Ring) {
        for index in 0..self.table.slot_count() {
            if let Some(connection) = self.table.get_mut(index) {
                connection.waiting.take_if(|it| it.call().treatment().is_pop);
                // Unread input would cause a reset, which discards replies.
                match connection.transport.unread_bytes(ring) {
                    0 => connection.life.close(Closing::NodeStops),
                    _ => connection.life.close_draining(Closing::NodeStops, 0),
                }
                self.table.touch(index);
            }
        }
    }
}
