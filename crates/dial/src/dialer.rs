//! Opens connections: TCP, TLS if it is wanted, and the login.

use std::fmt;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::time::Duration;

use coracle_engine::Reply;
use coracle_net::resp::{ReplyReader, encode_request};
use coracle_tls::{Authorities, Connector, Identity, Session, Stream};

use crate::access::Access;
use crate::error::{DialError, FileError};
use crate::password::{Password, Secret};
use crate::url::split_endpoint;

/// Longest reply to a greeting.
const LINE_BYTES_MAX: usize = 4096;

/// What a client needs for a connection to any node of one cluster. The default speaks plain text
/// and does not log in.
#[derive(Clone, Default)]
pub struct Dialer {
    user: Option<Vec<u8>>,
    password: Option<Password>,
    tls: Option<Connector>,
    sni: Option<String>,
    may_log_in_later: bool,
    says_hello: bool,
}

impl Dialer {
    /// Reads the files that `access` names.
    ///
    /// # Errors
    /// If one cannot be used.
    pub fn new(access: &Access) -> Result<Self, FileError> {
        Ok(Self {
            user: access.user.clone(),
            password: access.password.as_ref().map(Secret::read).transpose()?,
            tls: access.wants_tls().then(|| connector(access)).transpose()?,
            sni: access.sni.clone(),
            ..Self::default()
        })
    }

    /// For a program that holds its login and its TLS already. The name in `tls` is verified in
    /// place of the host.
    pub fn of(login: Option<(Vec<u8>, Vec<u8>)>, tls: Option<(Connector, Option<String>)>) -> Self {
        let ((user, password), (tls, sni)) = (login.unzip(), tls.unzip());
        let password = password.map(Password);
        Self { user, password, tls, sni: sni.flatten(), ..Self::default() }
    }

    /// The same, but a server that wants a login is no error: the user may still type `AUTH`.
    #[must_use]
    pub fn for_prompt(self) -> Self {
        Self { may_log_in_later: true, ..self }
    }

    /// The same, but it also connects during `CLIENT PAUSE ALL`, which holds a `PING`. It greets
    /// with `HELLO`, which proxies may not know.
    #[must_use]
    pub fn for_operator(self) -> Self {
        Self { says_hello: true, ..self }
    }

    /// The same, but it accepts only a server with exactly the certificate in this file, whatever
    /// its names, dates and authority. `access` is the one that it was made of.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn pinned(self, certificate: &Path, access: &Access) -> Result<Self, FileError> {
        self.trusting(&Authorities::pin(certificate)?, access)
    }

    /// The same with TLS, and with these authorities in place of those of `access`.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn trusting(self, authorities: &Authorities, access: &Access) -> Result<Self, FileError> {
        let tls = Connector::new(authorities, identity(access)?.as_ref());
        Ok(Self { tls: Some(tls), ..self })
    }

    /// Connects to the first address of `HOST:PORT` that accepts, and logs in. `timeout` bounds
    /// each step, and stays set on the socket.
    ///
    /// # Errors
    /// If no connection is ready for commands. The text does not name the endpoint.
    pub fn open(&self, endpoint: &str, timeout: Duration) -> Result<Stream, DialError> {
        self.greet(self.open_without_login(endpoint, timeout, timeout)?)
    }

    /// As [`Self::open`], for a caller that logs in by itself. `connect` bounds the wait for TCP.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_without_login(
        &self,
        endpoint: &str,
        connect: Duration,
        timeout: Duration,
    ) -> Result<Stream, DialError> {
        let malformed = || DialError::Unreachable("it is not of the form HOST:PORT".to_owned());
        let (host, port) = split_endpoint(endpoint).ok_or_else(malformed)?;
        let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
        for address in (host, port).to_socket_addrs()? {
            match TcpStream::connect_timeout(&address, connect) {
                Ok(socket) => return self.begin(socket, host, timeout),
                Err(error) => last = error,
            }
        }
        Err(last.into())
    }

    /// As [`Self::open`], for a `host` that is already resolved to `address`.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_at(
        &self,
        address: SocketAddr,
        host: &str,
        timeout: Duration,
    ) -> Result<Stream, DialError> {
        self.greet(self.begin(TcpStream::connect_timeout(&address, timeout)?, host, timeout)?)
    }

    /// For callers with sockets of their own: the TLS of a connection to `host`, if it is wanted.
    ///
    /// # Errors
    /// If `host` is not a name that a certificate can have.
    pub fn session(&self, host: &str) -> io::Result<Option<Session>> {
        self.tls.as_ref().map(|tls| tls.session(self.name_of(host))).transpose()
    }

    /// The `AUTH` request, to which the reply is `+OK`. It is empty if there is no login.
    pub fn login_request(&self) -> Vec<u8> {
        if self.user.is_none() && self.password.is_none() {
            return Vec::new();
        }
        let password = self.password.as_ref().map_or(&[][..], |password| &password.0);
        request(&[b"AUTH", self.user.as_deref().unwrap_or(b"default"), password])
    }

    fn name_of<'a>(&'a self, host: &'a str) -> &'a str {
        self.sni.as_deref().unwrap_or(host)
    }

    fn begin(&self, socket: TcpStream, host: &str, timeout: Duration) -> Result<Stream, DialError> {
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        match &self.tls {
            Some(tls) => tls.connect(socket, self.name_of(host)).map_err(DialError::of_handshake),
            None => Ok(Stream::from(socket)),
        }
    }

    fn greet(&self, mut stream: Stream) -> Result<Stream, DialError> {
        self.log_in(&mut stream).map(|()| stream)
    }

    /// The kernel also accepts connections for a process that hangs. Only an answer proves that the
    /// process works; until then, a command can still be sent to another endpoint.
    fn log_in(&self, stream: &mut Stream) -> Result<(), DialError> {
        let login = self.login_request();
        // Even with a login: a server that requires TLS must say so before the password is sent.
        if login.is_empty() || self.tls.is_none() {
            let greeting = match self.says_hello {
                true => say_hello(stream),
                false => exchange(stream, &request(&[b"PING"])),
            };
            let refusal = match greeting {
                Err(error) if self.tls.is_none() => return Err(DialError::of_plain_text(&error)),
                refusal => refusal?,
            };
            let may_log_in = self.may_log_in_later || !login.is_empty();
            // Other commands may work where the greeting does not.
            let is_harmless = |error: &String| match error.split(' ').next() {
                Some("NOAUTH") => may_log_in,
                Some("ERR") => error.starts_with("ERR unknown command"),
                code => code != Some("DENIED"),
            };
            refusal
                .filter(|it| !is_harmless(it))
                .map_or(Ok(()), |it| Err(DialError::of_reply(&it)))?;
        }
        if login.is_empty() {
            return Ok(());
        }
        let refusal = match (exchange(stream, &login)?, &self.user, &self.password) {
            // Redis 5 knows no users.
            (Some(error), None, Some(password)) if error.starts_with("ERR wrong number") => {
                exchange(stream, &request(&[b"AUTH", &password.0]))?
            }
            (refusal, ..) => refusal,
        };
        refusal.map_or(Ok(()), |error| Err(DialError::of_reply(&error)))
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.as_deref().map(String::from_utf8_lossy);
        let is_tls = self.tls.is_some();
        f.debug_struct("Dialer").field("user", &user).field("tls", &is_tls).finish_non_exhaustive()
    }
}

fn connector(access: &Access) -> Result<Connector, FileError> {
    let authorities = match &access.cacert {
        Some(file) => Authorities::read(file)?,
        None => Authorities::system(),
    };
    Ok(Connector::new(&authorities, identity(access)?.as_ref()))
}

fn identity(access: &Access) -> Result<Option<Identity>, FileError> {
    Ok(match (&access.cert, &access.key) {
        (Some(cert), key) => Some(Identity::read(cert, key.as_ref().unwrap_or(cert))?),
        (None, Some(key)) => {
            let what = format!("cannot use {}", key.display());
            let (cause, fix) = ("a key needs its certificate", "name that with --cert");
            return Err(FileError { what, cause: cause.to_owned(), fix: fix.to_owned() });
        }
        (None, None) => None,
    })
}

fn request(args: &[&[u8]]) -> Vec<u8> {
    let mut request = Vec::new();
    encode_request(args, &mut request);
    request
}

/// As [`exchange`], for `HELLO`.
fn say_hello(stream: &mut Stream) -> io::Result<Option<String>> {
    match ReplyReader::new(LINE_BYTES_MAX).exchange(stream, &request(&[b"HELLO", b"2"])) {
        Ok(Reply::Error(text)) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(not_redis()),
        other => other.map(|_| None),
    }
}

fn not_redis() -> io::Error {
    io::Error::other("it does not answer as Redis does")
}

/// Sends a request whose reply is one line. Returns the text of an error reply.
fn exchange(stream: &mut Stream, request: &[u8]) -> io::Result<Option<String>> {
    // If this fails, the server may have said why before it closed the connection.
    let sent = stream.write_all(request);
    let mut line = Vec::new();
    while line.last() != Some(&b'\n') {
        // Byte by byte, because what follows the line belongs to the caller.
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        line.push(byte[0]);
        if !b"+-".contains(&line[0]) || line.len() > LINE_BYTES_MAX {
            return Err(not_redis());
        }
    }
    match line.strip_prefix(b"-") {
        Some(error) => Ok(Some(String::from_utf8_lossy(error.trim_ascii_end()).into_owned())),
        None => sent.map(|()| None),
    }
}
