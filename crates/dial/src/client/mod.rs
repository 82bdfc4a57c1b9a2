//! A blocking client of a cluster: endpoints, failover, redirects and retries.
//!
//! In: commands as byte strings, each with a [`Resend`] that says whether it may run twice. Out:
//! replies. Every connection is prepared alike, in `link`.

mod endpoints;
mod link;
mod pipeline;
#[cfg(test)]
mod tests;
mod transaction;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, thread};

use coracle_engine::Reply;

use self::endpoints::Endpoints;
use self::link::{LARGE_TIME, Link, Opener, PROBE_TIMEOUT, READ_TIMEOUT, Waiting};
pub use self::pipeline::Batch;
use self::transaction::{LOST, Transaction};
use crate::configuration::Configurations;
use crate::connection::Connection;
use crate::dialer::Dialer;
use crate::error::{ClientError, DialError, Member};
use crate::error_kind::ErrorKind;
use crate::retry::{Resend, Retry, Timeouts, Transient, may_be_large};

/// Redirects followed for one command.
const REDIRECTS_MAX: usize = 5;
/// Largest reply that is accepted by default.
const REPLY_BYTES_MAX: usize = 512 << 20;

/// A client of a cluster, or of any server of the Redis protocol.
pub struct Client {
    opener: Opener,
    /// The endpoint that commands go to first.
    current: usize,
    links: HashMap<String, Link>,
    /// Every connection selects it before its next command.
    database: u32,
    transaction: Transaction,
    is_unattended: bool,
}

/// Decides whether a command or a batch gets another attempt, and waits before it.
struct Attempts {
    resend: Resend,
    retry: Retry,
    /// Lost connections that are followed by an attempt however late it is.
    losses_left: usize,
}

/// Making one.
impl Client {
    /// A client that connects when it is first used, to the first of `endpoints` that answers.
    ///
    /// # Panics
    /// If there is no endpoint.
    pub fn new(endpoints: Vec<String>, dialer: Dialer) -> Self {
        let opener = Opener {
            endpoints: Arc::new(Endpoints::new(endpoints)),
            dialer,
            timeouts: Timeouts::default(),
            reply_bytes_max: REPLY_BYTES_MAX,
            checks_cluster: false,
            greetings: Vec::new(),
        };
        Self::of(opener, 0, false)
    }

    /// Another client like this one, without connections. It begins at the next endpoint, and they
    /// share what they learn about endpoints and the cluster.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self::of(self.opener.clone(), self.opener.endpoints.next_start(), self.is_unattended)
    }

    fn of(opener: Opener, current: usize, is_unattended: bool) -> Self {
        let (links, transaction) = (HashMap::new(), Transaction::None);
        Self { opener, current, links, database: 0, transaction, is_unattended }
    }

    /// The same with other timeouts.
    #[must_use]
    pub const fn with_timeouts(mut self, timeouts: Timeouts) -> Self {
        self.opener.timeouts = timeouts;
        self
    }

    /// The same, for which a longer reply ends the connection.
    #[must_use]
    pub const fn with_reply_bytes_max(mut self, reply_bytes_max: usize) -> Self {
        self.opener.reply_bytes_max = reply_bytes_max;
        self
    }

    /// The same, but it stays with the cluster of the first node that answers. Its user must be
    /// allowed `KV.CONFIG GET`.
    #[must_use]
    pub const fn of_one_cluster(mut self) -> Self {
        self.opener.checks_cluster = true;
        self
    }

    /// As [`Self::of_one_cluster`], for the cluster of a node that has answered before.
    ///
    /// # Panics
    /// If it has met another cluster already.
    #[must_use]
    pub fn of_cluster(self, member: Member) -> Self {
        self.opener.endpoints.admit(member).expect("it has not connected yet");
        self.of_one_cluster()
    }

    /// The same, and each new connection is passed to `greet` before its first command. That must
    /// leave it in database 0. An error counts as that of the endpoint.
    #[must_use]
    pub fn on_connect(
        mut self,
        greet: impl Fn(&mut Connection) -> Result<(), DialError> + Send + Sync + 'static,
    ) -> Self {
        self.opener.greetings.push(Arc::new(greet));
        self
    }

    /// The same for a job whose connections hold nothing that a new one would lack. Within its
    /// time for retries it waits for nodes that restart, and after a transient error it tries the
    /// next node, since the last one may be cut off.
    #[must_use]
    pub const fn unattended(mut self) -> Self {
        self.is_unattended = true;
        self
    }
}

impl Client {
    /// Sets how long transient errors are retried.
    pub const fn set_retry(&mut self, retry: Duration) {
        self.opener.timeouts.retry = retry;
    }

    /// The selected database.
    pub const fn database(&self) -> u32 {
        self.database
    }

    /// Selects a database, with the next command.
    pub const fn set_database(&mut self, database: u32) {
        self.database = database;
    }

    /// The endpoint that commands go to first.
    pub fn endpoint(&self) -> &str {
        &self.opener.endpoints.all[self.current]
    }

    /// Connects if there is no connection yet.
    ///
    /// # Errors
    /// If no endpoint can be used.
    pub fn connect(&mut self) -> Result<(), ClientError> {
        let mut attempts = Attempts::new(self, Resend::IfNotExecuted);
        loop {
            match self.entry() {
                Err(error) if attempts.follow(self, &error) => {}
                outcome => return outcome.map(drop),
            }
        }
    }

    /// As [`Self::connect`], but it first asks all endpoints at once for their cluster. Otherwise a
    /// wrong address would go unnoticed if it is the first.
    ///
    /// # Errors
    /// If two are of different clusters, or none can be used.
    pub fn check_endpoints(&mut self) -> Result<(), ClientError> {
        let opener = &self.opener;
        let answers: Vec<_> = thread::scope(|scope| {
            let ask = |endpoint| (endpoint, scope.spawn(move || opener.identify(endpoint)));
            let asked: Vec<_> = opener.endpoints.all.iter().map(String::as_str).map(ask).collect();
            asked.into_iter().map(|(at, it)| (at, it.join().expect("it only asks"))).collect()
        });
        let mut errors = Vec::new();
        for (index, (endpoint, answer)) in answers.into_iter().enumerate() {
            match answer {
                Ok((_, Some(cluster_id))) if !self.links.is_empty() => {
                    opener.endpoints.admit(Member { endpoint: endpoint.to_owned(), cluster_id })?;
                }
                Ok((connection, cluster_id)) => {
                    match opener.finish(endpoint, connection, cluster_id) {
                        Ok(link) => {
                            self.links.insert(endpoint.to_owned(), link);
                            self.current = index;
                        }
                        Err(error @ ClientError::OtherCluster(..)) => return Err(error),
                        Err(error) => errors.push(error),
                    }
                }
                Err(error) => errors.push(error),
            }
        }
        match self.links.is_empty() && !opener.endpoints.have_answered() {
            true => Err(joined(errors)),
            false => self.connect(),
        }
    }

    /// Hands over the connection to the current endpoint. The next command opens another.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub fn take_connection(&mut self) -> Result<Connection, ClientError> {
        self.connect()?;
        self.transaction.lose();
        let endpoint = self.endpoint().to_owned();
        Ok(self.links.remove(&endpoint).expect("it is connected").connection)
    }

    /// Executes one command, follows `MOVED`, and sends it again as `resend` allows. When the time
    /// for that is over, the transient error is the reply. Nothing is sent again after `MULTI`.
    ///
    /// # Errors
    /// If there is no reply.
    pub fn call(&mut self, args: &[&[u8]], resend: Resend) -> Result<Reply, ClientError> {
        self.call_while(args, resend, &|| true)
    }

    /// As [`Self::call`]. A blocking command has no timeout, and waits while `goes_on` returns
    /// true. After that its reply is null, unless the node has served it meanwhile.
    ///
    /// # Errors
    /// If there is no reply.
    pub fn call_while(
        &mut self,
        args: &[&[u8]],
        resend: Resend,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<Reply, ClientError> {
        let timeout = self.opener.timeouts.reply;
        // A caller that has chosen a shorter timeout means it.
        let is_patient = timeout >= Timeouts::default().reply && may_be_large(args);
        let patience = if is_patient && !self.is_unattended { LARGE_TIME } else { Duration::ZERO };
        let mut waiting = Waiting { timeout, patience, goes_on };
        if Resend::of_command(args) == Resend::Always && !self.is_unattended {
            waiting.timeout = waiting.timeout.min(READ_TIMEOUT);
        }
        let outcome = match self.transaction {
            Transaction::None | Transaction::Watching => self.call_retried(args, resend, waiting),
            Transaction::Open => self.entry().and_then(|at| self.call_at(&at, args, waiting)),
            Transaction::Lost => Ok(Reply::error(LOST)),
        };
        self.transaction.note(args, outcome.as_ref().ok());
        outcome
    }

    /// Hands what follows the last reply to `take`, while that and `goes_on` return true. The
    /// connection is closed then, unless `count` replies have come.
    ///
    /// # Errors
    /// If the connection breaks.
    pub fn listen(
        &mut self,
        goes_on: &dyn Fn() -> bool,
        count: usize,
        mut take: impl FnMut(Reply) -> bool,
    ) -> Result<(), ClientError> {
        let endpoint = self.endpoint().to_owned();
        let Some(mut link) = self.links.remove(&endpoint) else { return Ok(()) };
        let transaction = self.transaction;
        self.transaction.lose();
        for _ in 0..count {
            let reply = link.receive_while(goes_on);
            if !reply.map_err(|it| ClientError::of_io(&endpoint, &it))?.is_some_and(&mut take) {
                return Ok(());
            }
        }
        self.links.insert(endpoint, link);
        self.transaction = transaction;
        Ok(())
    }

    fn call_retried(
        &mut self,
        args: &[&[u8]],
        resend: Resend,
        waiting: Waiting<'_>,
    ) -> Result<Reply, ClientError> {
        let mut attempts = Attempts::new(self, resend);
        loop {
            match self.call_redirected(args, waiting) {
                Ok(Reply::Error(text))
                    if Transient::of(&text).is_some_and(|failure| resend.follows(failure))
                        && attempts.follow_refusal(self) => {}
                Err(error) if attempts.follow(self, &error) => {}
                outcome => return outcome,
            }
        }
    }

    fn call_redirected(
        &mut self,
        args: &[&[u8]],
        waiting: Waiting<'_>,
    ) -> Result<Reply, ClientError> {
        let mut endpoint = self.entry()?;
        for _ in 0..REDIRECTS_MAX {
            let reply = match self.call_at(&endpoint, args, waiting) {
                Err(ClientError::Refused { text, fix }) if !fix.is_empty() => {
                    return Err(ClientError::Refused { text, fix });
                }
                // The node may have just died: another one will lead soon.
                Err(ClientError::Unreachable(text) | ClientError::Refused { text, .. })
                    if endpoint != self.endpoint() =>
                {
                    return Ok(Reply::Error(format!("TRYAGAIN cannot reach the leader at {text}")));
                }
                other => other?,
            };
            match moved_to(&reply) {
                Some(owner) => endpoint = owner,
                None => return Ok(reply),
            }
        }
        self.call_at(&endpoint, args, waiting)
    }

    fn call_at(
        &mut self,
        endpoint: &str,
        args: &[&[u8]],
        waiting: Waiting<'_>,
    ) -> Result<Reply, ClientError> {
        let mut database = self.database;
        let dialer = (!waiting.patience.is_zero()).then(|| self.opener.dialer.clone());
        let is_alive =
            || dialer.as_ref().is_some_and(|it| it.open(endpoint, PROBE_TIMEOUT).is_ok());
        let link = self.link(endpoint)?;
        let reply = link.call_in(&mut database, args, waiting, &is_alive);
        if link.is_spent {
            self.links.remove(endpoint);
            self.transaction.lose();
        }
        self.database = database;
        reply.map_err(|error| {
            self.leave(endpoint);
            ClientError::of_io(endpoint, &error)
        })
    }

    /// Closes a connection. The node may hang and still accept new ones, so the next command begins
    /// at another endpoint.
    fn leave(&mut self, endpoint: &str) {
        self.links.remove(endpoint);
        self.transaction.lose();
        self.opener.endpoints.note(endpoint, true);
        if endpoint == self.endpoint() {
            self.current = (self.current + 1) % self.opener.endpoints.all.len();
        }
    }

    /// The current endpoint if it is connected, or else the first that can be.
    fn entry(&mut self) -> Result<String, ClientError> {
        if self.links.contains_key(self.endpoint()) {
            return Ok(self.endpoint().to_owned());
        }
        let mut errors = Vec::new();
        for index in self.opener.endpoints.order(self.current) {
            let endpoint = self.opener.endpoints.all[index].clone();
            match self.link(&endpoint) {
                Ok(_) => {
                    self.opener.endpoints.note(&endpoint, false);
                    self.current = index;
                    return Ok(endpoint);
                }
                Err(error @ ClientError::OtherCluster(..)) => return Err(error),
                Err(error) => errors.push(error),
            }
        }
        Err(joined(errors))
    }

    fn link(&mut self, endpoint: &str) -> Result<&mut Link, ClientError> {
        if !self.links.contains_key(endpoint) {
            self.links.insert(endpoint.to_owned(), self.opener.open(endpoint)?);
        }
        Ok(self.links.get_mut(endpoint).expect("present or just inserted"))
    }
}

impl Configurations for Client {
    fn ask(&mut self, args: &[&[u8]], resend: Resend) -> Result<Reply, ClientError> {
        self.call(args, resend)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("endpoint", &self.endpoint()).finish_non_exhaustive()
    }
}

impl Attempts {
    fn new(client: &Client, resend: Resend) -> Self {
        // A single endpoint gets it twice: the lost connection may be that to the leader it named.
        let losses_left = client.opener.endpoints.all.len().max(2) - 1;
        Self { resend, retry: Retry::within(client.opener.timeouts.retry), losses_left }
    }

    /// After a transient error reply that `resend` follows.
    fn follow_refusal(&self, client: &mut Client) -> bool {
        if client.is_unattended && client.opener.endpoints.all.len() > 1 {
            let endpoint = client.endpoint().to_owned();
            client.leave(&endpoint);
        }
        self.retry.pause()
    }

    fn follow(&mut self, client: &Client, error: &ClientError) -> bool {
        match error {
            ClientError::Lost(_) if !self.resend.follows(Transient::MaybeExecuted) => false,
            ClientError::Lost(_) if self.losses_left > 0 => {
                self.losses_left -= 1;
                self.retry.renew();
                true
            }
            ClientError::Lost(_) => client.is_unattended && self.retry.pause(),
            // One without advice may pass, such as that of a node with too many clients.
            ClientError::Refused { fix, .. } if !fix.is_empty() => false,
            ClientError::Unreachable(_) | ClientError::Refused { .. } => {
                let waits = client.is_unattended && client.opener.endpoints.have_answered();
                waits && self.resend.follows(Transient::NotExecuted) && self.retry.pause()
            }
            ClientError::OtherCluster(..) => false,
        }
    }
}

/// One error for all endpoints. It is a refusal if one has refused, with the first known fix.
fn joined(errors: Vec<ClientError>) -> ClientError {
    let fixes = errors.iter().filter_map(|error| match error {
        ClientError::Refused { fix, .. } => Some(fix.clone()),
        _ => None,
    });
    let fix = fixes.min_by_key(String::is_empty);
    let text = errors.into_iter().map(ClientError::into_cause).collect::<Vec<_>>().join("; ");
    match fix {
        Some(fix) => ClientError::Refused { text, fix },
        None => ClientError::Unreachable(text),
    }
}

/// The owner named by `-MOVED slot host:port`.
fn moved_to(reply: &Reply) -> Option<String> {
    let Reply::Error(text) = reply else { return None };
    let ErrorKind::Moved { owner } = ErrorKind::of(text) else { return None };
    owner.map(str::to_owned)
}
