//! A small blocking client for requests outside the load: greeting, cluster layout, and the check
//! for lost writes.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use coracle_engine::Reply;
use coracle_net::resp::{self, ReplyParser};

use crate::options::{Options, UsageError};
use crate::password::Password;

/// How long one of several addresses of a name may take to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an endpoint may take to answer a greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(2);

/// Error: the endpoints do not answer. The text says which, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreachable(pub String);

impl fmt::Display for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unreachable: {}", self.0)
    }
}

impl std::error::Error for Unreachable {}

/// Resolves `host:port`; of several addresses, the first that accepts a connection. The error names
/// the endpoint.
pub(crate) fn resolve(endpoint: &str) -> Result<SocketAddr, Unreachable> {
    let addrs = endpoint.to_socket_addrs();
    let why = match addrs.map(|addrs| choose(&addrs.collect::<Vec<_>>())) {
        Ok(Some(addr)) => return Ok(addr),
        Ok(None) => "the name has no address".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Unreachable(format!("{endpoint}: {why}")))
}

/// The first address that accepts a connection. Otherwise the first one, so that connecting to it
/// reports why.
fn choose(addrs: &[SocketAddr]) -> Option<SocketAddr> {
    let (&first, others) = addrs.split_first()?;
    let accepts = |addr: &&SocketAddr| TcpStream::connect_timeout(addr, PROBE_TIMEOUT).is_ok();
    let chosen = if others.is_empty() { None } else { addrs.iter().find(accepts) };
    Some(chosen.copied().unwrap_or(first))
}

/// Greets every endpoint. Returns those that answer, and an error for each of the others. A missing
/// or wrong password is one error here, and not one for each request.
pub(crate) fn greet(options: &Options) -> anyhow::Result<(Vec<String>, Vec<Unreachable>)> {
    let (mut answering, mut silent) = (Vec::new(), Vec::new());
    for endpoint in &options.endpoints {
        match greet_one(endpoint, options.password.as_ref()) {
            Ok(Reply::Error(text)) if options.password.is_some() || text.starts_with("NOAUTH ") => {
                return Err(UsageError(format!(
                    "{endpoint} wants the right password ({text}): name the file that holds it \
                     with --requirepass-file, or set CORACLE_REQUIREPASS"
                ))
                .into());
            }
            Ok(_) => answering.push(endpoint.clone()),
            Err(error) => silent.push(error),
        }
    }
    if answering.is_empty() {
        let reasons: Vec<_> = silent.into_iter().map(|error| error.0).collect();
        return Err(Unreachable(reasons.join("; ")).into());
    }
    Ok((answering, silent))
}

fn greet_one(endpoint: &str, password: Option<&Password>) -> Result<Reply, Unreachable> {
    let addr = resolve(endpoint)?;
    let answer = Client::connect(addr, GREETING_TIMEOUT, None).and_then(|mut client| {
        let Some(password) = password else { return client.call(&[b"PING"]) };
        client.send(&password.request())?;
        client.receive()
    });
    answer.map_err(|error| Unreachable(format!("{endpoint}: {error}")))
}

/// One blocking connection.
#[derive(Debug)]
pub(crate) struct Client {
    stream: TcpStream,
    parser: ReplyParser,
    input: Vec<u8>,
    consumed: usize,
}

impl Client {
    /// Connects and authenticates; `timeout` also bounds every later wait for an answer.
    pub(crate) fn connect(
        addr: SocketAddr,
        timeout: Duration,
        password: Option<&Password>,
    ) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&addr, timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        let mut client =
            Self { stream, parser: ReplyParser::new(), input: Vec::new(), consumed: 0 };
        if let Some(password) = password {
            client.send(&password.request())?;
            if let Reply::Error(text) = client.receive()? {
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
            }
        }
        Ok(client)
    }

    /// Sends one request and waits for its reply.
    pub(crate) fn call(&mut self, args: &[&[u8]]) -> io::Result<Reply> {
        let mut request = Vec::new();
        resp::encode_request(args, &mut request);
        self.send(&request)?;
        self.receive()
    }

    /// Sends encoded requests.
    pub(crate) fn send(&mut self, requests: &[u8]) -> io::Result<()> {
        self.stream.write_all(requests)
    }

    /// Waits for the next reply.
    pub(crate) fn receive(&mut self) -> io::Result<Reply> {
        loop {
            let parsed = self.parser.parse_reply(&self.input[self.consumed..]);
            let parsed = parsed.map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
            if let Some((reply, bytes)) = parsed {
                self.consumed += bytes;
                return Ok(reply);
            }
            self.input.drain(..self.consumed);
            self.consumed = 0;
            let mut more = [0; 1 << 16];
            match self.stream.read(&mut more) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.input.extend_from_slice(&more[..count]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The kernel reports a socket timeout as `EAGAIN`, whose text would mislead.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in time"));
                }
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Where `localhost` is `::1` as well, a server may listen only on the other address.
    #[test]
    fn the_address_that_accepts_is_chosen() {
        let listen = || TcpListener::bind("127.0.0.1:0").expect("a free port");
        let (open, closed) = (listen(), listen());
        let [open_addr, closed_addr] = [&open, &closed].map(|l| l.local_addr().expect("bound"));
        drop(closed);
        assert_eq!(choose(&[closed_addr, open_addr]), Some(open_addr));
        assert_eq!(choose(&[closed_addr]), Some(closed_addr));
        assert_eq!(choose(&[closed_addr, closed_addr]), Some(closed_addr));
        assert_eq!(choose(&[]), None);
    }
}
