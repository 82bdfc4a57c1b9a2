//! The output of a connection, from the replies and messages to the bytes of a send.

pub(super) mod large_replies;
pub(super) mod pushes;
mod replies;
pub(super) mod reply_queue;
pub(super) mod reservations;

use coracle_ring::Chunk;

use self::large_replies::Chunks;
use self::pushes::Pushes;
use super::input::buffer::BUFFER_KEEP;

/// Output that may wait for the reply to `EXEC`.
const HELD_BYTES_MAX: usize = 4 << 10;
/// Bytes of messages that a subscriber may leave unread at any time, beside one long message.
const MESSAGES_HARD_MAX: usize = 32 << 20;

/// What a connection has to send. At most one send is under way.
#[derive(Default)]
pub(super) struct Output {
    /// Encoded replies.
    buffer: Vec<u8>,
    /// The large reply that follows them.
    chunks: Chunks,
    /// Messages for a subscriber. They are sent between the replies of `buffer`.
    pushes: Pushes,
    /// The replies wait for that to `EXEC`, so that a transaction that has arrived whole takes one
    /// send. That ends within a second.
    awaits_exec: bool,
    is_sending: bool,
    /// Bytes of replies that the kernel is sending.
    sent_bytes: usize,
    /// The sequence number after the last reply that was handed to the kernel.
    sent_until: u64,
    /// The buffer of the last send, for reuse.
    spare: Vec<u8>,
}

impl Output {
    pub(super) const fn is_sending(&self) -> bool {
        self.is_sending
    }

    /// The sequence number after the last reply of the newest send.
    pub(super) const fn sent_until(&self) -> u64 {
        self.sent_until
    }

    /// Bytes of replies in the send that is under way.
    pub(super) const fn sending_bytes(&self) -> usize {
        self.sent_bytes
    }

    /// Whether the kernel has taken everything.
    pub(super) const fn is_drained(&self) -> bool {
        !self.has_queued() && !self.is_sending
    }

    /// Bytes of small replies that the next send takes.
    pub(super) const fn encoded_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Bytes of replies that wait for the client.
    pub(super) const fn unread_bytes(&self) -> usize {
        self.buffer.len() + self.chunks.bytes() + self.sent_bytes
    }

    /// Bytes of messages that wait for the client.
    pub(super) const fn message_bytes(&self) -> usize {
        self.pushes.bytes()
    }

    /// Bytes of replies that are not being sent yet, and of all messages.
    pub(super) const fn queued_bytes(&self) -> usize {
        self.buffer.len() + self.chunks.bytes() + self.pushes.bytes()
    }

    pub(super) const fn spare_bytes(&self) -> usize {
        self.spare.capacity()
    }

    /// Whether the client reads its messages so slowly that it must be closed.
    pub(super) const fn is_slow_subscriber(&self) -> bool {
        self.pushes.bytes() > MESSAGES_HARD_MAX + self.pushes.long_bytes()
    }

    /// Records that a message in fragments follows.
    pub(super) fn note_long_message(&mut self, bytes: usize) {
        self.pushes.note_long(bytes);
    }

    /// Lets a short output wait for the reply to an `EXEC`, if that is the only pending command.
    pub(super) const fn await_exec(&mut self, pending_count: usize) {
        self.awaits_exec = pending_count == 1 && self.buffer.len() <= HELD_BYTES_MAX;
    }

    /// Ends that wait, and returns whether there was one.
    pub(super) const fn end_wait(&mut self) -> bool {
        std::mem::replace(&mut self.awaits_exec, false)
    }

    /// Handles a completed send, and keeps its buffer for reuse.
    pub(super) fn sent(&mut self, chunks: Vec<Chunk>) {
        let buffer = chunks.into_iter().find_map(|chunk| match chunk {
            Chunk::Owned(buffer) => Some(buffer),
            Chunk::Shared { .. } => None,
        });
        let mut buffer = buffer.unwrap_or_default();
        (self.is_sending, self.sent_bytes) = (false, 0);
        self.pushes.sent();
        if buffer.capacity() <= BUFFER_KEEP {
            buffer.clear();
            self.spare = buffer;
        }
    }

    /// Releases the memory of empty buffers.
    pub(super) fn shrink(&mut self) {
        self.spare = Vec::new();
        if self.buffer.is_empty() {
            self.buffer = Vec::new();
        }
    }

    const fn has_queued(&self) -> bool {
        !self.buffer.is_empty() || self.pushes.has_queued()
    }
}
