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
        // A broken session repeats its error, so one that was held back below is reported here.
        self.session.decrypt(&[], &mut self.plain)?;
        let mut records = [0; STEP_BYTES];
        let count = read_uninterrupted(socket, &mut records)?;
        match self.session.decrypt(&records[..count], &mut self.plain) {
            Ok(is_open) => self.is_open = is_open && count > 0,
            // What precedes a faulty record is authentic, and may be all that the caller needs.
            // Redis 8 sends a dump from a child process; the parent then closes with a record whose
            // sequence number is outdated.
            Err(_) if !self.plain.is_empty() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// A read with a timeout fails with `EINTR` even without a signal handler, when the process is
/// suspended and resumed.
fn read_uninterrupted(mut socket: impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match socket.read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return read_uninterrupted(&self.socket, buffer) };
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

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::{fs, thread};

    use rustls::ServerConnection;

    use super::*;
    use crate::issue::{Authority, Validity};
    use crate::{Acceptor, Authorities, ClientCertificates, Connector, Identity};

    /// A client and its server, after their handshake.
    fn connected() -> io::Result<(Stream, Stream)> {
        let (dir, day) = (tempfile::tempdir()?, Validity::days(1));
        let (ca, file) = (Authority::new(day), dir.path().join("all.pem"));
        let node = ca.node(&["db"], "db", day).expect("a valid name");
        fs::write(&file, node.key + &node.certificate + &ca.own().certificate)?;
        let connector = Connector::new(&Authorities::read(&file).expect("valid"), None);
        let identity = Identity::read(&file, &file).expect("valid");
        let config = Acceptor::new(&identity, ClientCertificates::Ignored).config();
        let session = Session::new(ServerConnection::new(config).expect("valid"));
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let socket = TcpStream::connect(listener.local_addr()?)?;
        let server = thread::spawn(move || Stream::shake_hands(listener.accept()?.0, session));
        Ok((connector.connect(socket, "db")?, server.join().expect("no panic")?))
    }

    /// A tool that was suspended during its handshake failed when it was resumed.
    #[test]
    fn a_read_is_repeated_after_a_signal_but_not_after_a_timeout() {
        struct Failing(Vec<io::ErrorKind>);
        impl Read for Failing {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(self.0.remove(0).into())
            }
        }
        let (signal, timeout) = (io::ErrorKind::Interrupted, io::ErrorKind::WouldBlock);
        let result = read_uninterrupted(Failing(vec![signal, signal, timeout]), &mut [0]);
        assert_eq!(result.map_err(|error| error.kind()), Err(timeout));
    }

    /// `import --from` lost the end of a dump that arrived together with the faulty record.
    #[test]
    fn text_before_a_faulty_record_is_read_and_text_behind_it_is_not() -> io::Result<()> {
        for length in [0, 1, 5000, 20_000] {
            let (mut client, mut server) = connected()?;
            let session = &mut server.tls.as_mut().expect("it encrypts").session;
            let (sent, mut records) = (vec![b'x'; length], Vec::new());
            session.encrypt(&sent, &mut records);
            session.encrypt(b"faulty", &mut records);
            *records.last_mut().expect("a record") ^= 1;
            session.encrypt(b"behind", &mut records);
            server.socket.write_all(&records)?;

            let mut received = Vec::new();
            // The server stays silent, so neither error may wait for the socket.
            for _ in 0..2 {
                let error = client.read_to_end(&mut received).expect_err("a record is faulty");
                assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{length}: {error}");
                assert!(received == sent, "{} of {length} bytes", received.len());
            }
        }
        Ok(())
    }
}
