//! Published messages on their way to a subscriber. A message is encoded once, and its bytes are
//! shared by all subscribers of the core until the kernel has them.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

use coracle_ring::Chunk;

/// Memory that each piece takes in the queue of a subscriber, and while it is sent.
const EACH_BYTES: usize = 64;

/// The memory of a core's undelivered messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backlog(Rc<Cell<usize>>);

impl Backlog {
    pub(crate) fn bytes(&self) -> usize {
        self.0.get()
    }

    /// Makes a piece, which counts until its last subscriber has dropped it.
    pub(crate) fn piece(&self, bytes: &[u8]) -> Rc<Piece> {
        self.shared_piece(Chunk::Shared { bytes: bytes.into(), start: 0, end: bytes.len() })
    }

    /// The same of a [`Chunk::Shared`], without a copy.
    pub(crate) fn shared_piece(&self, chunk: Chunk) -> Rc<Piece> {
        self.0.update(|used| used + chunk.bytes().len() + EACH_BYTES);
        Rc::new(Piece { chunk, backlog: self.clone() })
    }
}

/// An encoded message, or a part of one.
#[derive(Debug)]
pub(crate) struct Piece {
    chunk: Chunk,
    backlog: Backlog,
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.backlog.0.update(|used| used - self.chunk.bytes().len() - EACH_BYTES);
    }
}

/// One subscriber's share in a piece.
#[derive(Debug)]
struct Share(Rc<Piece>);

impl Share {
    fn new(piece: &Rc<Piece>) -> Self {
        piece.backlog.0.update(|used| used + EACH_BYTES);
        Self(Rc::clone(piece))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.0.backlog.0.update(|used| used - EACH_BYTES);
    }
}

/// The undelivered messages of one connection.
#[derive(Debug, Default)]
pub(crate) struct Pushes {
    /// Each waits until the commands before this sequence number are answered.
    deferred: VecDeque<(u64, Share)>,
    /// Each follows so many bytes of the connection's buffer of replies.
    queued: Vec<(usize, Share)>,
    sending: Vec<Share>,
    bytes: usize,
    long_bytes: usize,
}

impl Pushes {
    /// Bytes that the client has not read, as far as the node knows.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The length of the longest message in fragments, since the client last had read everything.
    pub(crate) const fn long_bytes(&self) -> usize {
        self.long_bytes
    }

    /// Records that a message in fragments follows.
    pub(crate) fn note_long(&mut self, bytes: usize) {
        self.long_bytes = self.long_bytes.max(bytes);
    }

    /// Whether something can be sent.
    pub(crate) const fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Adds a piece that follows the replies to the commands before `after`.
    pub(crate) fn push(&mut self, piece: &Rc<Piece>, after: u64) {
        self.bytes += piece.chunk.bytes().len();
        self.deferred.push_back((after, Share::new(piece)));
    }

    /// Queues what has waited for the commands before `answered`, behind `offset` bytes of replies.
    pub(crate) fn release(&mut self, answered: u64, offset: usize) {
        while let Some((_, share)) = self.deferred.pop_front_if(|(after, _)| *after <= answered) {
            self.queued.push((offset, share));
        }
    }

    /// Merges the queued pieces into the connection's replies, for one send.
    pub(crate) fn merge(&mut self, replies: Vec<u8>) -> Vec<Chunk> {
        if self.queued.is_empty() {
            return vec![Chunk::Owned(replies)];
        }
        let (mut chunks, mut start) = (Vec::with_capacity(self.queued.len() + 1), 0);
        for (offset, share) in std::mem::take(&mut self.queued) {
            if offset > start {
                chunks.push(Chunk::Owned(replies[start..offset].to_vec()));
                start = offset;
            }
            chunks.push(share.0.chunk.clone());
            self.sending.push(share);
        }
        if start < replies.len() {
            chunks.push(Chunk::Owned(replies[start..].to_vec()));
        }
        chunks
    }

    /// Handles a completed send.
    pub(crate) fn sent(&mut self) {
        for share in std::mem::take(&mut self.sending) {
            self.bytes -= share.0.chunk.bytes().len();
        }
        if self.bytes == 0 {
            self.deferred.shrink_to(4);
            self.long_bytes = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_keep_their_place_among_replies() {
        let (backlog, mut pushes) = (Backlog::default(), Pushes::default());
        pushes.push(&backlog.piece(b"A"), 0);
        pushes.release(0, 2);
        pushes.push(&backlog.piece(b"B"), 1);
        pushes.push(&backlog.piece(b"C"), 0);
        pushes.release(0, 3);
        pushes.release(1, 4);
        let chunks = pushes.merge(b"12345".to_vec());
        assert_eq!(chunks.iter().map(Chunk::bytes).collect::<Vec<_>>().concat(), b"12A34BC5");
        assert_eq!(pushes.bytes(), 3);
        pushes.sent();
        assert_eq!((pushes.bytes(), backlog.bytes()), (0, 0));
    }

    #[test]
    fn a_message_counts_once_until_its_last_subscriber_is_gone() {
        let backlog = Backlog::default();
        let mut subscribers: Vec<_> = (0..100).map(|_| Pushes::default()).collect();
        let piece = backlog.piece(&vec![0; 1 << 20]);
        subscribers.iter_mut().for_each(|pushes| pushes.push(&piece, 0));
        drop(piece);
        assert_eq!(backlog.bytes(), (1 << 20) + 101 * EACH_BYTES);
        subscribers.truncate(1);
        assert_eq!(backlog.bytes(), (1 << 20) + 2 * EACH_BYTES);
        subscribers.clear();
        assert_eq!(backlog.bytes(), 0);
    }
}
