//! Pipelined connections to the plain ports of a cluster.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use coracle_control::Configuration;
use coracle_dial::{DialError, Dialer, advice};
use coracle_engine::Reply;
use coracle_net::resp::{ReplyReader, encode_request};
use coracle_setup::error_kind::ErrorKind;
use coracle_setup::fatal::{Exit, Fatal};
use coracle_tls::Stream;

/// For a connection, and for the first sign that a process serves it. A node delays logins from a
/// machine that has guessed.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// A healthy node answers or gives up within a few seconds.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// How long [`Cluster::call`] tries. An election or a restart takes less.
const RETRY_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const REPLY_BYTES_MAX: usize = 512 << 20;

/// How to reach a cluster.
#[derive(Debug)]
pub struct Cluster {
    endpoints: Vec<String>,
    dialer: Dialer,
    /// Connections go to the endpoints in turn, which spreads them and passes a node that hangs.
    next: AtomicUsize,
}

impl Cluster {
    /// `endpoints` are plain ports, as `HOST:PORT`. Nothing is connected yet.
    pub const fn new(endpoints: Vec<String>, dialer: Dialer) -> Self {
        Self { endpoints, dialer, next: AtomicUsize::new(0) }
    }

    /// Connects to the next endpoint that answers.
    ///
    /// # Errors
    /// [`Exit::Unreachable`] if none does; [`Exit::Failed`] if a login or a certificate is refused.
    pub fn connect(&self) -> Result<Connection, Fatal> {
        let (first, mut causes) = (self.next.fetch_add(1, Ordering::Relaxed), Vec::new());
        let mut refusal = None;
        for step in 0..self.endpoints.len() {
            let endpoint = &self.endpoints[(first + step) % self.endpoints.len()];
            match Connection::open(endpoint, &self.dialer) {
                Ok(connection) => return Ok(connection),
                // It may be the only node whose certificate has expired.
                Err(DialError::Refused { cause, fix }) => {
                    let what = format!("cannot connect to {endpoint}");
                    refusal.get_or_insert(Fatal::failed(what, cause, fix));
                }
                Err(error) => causes.push(format!("{endpoint}: {error}")),
            }
        }
        refusal.map_or(Ok(()), Err)?;
        let fix = "name the plain port of a running node with --endpoints";
        Err(Fatal::new(Exit::Unreachable, "cannot reach the cluster", causes.join("; "), fix))
    }

    /// Executes a command that may be executed twice, through elections and restarts. An error
    /// that another attempt would not change is a reply.
    ///
    /// # Errors
    /// If the cluster cannot be reached at all, or has not answered for half a minute.
    pub fn call(&self, args: &[&[u8]]) -> Result<Reply, Fatal> {
        let (deadline, mut connection) = (Instant::now() + RETRY_MAX, self.connect());
        connection.as_ref().map_err(Fatal::clone)?;
        loop {
            let cause = match connection.map(|mut it| it.call(args)) {
                Ok(Ok(Reply::Error(text))) if is_transient(&text) => text,
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(error)) => error.to_string(),
                Err(fatal) => fatal.cause,
            };
            if Instant::now() >= deadline {
                let fix = "see what `coracle ctl status` says";
                return Err(Fatal::failed("the cluster does not serve", cause, fix));
            }
            std::thread::sleep(RETRY_PAUSE);
            connection = self.connect();
        }
    }

    /// The newest configuration that one node knows.
    ///
    /// # Errors
    /// As [`Self::call`], and if the cluster has no configuration.
    pub fn configuration(&self) -> Result<Configuration, Fatal> {
        let deadline = Instant::now() + RETRY_MAX;
        let cause = loop {
            match self.call(&[b"KV.CONFIG", b"GET"])? {
                Reply::Bulk(json) => match Configuration::decode(&json) {
                    Ok(configuration) if configuration.number > 0 => return Ok(configuration),
                    Ok(_) => {}
                    Err(error) => break error.to_string(),
                },
                Reply::Error(text) => break text,
                _ => {}
            }
            if Instant::now() >= deadline {
                break "it has none yet".to_owned();
            }
            std::thread::sleep(RETRY_PAUSE);
        };
        let fix = "check that the endpoints are Coracle nodes of this version, and that all run";
        let fix = advice(&cause).unwrap_or(fix);
        Err(Fatal::failed("cannot read the configuration of the cluster", cause, fix))
    }
}

/// Whether an error reply may be another one if the command is sent again.
pub(crate) fn is_transient(error: &str) -> bool {
    let kind = ErrorKind::of(error);
    kind.is_retryable() || kind == ErrorKind::Uncertain
}

/// A connection to one node. After an error it sends nothing more, and returns only errors.
///
/// It asks for bucket order, so pipelined commands on different buckets take effect in any order.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    unsent: Vec<u8>,
    replies: ReplyReader,
}

impl Connection {
    fn open(endpoint: &str, dialer: &Dialer) -> Result<Self, DialError> {
        let stream = dialer.open(endpoint, CONNECT_MAX)?;
        let replies = ReplyReader::new(REPLY_BYTES_MAX);
        let mut connection = Self { stream, unsent: Vec::new(), replies };
        // Any reply will do: older nodes have only this order, and a refusal costs only speed.
        connection.call(&[b"KV.ORDER", b"BUCKET"])?;
        connection.stream.socket().set_read_timeout(Some(SILENCE_MAX))?;
        connection.stream.socket().set_write_timeout(Some(SILENCE_MAX))?;
        Ok(connection)
    }

    /// Queues a command. It leaves with the next [`Self::receive`].
    pub fn send(&mut self, args: &[&[u8]]) {
        encode_request(args, &mut self.unsent);
    }

    /// Queues commands that [`encode_request`] has encoded.
    pub(crate) fn send_encoded(&mut self, commands: &[u8]) {
        self.unsent.extend_from_slice(commands);
    }

    /// Sends what is queued, and waits for the next reply.
    ///
    /// # Errors
    /// If the connection ends or stays silent.
    pub fn receive(&mut self) -> io::Result<Reply> {
        let reply = self.replies.exchange(&mut self.stream, &self.unsent);
        self.unsent.clear();
        reply
    }

    /// Executes one command.
    ///
    /// # Errors
    /// As [`Self::receive`].
    pub fn call(&mut self, args: &[&[u8]]) -> io::Result<Reply> {
        self.send(args);
        self.receive()
    }
}
