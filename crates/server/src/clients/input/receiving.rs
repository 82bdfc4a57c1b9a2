//! Takes the bytes that have arrived on a connection.

use coracle_engine::Reply;
use coracle_tls::is_handshake;

use super::parsing::{take_buffered, take_commands};
use crate::clients::{Clients, Context};
use crate::tls::NO_TLS;

/// An incomplete command is extended by at least this many bytes before it is parsed again, so that
/// a request that trickles in is not parsed byte by byte.
const TOP_UP_MIN: usize = 64;

impl Clients {
    /// Takes bytes that arrived on a connection.
    pub(crate) fn received(&mut self, index: usize, data: &[u8], context: &mut Context<'_>) {
        let Some(connection) = self.table.get_mut(index) else { return };
        let Some(outcome) = connection.transport.decrypt(data, &mut self.decrypted) else {
            let is_silent = || !connection.has_input() && !connection.life.is_closing();
            if connection.state.commands == 0 && is_handshake(data) && is_silent() {
                connection.answer(Reply::error(NO_TLS));
                connection.refuse();
                self.table.touch(index);
            }
            return self.take_input(index, data, context);
        };
        let is_orderly = outcome.is_ok();
        let is_open = outcome.unwrap_or_else(|error| {
            let (core, client) = (context.me.core.0, &connection.state.peer);
            tracing::debug!(target: "net", core, client, %error, "client closed");
            false
        });
        let plain = std::mem::take(&mut self.decrypted);
        self.take_input(index, &plain, context);
        self.decrypted = plain;
        if !is_open {
            self.ended(index, is_orderly, context.core);
        }
    }

    /// Takes plain text that arrived on a connection.
    fn take_input(&mut self, index: usize, mut data: &[u8], context: &mut Context<'_>) {
        let Some(connection) = self.table.get_mut(index) else { return };
        // Input that is only dropped must not keep the replies of a client that never reads.
        if !connection.life.is_closing() && !connection.life.has_overflow() {
            connection.timeouts.note_activity();
        }
        connection.input.received_until += data.len() as u64;
        self.used.received_bytes += data.len() as u64;
        if connection.life.is_closing() {
            return connection.life.drop_input(data.len());
        }
        let (memory, ranges) = (&mut self.memory, &mut self.ranges);
        while !data.is_empty() && !connection.life.is_closing() {
            if connection.input.is_paused {
                if connection.timeouts.has_stopped_reading() && memory.is_input_full(connection) {
                    connection.life.overflow(0);
                }
                connection.input.buffer.keep(data);
                break;
            }
            if connection.input.buffer.is_empty() {
                let consumed = take_commands(connection, data, ranges, memory, context);
                connection.input.buffer.extend(&data[consumed..]);
                break;
            }
            // A command began in earlier bytes: add what is missing, and parse the rest without
            // copying.
            let missing = connection.input.missing_bytes.max(TOP_UP_MIN).min(data.len());
            connection.input.buffer.extend(&data[..missing]);
            data = &data[missing..];
            take_buffered(connection, ranges, memory, context);
        }
        self.table.touch(index);
    }
}
