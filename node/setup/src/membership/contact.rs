//! A node as a blocking client of other nodes: it reads and stores configurations.

use std::io;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::{Duration, Instant};

use coracle_control::{Change, Configuration};
use coracle_engine::{NodeInfo, Reply};
use coracle_net::resp::{ReplyReader, encode_request};
use coracle_tls::Stream;

use super::candidate::{Candidate, NO_CLUSTER};
use crate::config::Config;
use crate::error_kind::ErrorKind;
use crate::fatal::{Exit, Fatal};
use crate::password::{Login, PeerSecrets};
use crate::security::{LiveSecurity, PeerTls, Security, TLS_REQUIRED};

const CONNECT_MAX: Duration = Duration::from_secs(1);
/// A healthy node gives up a command sooner.
const REPLY_MAX: Duration = Duration::from_secs(5);
const REPLY_BYTES_MAX: usize = 16 << 20;
/// How long a node waits for its cluster, whose nodes may be starting too.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const SAME_TLS: &str = "give this node a certificate, and the `tls` settings of the others";

/// The failure of a request to another node.
#[derive(Debug)]
pub(super) enum Failure {
    /// Transient: it may work later, or through another node.
    Passing(String),
    /// Permanent: an operator has to act.
    Lasting(Fatal),
}

/// The cluster name and the credentials with which to connect to other nodes.
#[derive(Debug)]
pub(super) struct Contacts {
    cluster: String,
    login: Option<Login>,
    security: LiveSecurity,
}

/// A connection to a node of this cluster.
pub(super) struct Contact {
    stream: Stream,
    replies: ReplyReader,
    /// Its reply to `INFO`.
    info: String,
}

/// What is at an address of a `join` list.
pub(super) enum Probe {
    /// A node of the cluster with this name and configuration.
    Member(String, Box<Configuration>),
    /// An empty node that looks for its cluster.
    Waiting(Candidate),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        let is_silent = error.kind() == io::ErrorKind::WouldBlock;
        Self::Passing(if is_silent { "no answer".to_owned() } else { error.to_string() })
    }
}

impl From<Fatal> for Failure {
    fn from(fatal: Fatal) -> Self {
        Self::Lasting(fatal)
    }
}

/// The failure of an attempt that rests on an outdated configuration.
pub(super) fn overtaken() -> Failure {
    Failure::Passing("the configuration has just changed".to_owned())
}

/// The plain ports of `nodes`, without that of this node.
pub(super) fn others(nodes: &[NodeInfo], config: &Config) -> Vec<String> {
    nodes.iter().filter(|node| node.id != config.id).map(endpoint).collect()
}

/// The plain port of a node.
pub(super) fn endpoint(node: &NodeInfo) -> String {
    format!("{}:{}", node.host, node.plain_port)
}

/// The error after [`PATIENCE`].
pub(super) fn no_answer(cause: String) -> Fatal {
    Fatal::failed(
        format!("the cluster has not answered within {PATIENCE:?}"),
        cause,
        "start its nodes, or name plain ports of running nodes in `join` (--join)",
    )
}

impl Contacts {
    pub(super) fn new(config: &Config) -> Self {
        let security = config.security.clone();
        Self { cluster: config.cluster.clone(), login: config.login.clone(), security }
    }

    /// Retries [`Self::ask_any`] for up to [`PATIENCE`].
    pub(super) fn insist<T>(
        &self,
        endpoints: &[String],
        ask: impl Fn(&mut Contact) -> Result<T, Failure>,
    ) -> Result<T, Fatal> {
        let (began, mut logged) = (Instant::now(), String::new());
        loop {
            let cause = match self.ask_any(endpoints, &ask) {
                Ok(answer) => return Ok(answer),
                Err(Failure::Lasting(fatal)) => return Err(fatal),
                Err(Failure::Passing(cause)) => cause,
            };
            if began.elapsed() > PATIENCE {
                return Err(no_answer(cause));
            }
            if cause != logged {
                tracing::info!(target: "node", "waiting for the cluster: {cause}");
                logged = cause;
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    /// Asks one node after the other until one answers.
    pub(super) fn ask_any<T>(
        &self,
        endpoints: &[String],
        ask: impl Fn(&mut Contact) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (mut causes, mut lasting) = (Vec::new(), None);
        for endpoint in endpoints {
            match self.connect(endpoint).and_then(|mut contact| ask(&mut contact)) {
                Ok(answer) => return Ok(answer),
                Err(Failure::Passing(cause)) => causes.push(format!("{endpoint}: {cause}")),
                Err(failure) => lasting = lasting.or(Some(failure)),
            }
        }
        Err(lasting.unwrap_or_else(|| Failure::Passing(causes.join("; "))))
    }

    /// Connects to a node, and checks that it has this cluster's name and secret.
    pub(super) fn connect(&self, endpoint: &str) -> Result<Contact, Failure> {
        let mut contact = self.open(endpoint)?;
        if !contact.read_info()? {
            return Err(Failure::Passing("it has no cluster yet".to_owned()));
        }
        let name = contact.cluster(endpoint)?;
        if name == self.cluster {
            return Ok(contact);
        }
        let cause = format!("its cluster is {name:?}, this node's is {:?}", self.cluster);
        Err(foreign(endpoint, cause).into())
    }

    /// Finds out whether a node waits, or which cluster it belongs to.
    pub(super) fn probe(&self, endpoint: &str) -> Result<Probe, Failure> {
        let mut contact = self.open(endpoint)?;
        if contact.read_info()? {
            let name = contact.cluster(endpoint)?.to_owned();
            contact.check_joinable()?;
            let starting = || Failure::Passing("it has no configuration yet".to_owned());
            return Ok(Probe::Member(name, Box::new(contact.followed()?.ok_or_else(starting)?)));
        }
        let Reply::Bulk(json) = contact.call(&[b"KV.INIT", b"STATE"])? else {
            return Err(Failure::Passing("it does not say what it waits for".to_owned()));
        };
        Ok(Probe::Waiting(serde_json::from_slice(&json).map_err(io::Error::other)?))
    }

    fn open(&self, endpoint: &str) -> Result<Contact, Failure> {
        let security = self.security.current();
        let (stream, replies) = (dial(endpoint, &security)?, ReplyReader::new(REPLY_BYTES_MAX));
        let mut contact = Contact { stream, replies, info: String::new() };
        self.log_in(&mut contact, endpoint, &security.peer_secrets)?;
        Ok(contact)
    }

    /// Logs in as the user `node`. The other node may be a step behind in a change of the secret,
    /// so each secret is tried, and the client password as long as that is one.
    fn log_in(
        &self,
        contact: &mut Contact,
        endpoint: &str,
        secrets: &PeerSecrets,
    ) -> Result<(), Failure> {
        // Before any secret is sent in plain text to a cluster that is meant to have none.
        if matches!(contact.exchange(&[b"PING"])?, Reply::Error(it) if it.starts_with(TLS_REQUIRED))
        {
            let what = format!("the node at {endpoint} requires TLS");
            return Err(Fatal::failed(what, "this one dials without", SAME_TLS).into());
        }
        let mut greetings: Vec<Vec<&[u8]>> =
            secrets.logins().iter().map(|it| vec![&b"AUTH"[..], b"node", &it.0]).collect();
        if !secrets.is_separate() {
            greetings.push(self.login.as_ref().map_or(vec![b"PING"], |it| vec![b"AUTH", &it.0]));
        }
        let mut refusal = String::new();
        for greeting in greetings {
            let Reply::Error(text) = contact.exchange(&greeting)? else { return Ok(()) };
            if text.starts_with(NO_CLUSTER) {
                return Ok(());
            }
            let kind = ErrorKind::of(&text);
            if !kind.needs_password() && kind != ErrorKind::UnexpectedPassword {
                return Err(Failure::Passing(text));
            }
            refusal = text;
        }
        let (what, fix) = match secrets.logins() {
            [] => {
                ("password", "give all nodes the same one (requirepass_file, or peer_secret_file)")
            }
            _ => ("peer secret", "give all nodes the same one (peer_secret_file)"),
        };
        let what = format!("the node at {endpoint} has another {what} than this one");
        Err(Fatal::failed(what, refusal, fix).into())
    }

    /// Checks that the node of `contact` would admit the peer links of this one, which its password
    /// alone does not show.
    pub(super) fn check_admission(&self, contact: &Contact) -> Result<(), Fatal> {
        let security = self.security.current();
        let what = "the cluster would not admit this node";
        if contact.info("coracle_peer_secret") == Some("separate")
            && security.peer_secrets.logins().is_empty()
        {
            let cause = "its nodes have a secret of their own, and a client's password is none";
            return Err(Fatal::failed(what, cause, "give this node their `peer_secret_file`"));
        }
        if contact.info("tls_peers") == Some("accept") && security.peers == PeerTls::Required {
            return Err(Fatal::failed(what, "it requires TLS, and they dial without", SAME_TLS));
        }
        let fits = match contact.info("tls_peers") {
            Some("required") => security.peers >= PeerTls::Dial,
            Some("dial") => security.peers >= PeerTls::Accept,
            _ => true,
        };
        if fits { Ok(()) } else { Err(Fatal::failed(what, "its nodes use TLS", SAME_TLS)) }
    }
}

fn foreign(endpoint: &str, cause: String) -> Fatal {
    let what = format!("the node at {endpoint} belongs to another cluster");
    Fatal::new(Exit::WrongIdentity, what, cause, "correct `cluster` or `join`")
}

/// Connects to the plain port of a node, with TLS if this node expects that of all others.
fn dial(endpoint: &str, security: &Security) -> io::Result<Stream> {
    let mut socket = Err(io::Error::other("the name has no address"));
    for address in endpoint.to_socket_addrs()? {
        socket = socket.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_MAX));
    }
    let socket = socket?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(REPLY_MAX))?;
    socket.set_write_timeout(Some(REPLY_MAX))?;
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    match (security.dials_with(), &security.as_client) {
        (Some(peers), _) => peers.connect(socket),
        (None, Some(connector)) => connector.connect(socket, host),
        (None, None) => Ok(socket.into()),
    }
}

impl Contact {
    /// A numeric field of the node's `INFO`.
    pub(super) fn number(&self, name: &str) -> Option<u32> {
        self.info(name)?.parse().ok()
    }

    /// The configuration that it follows, if it has one. Works without the controller.
    pub(super) fn followed(&mut self) -> Result<Option<Configuration>, Failure> {
        // Earlier versions have neither the line nor the command.
        if self.info("coracle_configuration").is_none_or(|number| number == "0") {
            return Ok(None);
        }
        self.read(&[b"KV.CONFIG", b"GET"])
    }

    /// Like [`Self::followed`], where there has to be one.
    pub(super) fn configuration(&mut self) -> Result<Configuration, Failure> {
        self.followed()?.ok_or_else(|| {
            let text = "it has no configuration until all its nodes have run this version";
            Failure::Passing(text.to_owned())
        })
    }

    /// A node that has just moved would give a joining node an address at which nobody answers.
    pub(super) fn check_joinable(&self) -> Result<(), Failure> {
        match self.number("coracle_address_outdated") {
            Some(1) => Err(Failure::Passing("it has not stored its new address yet".to_owned())),
            _ => Ok(()),
        }
    }

    /// Stores the configuration that follows `newest` by `change`, and returns it.
    pub(super) fn change(
        &mut self,
        newest: &Configuration,
        change: &Change,
    ) -> Result<Configuration, Failure> {
        let next = newest.changed(change).map_err(|error| {
            Fatal::new(Exit::WrongIdentity, "the cluster refuses this node", error.to_string(), "")
        })?;
        if self.call(&[b"KV.CONFIG", b"SET", &next.encode()])? != Reply::OK {
            return Err(overtaken());
        }
        // What was stored may name newer starts than what was sent.
        let number = next.number.to_string();
        self.read(&[b"KV.CONFIG", b"GET", number.as_bytes()])?.ok_or_else(overtaken)
    }

    /// Returns `false` for a node that waits for its cluster, and so has no `INFO`.
    fn read_info(&mut self) -> Result<bool, Failure> {
        match self.exchange(&[b"INFO"])? {
            Reply::Error(text) if text.starts_with(NO_CLUSTER) => return Ok(false),
            Reply::Error(text) => return Err(Failure::Passing(text)),
            Reply::Bulk(info) => self.info = String::from_utf8_lossy(&info).into_owned(),
            _ => {}
        }
        Ok(true)
    }

    /// The name of the cluster of this node, which is at `endpoint`.
    fn cluster(&self, endpoint: &str) -> Result<&str, Fatal> {
        let name = self.info("coracle_cluster");
        name.ok_or_else(|| foreign(endpoint, "it is no node of coracle".to_owned()))
    }

    fn info(&self, name: &str) -> Option<&str> {
        self.info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    fn read(&mut self, args: &[&[u8]]) -> Result<Option<Configuration>, Failure> {
        let Reply::Bulk(json) = self.call(args)? else { return Ok(None) };
        let read = Configuration::decode(&json).map_err(io::Error::other)?;
        Ok(Some(read).filter(|read| read.number > 0))
    }

    fn call(&mut self, args: &[&[u8]]) -> Result<Reply, Failure> {
        match self.exchange(args)? {
            Reply::Error(text) => Err(Failure::Passing(text)),
            reply => Ok(reply),
        }
    }

    /// Sends a command and reads its reply, which may be an error.
    pub(super) fn exchange(&mut self, args: &[&[u8]]) -> io::Result<Reply> {
        let mut request = Vec::new();
        encode_request(args, &mut request);
        self.replies.exchange(&mut self.stream, &request)
    }
}
