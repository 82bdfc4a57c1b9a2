//! Tells the engine which replies with popped elements have left (`docs/internals/holds.md`).
//!
//! A reply has left once the kernel has taken it. But a client whose input has ended may be gone,
//! as a worker that has given up on a stalled pop is, and the kernel takes its reply all the same.
//! Such a reply is *in doubt* until the other side acknowledges it, or resets the connection.

use coracle_engine::{ClientId, Core, Delivery};
use coracle_ring::Ring;

use super::output::Output;
use super::output::reply_queue::is_before;
use super::transport::Transport;

/// The socket of a client, and the core that is to hear of its replies.
pub(super) struct Socket<'a> {
    pub(super) client: ClientId,
    pub(super) output: &'a Output,
    pub(super) transport: &'a Transport,
    pub(super) ring: &'a Ring,
    pub(super) core: &'a mut Core,
}

/// Sequence numbers of a connection's commands. Each is that after the last one that is meant.
#[derive(Debug, Default)]
pub(super) struct Deliveries {
    /// The commands that may hold elements.
    held_until: u64,
    /// Those about which the engine has heard all.
    reported_until: u64,
    /// Those whose replies the kernel has taken.
    taken_until: u64,
    /// The bytes of the sends that are in doubt; 0 if none is.
    doubtful_bytes: usize,
}

impl Deliveries {
    pub(super) const fn note_held(&mut self, until: u64) {
        self.held_until = until;
    }

    /// Records that no reply is sent from this sequence number on, although later output may be.
    pub(super) fn mute_from(&mut self, sequence: u64) {
        self.held_until = self.held_until.min(sequence);
    }

    #[inline]
    pub(super) const fn are_open(&self) -> bool {
        self.reported_until < self.held_until
    }

    /// Whether the connection must stay open for the answer of the other side.
    #[inline]
    pub(super) const fn are_in_doubt(&self) -> bool {
        self.doubtful_bytes > 0 && self.are_open()
    }

    /// Takes a send of so many bytes to a client whose input has ended.
    pub(super) const fn note_doubtful(&mut self, bytes: usize) {
        if self.are_open() {
            self.doubtful_bytes += bytes;
        }
    }

    /// Takes a send that is complete.
    #[inline(never)]
    pub(super) fn note_sent(&mut self, mut socket: Socket<'_>) {
        self.taken_until = socket.output.sent_until();
        match self.doubtful_bytes {
            0 => self.report(self.taken_until, Delivery::Sent, &mut socket),
            _ => self.settle_doubt(&mut socket),
        }
    }

    /// Takes the end of all sending. `has_begun`: the kernel has a part of the last send.
    #[cold]
    pub(super) fn end(&mut self, has_begun: bool, mut socket: Socket<'_>) {
        if !has_begun && socket.output.is_sending() {
            self.doubtful_bytes = self.doubtful_bytes.saturating_sub(socket.output.sending_bytes());
        }
        if self.are_in_doubt() {
            self.settle_doubt(&mut socket);
        }
        if has_begun || self.are_in_doubt() {
            let until = if has_begun { socket.output.sent_until() } else { self.taken_until };
            self.report(until, Delivery::Unknown, &mut socket);
        }
        self.stop();
    }

    fn settle_doubt(&mut self, socket: &mut Socket<'_>) {
        let unacknowledged = socket.transport.unacknowledged_bytes(socket.ring);
        if unacknowledged == 0 {
            self.doubtful_bytes = 0;
            self.report(self.taken_until, Delivery::Sent, socket);
        } else if unacknowledged >= self.doubtful_bytes && socket.transport.is_reset(socket.ring) {
            self.stop();
        }
    }

    /// What the engine has not heard of by now never leaves.
    const fn stop(&mut self) {
        self.reported_until = u64::MAX;
    }

    fn report(&mut self, until: u64, delivery: Delivery, socket: &mut Socket<'_>) {
        let until = until.min(self.held_until);
        if until > self.reported_until {
            socket.core.note_replies(socket.client, delivery, &|token| is_before(token, until));
            self.reported_until = until;
        }
    }
}
