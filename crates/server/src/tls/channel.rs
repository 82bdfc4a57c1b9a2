//! The record layer of an established connection. Its owner sees what it would see without TLS:
//! plain text that arrives, and one completion for each send.

use std::io;
use std::os::fd::AsFd;

use coracle_ring::Chunk;
use coracle_tls::Session;
use socket2::SockRef;

/// Plain text that is encrypted for one send of the ring. It bounds both the time that a connection
/// takes of a turn, and the memory of its records.
pub(crate) const STEP_BYTES: usize = 512 << 10;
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

#[cfg(test)]
mod tests {
    use std::fs;

    use coracle_tls::issue::{Authority, Validity};
    use coracle_tls::{Acceptor, Authorities, ClientCertificates, Connector, Identity, PEER_NAME};
    use tokio_rustls::rustls::ServerConnection;

    use super::*;

    /// Both ends of a connection, after its handshake.
    fn connected() -> [Box<Channel>; 2] {
        let (dir, days) = (tempfile::tempdir().expect("temp dir"), Validity::days(1));
        let (ca, file) = (Authority::new(days), dir.path().join("all.pem"));
        let node = ca.node(&[], PEER_NAME, days).expect("a valid name");
        fs::write(&file, node.key + &node.certificate + &ca.own().certificate).expect("write");
        let (identity, trusted) = (Identity::read(&file, &file), Authorities::read(&file));
        let acceptor = Acceptor::new(&identity.expect("valid"), ClientCertificates::Ignored);
        let client = Connector::new(&trusted.expect("valid"), None).session(PEER_NAME);
        let server = ServerConnection::new(acceptor.config()).expect("a valid configuration");
        let mut ends = [client.expect("a valid name"), Session::new(server)];
        while ends.iter().any(Session::is_handshaking) {
            let mut records = Vec::new();
            ends[0].take_records(&mut records);
            ends[1].decrypt(&records, &mut Vec::new()).expect("a handshake");
            ends.swap(0, 1);
        }
        ends.map(Channel::new)
    }

    /// However a send is cut into chunks, its bytes arrive in order, and no step is long.
    #[test]
    fn a_send_is_encrypted_in_bounded_steps() {
        let cases: &[&[usize]] = &[
            &[1],
            &[STEP_BYTES],
            &[3 * STEP_BYTES + 1],
            &[0, 5, RECORD_BYTES - 5, RECORD_BYTES, 7, 0],
            &[STEP_BYTES - 3, 10, RECORD_BYTES - 1, RECORD_BYTES - 1, STEP_BYTES],
            &[4099; 300],
        ];
        let [mut sender, mut receiver] = connected();
        for &lengths in cases {
            let mut bytes = (0..=250).cycle();
            let parts: Vec<Vec<u8>> =
                lengths.iter().map(|&length| bytes.by_ref().take(length).collect()).collect();
            let mut records = sender.send(parts.iter().cloned().map(Chunk::Owned).collect());
            let (mut received, mut plain) = (Vec::new(), Vec::new());
            let returned = loop {
                assert!(records[0].bytes().len() < STEP_BYTES + STEP_BYTES / 100, "{lengths:?}");
                for piece in records[0].bytes().chunks(5000) {
                    assert!(receiver.decrypt(piece, &mut plain).expect("valid records"));
                    received.extend_from_slice(&plain);
                }
                match sender.sent(records) {
                    Sent::Partly(next) => records = next,
                    Sent::Completely(chunks) => break chunks,
                }
            };
            assert!(received == parts.concat(), "{lengths:?}");
            assert_eq!(returned.len(), lengths.len(), "their buffers are used again");
        }
    }
}
