//! The record layer of an established connection. Its owner sees what it would see without TLS:
//! plain text that arrives, and one completion for each send.

use std::io;
use std::os::fd::AsFd;

use coracle_ring::Chunk;
use coracle_tls::Session;
use socket2::SockRef;

/// Plain text that is encrypted for one send of the ring. It bounds both the time that a connection
/// takes of a turn, and the memory of its records.
const STEP_BYTES: usize = 512 << 10;
/// Chunks below this size are joined before they are encrypted, because each record costs a header,
/// a tag and an allocation.
const RECORD_BYTES: usize = 16 << 10;

/// An established TLS connection, and the send that is under way.
pub(crate) struct Channel {
    session: Session,
    /// The chunks of the send, of which those before `next` and `offset` bytes of that one are
    /// encrypted.
    plain: Vec<Chunk>,
    next: usize,
    offset: usize,
    /// The buffer of the last step, for the next.
    spare: Vec<u8>,
    /// Capacity of the buffer that the ring has.
    lent_bytes: usize,
}

/// What follows a completed send of the ring.
pub(crate) enum Sent {
    /// These records have to be sent next.
    Partly(Vec<Chunk>),
    /// All of these chunks have been sent.
    Completely(Vec<Chunk>),
}

impl Channel {
    pub(crate) fn new(session: Session) -> Box<Self> {
        let (plain, spare) = (Vec::new(), Vec::new());
        Box::new(Self { session, plain, next: 0, offset: 0, spare, lent_bytes: 0 })
    }

    pub(crate) const fn session(&self) -> &Session {
        &self.session
    }

    /// Replaces `plain` by the plain text of received bytes. Returns whether more may follow.
    ///
    /// # Errors
    /// The connection is broken.
    pub(crate) fn decrypt(&mut self, records: &[u8], plain: &mut Vec<u8>) -> io::Result<bool> {
        plain.clear();
        self.session.decrypt(records, plain)
    }

    /// Begins a send, and returns what the ring has to send first.
    pub(crate) fn send(&mut self, plain: Vec<Chunk>) -> Vec<Chunk> {
        assert!(self.plain.is_empty(), "one send at a time");
        (self.plain, self.next, self.offset) = (plain, 0, 0);
        self.step()
    }

    /// Takes the records that the ring has sent.
    pub(crate) fn sent(&mut self, mut records: Vec<Chunk>) -> Sent {
        if let Some(Chunk::Owned(buffer)) = records.pop() {
            (self.spare, self.lent_bytes) = (buffer, 0);
        }
        if self.next < self.plain.len() {
            Sent::Partly(self.step())
        } else {
            Sent::Completely(std::mem::take(&mut self.plain))
        }
    }

    /// Encrypts a few bytes that bypass [`Self::send`]. No send may be under way.
    pub(crate) fn encrypt(&mut self, plain: &[u8]) -> Vec<u8> {
        let mut records = Vec::new();
        self.session.encrypt(plain, &mut records);
        records
    }

    /// Tells the other side that nothing follows, unless that would cut into a record.
    pub(crate) fn close(&mut self, socket: impl AsFd) {
        if self.plain.is_empty() {
            let mut records = Vec::new();
            self.session.close(&mut records);
            send_at_once(socket, &records);
        }
    }

    /// Memory of the buffers that depend on the traffic.
    pub(crate) const fn bytes(&self) -> usize {
        self.spare.capacity() + self.lent_bytes
    }

    /// Releases the buffer of an idle connection.
    pub(crate) fn release(&mut self) {
        self.spare = Vec::new();
    }

    fn step(&mut self) -> Vec<Chunk> {
        let (mut records, mut joined) = (std::mem::take(&mut self.spare), Vec::new());
        records.clear();
        let mut left = STEP_BYTES;
        while let Some(chunk) = self.plain.get(self.next).filter(|_| left > 0) {
            let rest = &chunk.bytes()[self.offset..];
            let piece = &rest[..rest.len().min(left)];
            left -= piece.len();
            (self.next, self.offset) = match piece.len() == rest.len() {
                true => (self.next + 1, 0),
                false => (self.next, self.offset + piece.len()),
            };
            if piece.len() < RECORD_BYTES && self.plain.len() > 1 {
                let (head, tail) = piece.split_at(piece.len().min(RECORD_BYTES - joined.len()));
                joined.extend_from_slice(head);
                if joined.len() == RECORD_BYTES {
                    self.session.encrypt(&joined, &mut records);
                    joined.clear();
                    joined.extend_from_slice(tail);
                }
            } else {
                self.session.encrypt(&joined, &mut records);
                joined.clear();
                self.session.encrypt(piece, &mut records);
            }
        }
        self.session.encrypt(&joined, &mut records);
        self.lent_bytes = records.capacity();
        vec![Chunk::Owned(records)]
    }
}

/// Sends a few bytes past the ring, and returns whether the buffer of the socket has taken them.
pub(crate) fn send_at_once(socket: impl AsFd, bytes: &[u8]) -> bool {
    let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    SockRef::from(&socket).send_with_flags(bytes, flags).is_ok_and(|sent| sent == bytes.len())
}
