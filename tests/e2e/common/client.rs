//! A raw client of the Redis protocol: one connection, no retries, no redirects.

use std::fmt::Debug;
use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::str::FromStr;
use std::time::Duration;

use coracle_dial::{Connection, Info};
use coracle_engine::Reply;
use coracle_tls::Connector;

/// Longest reply that a test expects.
const REPLY_BYTES_MAX: usize = 64 << 20;
/// How long a reply may take.
const REPLY_MAX: Duration = Duration::from_secs(30);

/// One connection.
pub struct Client(Connection);

impl Client {
    /// Connects to a port on loopback.
    pub fn connect(port: u16) -> io::Result<Self> {
        Self::connect_to(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
    }

    /// Connects to any address.
    pub fn connect_to(address: SocketAddr) -> io::Result<Self> {
        Self::connect_with(address, None)
    }

    /// The same, with TLS if there is a connector.
    pub fn connect_with(address: SocketAddr, tls: Option<&Connector>) -> io::Result<Self> {
        // Not by a dialer, which would turn the errors of the socket into advice.
        let socket = TcpStream::connect_timeout(&address, Duration::from_secs(2))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(REPLY_MAX))?;
        let stream = match tls {
            Some(tls) => tls.connect(socket, &address.ip().to_string())?,
            None => socket.into(),
        };
        let connection = Connection::new(stream, REPLY_BYTES_MAX);
        connection.set_timeout(REPLY_MAX).map(|()| Self(connection))
    }

    /// Asks for bucket order, in which each pipelined write is a log entry of its own.
    pub fn in_bucket_order(mut self) -> Self {
        assert_eq!(self.run("KV.ORDER BUCKET"), Reply::OK);
        self
    }

    /// Changes how long a reply may take.
    pub fn reply_within(&mut self, limit: Duration) {
        self.0.set_timeout(limit).expect("set a timeout");
    }

    /// Sends a command and waits for its reply.
    pub fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> io::Result<Reply> {
        self.send(args)?;
        self.reply()
    }

    /// [`Self::call`] for a command without spaces in its arguments; panics without a reply.
    pub fn run(&mut self, line: &str) -> Reply {
        let args: Vec<&str> = line.split_whitespace().collect();
        self.call(&args).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// Sends a command.
    pub fn send<A: AsRef<[u8]>>(&mut self, args: &[A]) -> io::Result<()> {
        self.0.send(&args.iter().map(AsRef::as_ref).collect::<Vec<_>>());
        self.0.flush()
    }

    /// Sends any bytes.
    pub fn send_raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.send_encoded(bytes);
        self.0.flush()
    }

    /// Says that nothing more will be sent.
    pub fn finish(&mut self) -> io::Result<()> {
        self.0.close_write()
    }

    /// Waits for the next reply. The end of the connection is an error.
    pub fn reply(&mut self) -> io::Result<Reply> {
        self.0.poll()
    }

    /// The next `count` bytes, whatever they are.
    pub fn read_exact(&mut self, count: usize) -> io::Result<Vec<u8>> {
        let (mut bytes, stream) = self.0.raw();
        let had = bytes.len();
        assert!(had <= count, "{had} bytes are there, only {count} wanted");
        bytes.resize(count, 0);
        stream.read_exact(&mut bytes[had..])?;
        Ok(bytes)
    }

    /// Everything until the server closes the connection; an error if it does not.
    pub fn read_to_close(&mut self) -> io::Result<Vec<u8>> {
        let (mut bytes, stream) = self.0.raw();
        match stream.read_to_end(&mut bytes) {
            // A server that closes with unread input resets the connection.
            Err(error) if error.kind() != io::ErrorKind::ConnectionReset => Err(error),
            _ => Ok(bytes),
        }
    }

    /// A line of `CLUSTER INFO`, or of `INFO` on a port that hides its cluster.
    pub fn info_line(&mut self, name: &str) -> io::Result<String> {
        let reply = match self.call(&["CLUSTER", "INFO"])? {
            Reply::Error(text) if text.contains("disabled") => self.call(&["INFO", "cluster"])?,
            reply => reply,
        };
        Ok(Info::of(&reply).get(name).unwrap_or_default())
    }

    /// A field of `INFO`, which must be there.
    pub fn info<T: FromStr<Err: Debug>>(&mut self, name: &str) -> T {
        let info = Info::of(&self.run("INFO"));
        info.text(name).unwrap_or_else(|| panic!("no {name} in {info:?}")).parse().expect(name)
    }
}

/// The text of a reply that has one, else its debug form.
pub fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Verbatim(text) | Reply::Error(text) => text.clone(),
        Reply::Status(text) => (*text).to_owned(),
        other => format!("{other:?}"),
    }
}

/// The strings and numbers of a reply, with spaces between them and `_` for a null. They are the
/// same in both protocols.
pub fn words(reply: &Reply) -> String {
    let parts: Vec<_> = match reply {
        Reply::Array(items) | Reply::Set(items) => items.iter().map(words).collect(),
        Reply::Map(pairs) => pairs.iter().flat_map(|(a, b)| [words(a), words(b)]).collect(),
        Reply::Integer(number) => return number.to_string(),
        Reply::Double(number) => return number.to_string(),
        Reply::Null => return "_".to_owned(),
        other => return text(other),
    };
    parts.join(" ").trim_end().to_owned()
}

/// A reply with a value.
pub fn bulk(text: &str) -> Reply {
    Reply::Bulk(text.as_bytes().to_vec())
}
