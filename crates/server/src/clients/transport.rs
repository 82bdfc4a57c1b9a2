//! The socket of a client and its encryption. All else in a connection sees only plain text.

use std::io;
use std::net::Shutdown;

use coracle_ring::{Chunk, Ring, SocketId};
use socket2::SockRef;

use crate::tls::{Channel, STEP_BYTES, Sent};

/// Flow control: how much the ring may receive from a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Receive {
    Nothing,
    AtMost(usize),
    All,
}

pub(super) struct Transport {
    socket: SocketId,
    tls: Option<Box<Channel>>,
    /// What the ring was last told.
    receive: Receive,
}

impl Transport {
    pub(super) const fn new(socket: SocketId, tls: Option<Box<Channel>>) -> Self {
        Self { socket, tls, receive: Receive::Nothing }
    }

    pub(super) const fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    pub(super) const fn receive(&self) -> Receive {
        self.receive
    }

    /// Tells the ring how much to receive from now on.
    pub(super) fn set_receive(&mut self, receive: Receive, ring: &mut Ring) {
        match receive {
            Receive::AtMost(bytes) => ring.receive_at_most(self.socket, bytes),
            _ if receive == self.receive => {}
            Receive::Nothing => ring.pause_receive(self.socket),
            Receive::All => ring.receive(self.socket),
        }
        self.receive = receive;
    }

    /// As [`Channel::decrypt`]; `None` if the bytes are plain text already.
    #[inline]
    pub(super) fn decrypt(&mut self, data: &[u8], plain: &mut Vec<u8>) -> Option<io::Result<bool>> {
        self.tls.as_mut().map(|tls| tls.decrypt(data, plain))
    }

    /// Hands output to the ring.
    pub(super) fn send(&mut self, output: Vec<Chunk>, ring: &mut Ring) {
        match &mut self.tls {
            Some(tls) => ring.send(self.socket, tls.send(output)),
            None => ring.send(self.socket, output),
        }
    }

    /// Takes what the ring has sent. Returns the output once all of it is sent.
    #[inline]
    pub(super) fn sent(&mut self, chunks: Vec<Chunk>, ring: &mut Ring) -> Option<Vec<Chunk>> {
        let Some(tls) = &mut self.tls else { return Some(chunks) };
        match tls.sent(chunks) {
            Sent::Partly(records) => ring.send(self.socket, records),
            Sent::Completely(output) => return Some(output),
        }
        None
    }

    /// Bytes that have arrived in the socket, and were not received.
    pub(super) fn unread_bytes(&self, ring: &Ring) -> usize {
        ring.unread_bytes(self.socket)
    }

    /// Bytes that the socket has not transmitted.
    pub(super) fn unsent_bytes(&self, ring: &Ring) -> usize {
        ring.unsent_bytes(self.socket)
    }

    /// Bytes that the client's side has not acknowledged.
    pub(super) fn unacknowledged_bytes(&self, ring: &Ring) -> usize {
        ring.unacknowledged_bytes(self.socket)
    }

    /// Whether the connection has ended in both directions.
    pub(super) fn is_reset(&self, ring: &Ring) -> bool {
        ring.socket_fd(self.socket).is_some_and(|it| SockRef::from(&it).peer_addr().is_err())
    }

    /// Whether the kernel has taken a part of an output of so many bytes, given the bytes that it
    /// has taken of the ring's last send.
    pub(super) const fn has_sent_part(&self, output_bytes: usize, taken_bytes: usize) -> bool {
        taken_bytes > 0 || (self.is_encrypted() && output_bytes > STEP_BYTES)
    }

    /// The memory of the encryption.
    pub(super) fn bytes(&self) -> usize {
        self.tls.as_ref().map_or(0, |tls| tls.bytes())
    }

    pub(super) fn shrink(&mut self) {
        self.tls.iter_mut().for_each(|tls| tls.release());
    }

    /// Tells a client with TLS that no reply follows.
    pub(super) fn end_tls(&mut self, ring: &Ring) {
        if let Some((tls, socket)) = self.tls.as_mut().zip(ring.socket_fd(self.socket)) {
            tls.close(socket);
        }
    }

    pub(super) fn shut_down(&self, how: Shutdown, ring: &Ring) {
        if let Some(socket) = ring.socket_fd(self.socket) {
            // This fails only after a reset, which has ended both directions.
            let _ = SockRef::from(&socket).shutdown(how);
        }
    }

    pub(super) fn close(&mut self, ring: &mut Ring) {
        self.end_tls(ring);
        ring.close(self.socket);
    }
}
