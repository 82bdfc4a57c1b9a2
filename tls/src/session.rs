//! One TLS connection as a codec: records in, plain text out, and the reverse.

use std::io::{self, BufRead as _, Write as _};

use rustls::Connection;

use crate::explain::explain;

/// Plain text that is encrypted at once: a few records, so that they are copied while still cached.
const PIECE_BYTES: usize = 64 << 10;

/// The state of a TLS connection. It keeps no plain text between calls, except what is written
/// before the handshake has ended.
#[derive(Debug)]
pub struct Session(pub(crate) Connection);

/// Whether the first bytes of a connection are those of TLS. No command and no frame begins so.
pub fn is_handshake(first: &[u8]) -> bool {
    /// The content type of a handshake record (RFC 8446 §5.1).
    const HANDSHAKE: u8 = 0x16;
    first.first() == Some(&HANDSHAKE)
}

impl Session {
    /// Takes over a connection, before or after its handshake.
    pub fn new(connection: impl Into<Connection>) -> Self {
        let mut connection = connection.into();
        // The callers limit what they write.
        connection.set_buffer_limit(None);
        Self(connection)
    }

    /// Whether the handshake is still under way.
    pub fn is_handshaking(&self) -> bool {
        self.0.is_handshaking()
    }

    /// Takes received bytes, in pieces of any size, and appends their plain text to `plain`.
    /// Returns whether the other side may send more. During the handshake, [`Self::take_records`]
    /// has the answer afterwards.
    ///
    /// # Errors
    /// The connection is broken and must be closed. The text has cause and fix.
    pub fn decrypt(&mut self, mut records: &[u8], plain: &mut Vec<u8>) -> io::Result<bool> {
        loop {
            let state = self.0.process_new_packets();
            let state =
                state.map_err(|it| io::Error::new(io::ErrorKind::InvalidData, explain(&it)))?;
            let (mut reader, end) =
                (self.0.reader(), plain.len() + state.plaintext_bytes_to_read());
            while plain.len() < end {
                let piece = reader.fill_buf()?;
                let length = piece.len();
                plain.extend_from_slice(piece);
                reader.consume(length);
            }
            if records.is_empty() || state.peer_has_closed() {
                return Ok(!state.peer_has_closed());
            }
            self.0.read_tls(&mut records)?;
        }
    }

    /// Appends `plain`, encrypted, to `records`. Each call ends a record.
    pub fn encrypt(&mut self, plain: &[u8], records: &mut Vec<u8>) {
        for piece in plain.chunks(PIECE_BYTES) {
            // This fails only when the keys of TLS 1.2 are used up. The notice that ends the
            // connection is then among the records.
            let _ = self.0.writer().write_all(piece);
            self.take_records(records);
        }
    }

    /// Appends the notice that nothing follows (`close_notify`).
    pub fn close(&mut self, records: &mut Vec<u8>) {
        self.0.send_close_notify();
        self.take_records(records);
    }

    /// Appends what TLS itself has to send: handshake messages and alerts.
    pub fn take_records(&mut self, records: &mut Vec<u8>) {
        while self.0.wants_write() {
            self.0.write_tls(records).expect("a vector takes all bytes");
        }
    }
}
