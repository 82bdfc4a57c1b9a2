//! One TLS connection as a codec: records in, plain text out, and the reverse.

use std::io::{self, BufRead as _, IoSlice, Write};

use rustls::Connection;

use crate::explain::explain;

/// Plain text that is encrypted at once: a few records, so that they are copied while still cached.
const PIECE_BYTES: usize = 64 << 10;
/// Longest single copy. For longer ones glibc uses `rep movsb`, which on AMD's processors is many
/// times slower if the target is a few bytes further into its page than the source. The header of a
/// record shifts it by just that much.
const COPY_BYTES: usize = 2 << 10;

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
    /// The connection is broken and must be closed. The text has cause and fix. `plain` has
    /// received the text of all records before the faulty one.
    pub fn decrypt(&mut self, mut records: &[u8], plain: &mut Vec<u8>) -> io::Result<bool> {
        loop {
            let state = self.0.process_new_packets();
            let mut reader = self.0.reader();
            while let Ok(piece @ [_, ..]) = reader.fill_buf() {
                let length = piece.len();
                append(plain, piece);
                reader.consume(length);
            }
            let state =
                state.map_err(|it| io::Error::new(io::ErrorKind::InvalidData, explain(&it)))?;
            if records.is_empty() || state.peer_has_closed() {
                return Ok(!state.peer_has_closed());
            }
            self.0.read_tls(&mut records)?;
        }
    }

    /// Appends `plain`, encrypted, to `records`. Each call ends a record.
    pub fn encrypt(&mut self, plain: &[u8], records: &mut Vec<u8>) {
        for piece in plain.chunks(PIECE_BYTES) {
            let mut slices = [IoSlice::new(&[]); PIECE_BYTES / COPY_BYTES];
            let parts = piece.chunks(COPY_BYTES);
            let count = parts.len();
            slices.iter_mut().zip(parts).for_each(|(slice, part)| *slice = IoSlice::new(part));
            // This fails only when the keys of TLS 1.2 are used up. The notice that ends the
            // connection is then among the records.
            let _ = self.0.writer().write_vectored(&slices[..count]);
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
            self.0.write_tls(&mut Appender(records)).expect("a vector takes all bytes");
        }
    }
}

/// Writes by [`append`].
struct Appender<'a>(&'a mut Vec<u8>);

impl Write for Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        append(self.0, bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn append(target: &mut Vec<u8>, bytes: &[u8]) {
    target.reserve(bytes.len());
    bytes.chunks(COPY_BYTES).for_each(|part| target.extend_from_slice(part));
}
