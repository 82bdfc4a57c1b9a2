//! A node as a blocking client of other nodes: it reads and stores configurations.

use std::io;
use std::time::Duration;

use coracle_control::{Change, ChangeError, Configuration};
use coracle_dial::configuration::{self, Configurations as _, Stored};
use coracle_dial::error_kind::ErrorKind;
use coracle_dial::{Connection, Dialer, Info, Retry};
use coracle_engine::{NodeInfo, Reply};

use super::candidate::Candidate;
use crate::config::Config;
use crate::fatal::{Exit, Fatal};
use crate::password::{Login, PeerSecrets};
use crate::security::{LiveSecurity, PeerTls};

const CONNECT_MAX: Duration = Duration::from_secs(1);
/// A healthy node gives up a command sooner.
const REPLY_MAX: Duration = Duration::from_secs(5);
const REPLY_BYTES_MAX: usize = 16 << 20;
/// How long a node waits for its cluster, whose nodes may be starting too.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
const SAME_TLS: &str = "give this node a certificate, and the `tls` settings of the others";

/// The failure of a request to another node.
#[derive(Debug)]
pub(super) enum Failure {
    /// It may work later, or through another node.
    Transient(String),
    /// An operator has to act.
    Permanent(Fatal),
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
    pub(super) connection: Connection,
    pub(super) info: Info,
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
        Self::Transient(error.to_string())
    }
}

impl From<configuration::Error> for Failure {
    fn from(error: configuration::Error) -> Self {
        Self::Transient(error.into_cause())
    }
}

impl From<ChangeError> for Failure {
    fn from(error: ChangeError) -> Self {
        let cause = error.to_string();
        match error {
            // The controller ends both by itself, as soon as it has a leader.
            ChangeError::NotReady | ChangeError::Outdated(_) => Self::Transient(cause),
            _ => Fatal::new(Exit::WrongIdentity, "the cluster refuses this node", cause, "").into(),
        }
    }
}

impl From<Fatal> for Failure {
    fn from(fatal: Fatal) -> Self {
        Self::Permanent(fatal)
    }
}

/// The failure of an attempt that rests on an outdated configuration.
pub(super) fn overtaken() -> Failure {
    Failure::Transient("the configuration has just changed".to_owned())
}

/// The plain ports of `nodes`, without that of this node.
pub(super) fn others(nodes: &[NodeInfo], config: &Config) -> Vec<String> {
    nodes.iter().filter(|node| node.id != config.id).map(endpoint).collect()
}

/// The plain port of a node.
pub(super) fn endpoint(node: &NodeInfo) -> String {
    format!("{}:{}", node.host, node.plain_port)
}

/// The error after [`TIMEOUT`].
pub(super) fn no_answer(cause: String) -> Fatal {
    Fatal::failed(
        format!("the cluster has not answered within {TIMEOUT:?}"),
        cause,
        "start its nodes, or name plain ports of running nodes in `join` (--join)",
    )
}

impl Contacts {
    pub(super) fn new(config: &Config) -> Self {
        let security = config.security.clone();
        Self { cluster: config.cluster.clone(), login: config.login.clone(), security }
    }

    /// Retries [`Self::ask_any`] for up to [`TIMEOUT`].
    pub(super) fn retry<T>(
        &self,
        endpoints: &[String],
        ask: impl Fn(&mut Contact) -> Result<T, Failure>,
    ) -> Result<T, Fatal> {
        let (retry, mut logged) = (Retry::within(TIMEOUT), String::new());
        loop {
            let cause = match self.ask_any(endpoints, &ask) {
                Ok(answer) => return Ok(answer),
                Err(Failure::Permanent(fatal)) => return Err(fatal),
                Err(Failure::Transient(cause)) => cause,
            };
            if !retry.pause() {
                return Err(no_answer(cause));
            }
            if cause != logged {
                tracing::info!(target: "node", "waiting for the cluster: {cause}");
                logged = cause;
            }
        }
    }

    /// Asks one node after the other until one answers.
    pub(super) fn ask_any<T>(
        &self,
        endpoints: &[String],
        ask: impl Fn(&mut Contact) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (mut causes, mut permanent) = (Vec::new(), None);
        for endpoint in endpoints {
            match self.connect(endpoint).and_then(|mut contact| ask(&mut contact)) {
                Ok(answer) => return Ok(answer),
                Err(Failure::Transient(cause)) => causes.push(format!("{endpoint}: {cause}")),
                Err(failure) => permanent = permanent.or(Some(failure)),
            }
        }
        Err(permanent.unwrap_or_else(|| Failure::Transient(causes.join("; "))))
    }

    /// Connects to a node, and checks that it has this cluster's name and secret.
    pub(super) fn connect(&self, endpoint: &str) -> Result<Contact, Failure> {
        let mut contact = self.open(endpoint)?;
        if !contact.read_info()? {
            return Err(Failure::Transient("it has no cluster yet".to_owned()));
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
            return Ok(Probe::Member(name, Box::new(contact.configuration()?)));
        }
        match contact.connection.call(&[b"KV.INIT", b"STATE"])? {
            Reply::Bulk(json) => {
                Ok(Probe::Waiting(serde_json::from_slice(&json).map_err(io::Error::other)?))
            }
            Reply::Error(text) => Err(Failure::Transient(text)),
            _ => Err(Failure::Transient("it does not say what it waits for".to_owned())),
        }
    }

    fn open(&self, endpoint: &str) -> Result<Contact, Failure> {
        let security = self.security.current();
        let dialer = Dialer::of(None, security.connector());
        let stream = dialer.open_without_login(endpoint, CONNECT_MAX, REPLY_MAX);
        let stream = stream.map_err(|error| Failure::Transient(error.into_cause()))?;
        let mut connection = Connection::new(stream, REPLY_BYTES_MAX);
        self.log_in(&mut connection, endpoint, &security.peer_secrets)?;
        Ok(Contact { connection, info: Info::default() })
    }

    /// Logs in as the user `node`. The other node may be a step behind in a change of the secret,
    /// so each secret is tried, and the client password as long as that is one.
    fn log_in(
        &self,
        connection: &mut Connection,
        endpoint: &str,
        secrets: &PeerSecrets,
    ) -> Result<(), Failure> {
        // Before any secret is sent in plain text to a cluster that is meant to have none.
        if let Reply::Error(text) = connection.call(&[b"PING"])?
            && ErrorKind::of(&text) == ErrorKind::TlsRequired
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
            let Reply::Error(text) = connection.call(&greeting)? else { return Ok(()) };
            if has_no_cluster(&text) {
                return Ok(());
            }
            let kind = ErrorKind::of(&text);
            if !kind.needs_password() && kind != ErrorKind::UnexpectedPassword {
                return Err(Failure::Transient(text));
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
        if contact.info.text("coracle_peer_secret") == Some("separate")
            && security.peer_secrets.logins().is_empty()
        {
            let cause = "its nodes have a secret of their own, and a client's password is none";
            return Err(Fatal::failed(what, cause, "give this node their `peer_secret_file`"));
        }
        if contact.info.text("tls_peers") == Some("accept") && security.peers == PeerTls::Required {
            return Err(Fatal::failed(what, "it requires TLS, and they dial without", SAME_TLS));
        }
        let fits = match contact.info.text("tls_peers") {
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

fn has_no_cluster(error: &str) -> bool {
    ErrorKind::of(error) == ErrorKind::NoCluster
}

impl Contact {
    /// The configuration that it follows, if it has one. Works without the controller.
    pub(super) fn followed(&mut self) -> Result<Option<Configuration>, Failure> {
        Ok(self.connection.known_configuration()?)
    }

    /// Like [`Self::followed`], where there has to be one.
    pub(super) fn configuration(&mut self) -> Result<Configuration, Failure> {
        self.followed()?.ok_or_else(|| Failure::Transient("it has no configuration yet".to_owned()))
    }

    /// A node that has just moved would give a joining node an address at which nobody answers.
    pub(super) fn check_joinable(&self) -> Result<(), Failure> {
        match self.info.get::<u32>("coracle_address_outdated") {
            Some(1) => Err(Failure::Transient("it has not stored its new address yet".to_owned())),
            _ => Ok(()),
        }
    }

    /// Stores the configuration that follows `newest` by `change`, and returns it.
    pub(super) fn change(
        &mut self,
        newest: &Configuration,
        change: &Change,
    ) -> Result<Configuration, Failure> {
        let next = newest.changed(change)?;
        if self.connection.store_configuration(&next)? != Stored::Yes {
            return Err(overtaken());
        }
        // What was stored may name newer starts than what was sent.
        self.connection.configuration(next.number)?.ok_or_else(overtaken)
    }

    /// Returns `false` for a node that waits for its cluster, and so has no `INFO`.
    fn read_info(&mut self) -> Result<bool, Failure> {
        match self.connection.call(&[b"INFO"])? {
            Reply::Error(text) if has_no_cluster(&text) => return Ok(false),
            Reply::Error(text) => return Err(Failure::Transient(text)),
            reply => self.info = Info::of(&reply),
        }
        Ok(true)
    }

    /// The name of the cluster of this node, which is at `endpoint`.
    fn cluster(&self, endpoint: &str) -> Result<&str, Fatal> {
        let name = self.info.text("coracle_cluster");
        name.ok_or_else(|| foreign(endpoint, "it is no node of coracle".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use coracle_control::FeatureLevel;

    use super::*;

    /// After a permanent failure, a node with a new address waits 30 s before it announces that.
    #[test]
    fn a_change_that_comes_too_early_may_be_repeated_at_once() {
        let is_transient = |error: ChangeError| matches!(error.into(), Failure::Transient(_));
        assert!(is_transient(ChangeError::NotReady));
        assert!(is_transient(ChangeError::Outdated(FeatureLevel::new(6))));
        assert!(!is_transient(ChangeError::Removed(1)));
    }
}
