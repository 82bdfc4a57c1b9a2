//! Clients that leave before their replies. As in Redis, the writes that have arrived are executed.
//!
//! Such a connection stays in the table until its input ends, with its usual limits and its place
//! in the memory budget. A failed send counts as completed, which drops its replies.

use std::net::Shutdown;

use coracle_engine::Core;
use coracle_ring::{Chunk, Ring};

use crate::clients::Clients;

impl Clients {
    /// Handles the end of a client's input, which `is_orderly` unless the connection broke.
    /// Complete commands are still executed.
    pub(crate) fn ended(&mut self, index: usize, is_orderly: bool, core: &mut Core) {
        if let Some(connection) = self.table.get_mut(index) {
            let is_done = connection.replies.is_empty()
                && !connection.holds_command()
                && !connection.has_input()
                && connection.state.transaction.queued().is_none();
            // A client also closes in reaction to the node, and then proves nothing.
            let is_forced = connection.life.is_closing()
                || connection.life.is_gone()
                || connection.blocking.has_failed();
            if is_orderly && is_done && !is_forced {
                connection.report_unread(core);
                core.client_closed(connection.client());
            }
            core.client_leaves(connection.client());
            connection.life.end_input();
            self.table.touch(index);
        }
    }

    /// Handles a send that has failed, after the kernel had taken so many bytes of its chunks.
    pub(crate) fn send_failed(
        &mut self,
        index: usize,
        (taken_bytes, chunks): (usize, Vec<Chunk>),
        ring: &mut Ring,
        core: &mut Core,
    ) {
        let Some(connection) = self.table.get_mut(index) else { return };
        if connection.life.lose_client() {
            let sending_bytes = connection.output.sending_bytes();
            let has_begun = connection.transport.has_sent_part(sending_bytes, taken_bytes);
            let (deliveries, socket) = connection.deliveries_on(ring, core);
            deliveries.end(has_begun, socket);
            core.client_leaves(connection.client());
            // No later send may succeed, and the input must end after what the socket holds.
            connection.transport.shut_down(Shutdown::Both, ring);
        }
        self.sent(index, chunks, ring, core);
    }
}
