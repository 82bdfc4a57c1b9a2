//! A blocking connection, with or without TLS.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};

use crate::session::Session;

/// Bytes that are read from the socket, or encrypted, at once.
const STEP_BYTES: usize = 64 << 10;

/// A TCP connection that encrypts if it was made by [`crate::Connector::connect`]. Timeouts are
/// those of [`Self::socket`], and a read may be repeated after one.
#[derive(Debug)]
pub struct Stream {
    socket: TcpStream,
    tls: Option<Box<Tls>>,
}

#[derive(Debug)]
struct Tls {
    session: Session,
    records: Vec<u8>,
    /// Decrypted bytes, of which `read` were handed out.
    plain: Vec<u8>,
    read: usize,
    is_open: bool,
}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Self {
        Self { socket, tls: None }
    }
}

impl Stream {
    /// Completes the handshake of `session`.
    pub(crate) fn shake_hands(mut socket: TcpStream, session: Session) -> io::Result<Self> {
        let mut tls =
            Tls { session, records: Vec::new(), plain: Vec::new(), read: 0, is_open: true };
        loop {
            tls.send(&mut socket, Session::take_records)?;
            if !tls.session.is_handshaking() {
                return Ok(Self { socket, tls: Some(Box::new(tls)) });
            }
            if let Err(error) = tls.receive(&mut socket) {
                // The alert tells the other side why.
                let _ = tls.send(&mut socket, Session::take_records);
                return Err(error);
            }
            if !tls.is_open {
                let text = "the connection was closed during the TLS handshake; check that the \
                            other side has TLS turned on";
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
        }
    }

    /// The socket, for its options. Reading or writing it breaks TLS.
    pub const fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Closes the sending side.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn close_write(&mut self) -> io::Result<()> {
        if let Some(tls) = &mut self.tls {
            tls.send(&mut self.socket, Session::close)?;
        }
        self.socket.shutdown(Shutdown::Write)
    }
}

impl Tls {
    fn send(
        &mut self,
        socket: &mut TcpStream,
        fill: impl FnOnce(&mut Session, &mut Vec<u8>),
    ) -> io::Result<()> {
        self.records.clear();
        fill(&mut self.session, &mut self.records);
        socket.write_all(&self.records)
    }

    /// Reads the socket once. An end without `close_notify` is an ordinary end, because the Redis
    /// protocol shows by itself whether a reply is complete.
    fn receive(&mut self, socket: &mut TcpStream) -> io::Result<()> {
        let mut records = [0; STEP_BYTES];
        let count = socket.read(&mut records)?;
        self.is_open = count > 0 && self.session.decrypt(&records[..count], &mut self.plain)?;
        Ok(())
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.read(buffer) };
        while tls.read == tls.plain.len() && tls.is_open {
            tls.plain.clear();
            tls.read = 0;
            tls.receive(&mut self.socket)?;
        }
        let count = (&tls.plain[tls.read..]).read(buffer)?;
        tls.read += count;
        Ok(count)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.write(bytes) };
        let step = &bytes[..bytes.len().min(STEP_BYTES)];
        tls.send(&mut self.socket, |session, records| session.encrypt(step, records))?;
        Ok(step.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
