//! A small blocking client for requests outside the load: greeting, cluster layout, and the check
//! for lost writes.

use std::fmt;
use std::io::{self, Read, Write};
use std::time::Duration;

use coracle_dial::{DialError, Dialer};
use coracle_engine::Reply;
use coracle_net::resp::{self, ReplyParser};
use coracle_tls::Stream;

use crate::address::Address;
use crate::options::UsageError;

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

/// Greets every endpoint. Returns those that answer, and an error for each of the others. A wrong
/// password or certificate is one error here, and not one for each request.
pub(crate) fn greet(
    endpoints: &[String],
    dialer: &Dialer,
) -> anyhow::Result<(Vec<String>, Vec<Unreachable>)> {
    let (mut answering, mut silent) = (Vec::new(), Vec::new());
    for endpoint in endpoints {
        match dialer.open(endpoint, GREETING_TIMEOUT) {
            Ok(_) => answering.push(endpoint.clone()),
            Err(DialError::Refused { cause, fix }) if !fix.is_empty() => {
                return Err(UsageError(format!("{endpoint}: {cause}; {fix}")).into());
            }
            Err(error) => silent.push(Unreachable(format!("{endpoint}: {error}"))),
        }
    }
    if answering.is_empty() {
        let reasons: Vec<_> = silent.into_iter().map(|error| error.0).collect();
        return Err(Unreachable(reasons.join("; ")).into());
    }
    Ok((answering, silent))
}

/// One blocking connection.
#[derive(Debug)]
pub(crate) struct Client {
    stream: Stream,
    parser: ReplyParser,
    input: Vec<u8>,
    consumed: usize,
}

impl Client {
    /// Connects and logs in; `timeout` also bounds every later wait for an answer.
    pub(crate) fn connect(to: &Address, timeout: Duration, dialer: &Dialer) -> io::Result<Self> {
        let stream = dialer.open_at(to.socket, &to.host, timeout).map_err(io::Error::other)?;
        Ok(Self { stream, parser: ReplyParser::new(), input: Vec::new(), consumed: 0 })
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
