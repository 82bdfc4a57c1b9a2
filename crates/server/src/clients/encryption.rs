//! The border between the socket of a client and its plain text.

use coracle_engine::Reply;
use coracle_ring::{Chunk, Ring};
use coracle_tls::is_handshake;

use super::Clients;
use super::connection::Connection;
use super::context::Context;
use crate::tls::{Channel, NO_TLS};

impl Clients {
    /// Gives a new connection its encryption.
    pub(super) fn begin_tls(&mut self, index: usize, tls: Box<Channel>, context: &mut Context<'_>) {
        let Some(connection) = self.table.get_mut(index) else { return };
        connection.tls = Some(tls);
        self.used.encrypted += 1;
        // Commands may have come with the last message of the handshake.
        self.received(index, &[], context);
    }

    /// Takes bytes that arrived on a connection.
    pub(crate) fn received(&mut self, index: usize, data: &[u8], context: &mut Context<'_>) {
        let Some(connection) = self.table.get_mut(index) else { return };
        let Some(tls) = &mut connection.tls else {
            if connection.state.commands == 0 && is_handshake(data) && connection.is_silent() {
                connection.answer(Reply::error(NO_TLS));
                connection.refuse();
                self.table.touch(index);
            }
            return self.take_input(index, data, context);
        };
        let mut plain = std::mem::take(&mut self.decrypted);
        let outcome = tls.decrypt(data, &mut plain);
        let is_orderly = outcome.is_ok();
        let is_open = outcome.unwrap_or_else(|error| {
            let (core, client) = (context.me.core.0, &connection.state.peer);
            tracing::debug!(target: "net", core, client, %error, "client closed");
            false
        });
        self.take_input(index, &plain, context);
        self.decrypted = plain;
        if !is_open {
            self.ended(index, is_orderly, context.core);
        }
    }
}

impl Connection {
    /// Hands output to the ring.
    pub(super) fn send(&mut self, output: Vec<Chunk>, ring: &mut Ring) {
        match &mut self.tls {
            Some(tls) => ring.send(self.socket, tls.send(output)),
            None => ring.send(self.socket, output),
        }
    }

    /// Tells a client with TLS that no reply follows.
    pub(super) fn end_tls(&mut self, ring: &Ring) {
        if let Some((tls, socket)) = self.tls.as_mut().zip(ring.socket_fd(self.socket)) {
            tls.close(socket);
        }
    }

    /// Whether no part of a command has arrived that is still waiting or being dropped.
    const fn is_silent(&self) -> bool {
        !self.has_input() && !self.life.is_closing()
    }
}
