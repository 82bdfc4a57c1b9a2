//! A connection of a client: how it is prepared, and which database it has selected.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_engine::Reply;

use super::endpoints::Endpoints;
use crate::configuration::{self, Configurations as _};
use crate::connection::Connection;
use crate::connection::timed_out;
use crate::dialer::Dialer;
use crate::error::{ClientError, DialError, Member};
use crate::retry::{Timeouts, Transient, may_block};
use crate::selection::Selection;

/// Time between two questions whether a wait goes on.
const POLL: Duration = Duration::from_millis(50);
/// Longest silence after a command that only reads. A healthy node gives up a read after 2.5 s and
/// reports that, unless its ticks are longer than usual or the read is large.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// A node gives a large command a minute.
pub(super) const LARGE_TIME: Duration = Duration::from_secs(60);
/// A node that does not greet a new connection within this time hangs.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type Greeting = dyn Fn(&mut Connection) -> Result<(), DialError> + Send + Sync;

/// How a client opens its connections.
#[derive(Clone)]
pub(super) struct Opener {
    pub(super) endpoints: Arc<Endpoints>,
    pub(super) dialer: Dialer,
    pub(super) timeouts: Timeouts,
    pub(super) reply_bytes_max: usize,
    pub(super) checks_cluster: bool,
    pub(super) greetings: Vec<Arc<Greeting>>,
}

pub(super) struct Link {
    pub(super) connection: Connection,
    pub(super) selection: Selection,
    /// The databases that its user is known to be allowed.
    pub(super) allowed: BTreeSet<u32>,
    /// Its sending side is closed.
    pub(super) is_spent: bool,
}

/// How a command waits for its reply.
#[derive(Clone, Copy)]
pub(super) struct Waiting<'a> {
    pub(super) timeout: Duration,
    /// For so long the timeout begins again, if the node answers on another connection.
    pub(super) patience: Duration,
    /// A blocking command has no timeout, and waits while this returns true.
    pub(super) goes_on: &'a dyn Fn() -> bool,
}

impl Opener {
    /// Prepares a connection: the login, the check of the cluster, and then the greetings.
    pub(super) fn open(&self, endpoint: &str) -> Result<Link, ClientError> {
        let (connection, cluster_id) = self.identify(endpoint)?;
        self.finish(endpoint, connection, cluster_id)
    }

    /// The first half of [`Self::open`]. The cluster is asked for only if it is to be checked.
    pub(super) fn identify(
        &self,
        endpoint: &str,
    ) -> Result<(Connection, Option<u32>), ClientError> {
        let identify = || {
            let stream = self.dialer.open(endpoint, self.timeouts.connect)?;
            self.endpoints.note_answer();
            let mut connection = Connection::new(stream, self.reply_bytes_max);
            let cluster_id =
                self.checks_cluster.then(|| cluster_id(&mut connection)).transpose()?;
            Ok((connection, cluster_id))
        };
        identify().map_err(|error| self.failed(endpoint, error))
    }

    /// The second half of [`Self::open`].
    pub(super) fn finish(
        &self,
        endpoint: &str,
        mut connection: Connection,
        cluster_id: Option<u32>,
    ) -> Result<Link, ClientError> {
        if let Some(cluster_id) = cluster_id {
            self.endpoints.admit(Member { endpoint: endpoint.to_owned(), cluster_id })?;
        }
        let greeted = self.greetings.iter().try_for_each(|greet| greet(&mut connection));
        let ready = greeted.and_then(|()| Ok(connection.set_timeout(self.timeouts.reply)?));
        ready.map_err(|error| self.failed(endpoint, error))?;
        let (selection, allowed) = (Selection::default(), [0].into());
        Ok(Link { connection, selection, allowed, is_spent: false })
    }

    fn failed(&self, endpoint: &str, error: DialError) -> ClientError {
        self.endpoints.note(endpoint, true);
        ClientError::of_dial(endpoint, error)
    }
}

fn cluster_id(connection: &mut Connection) -> Result<u32, DialError> {
    use configuration::Error::{Client, Malformed, Refused};
    let cause = match connection.known_configuration() {
        Ok(Some(known)) => return Ok(known.cluster_id),
        Ok(None) => return Err(DialError::Unreachable("it has no configuration yet".to_owned())),
        Err(Client(error)) => return Err(DialError::Unreachable(error.into_cause())),
        Err(Refused(text)) if Transient::of(&text).is_some() => {
            return Err(DialError::Unreachable(text));
        }
        Err(Refused(text) | Malformed(text)) => text,
    };
    let fix = "check that the endpoints are Coracle nodes of this version";
    let fix = crate::advice(&cause).unwrap_or(fix).to_owned();
    Err(DialError::Refused { cause: format!("cannot read the configuration: {cause}"), fix })
}

impl Link {
    /// Executes a command in `database`, which it may change. If that cannot be selected, the
    /// refusal is the reply: the command must not run in another database.
    pub(super) fn call_in(
        &mut self,
        database: &mut u32,
        args: &[&[u8]],
        waiting: Waiting<'_>,
        is_alive: &dyn Fn() -> bool,
    ) -> io::Result<Reply> {
        self.connection.set_timeout(waiting.timeout)?;
        if self.selection.database != *database && Selection::concerns(args) {
            let number = database.to_string();
            let select = [b"SELECT", number.as_bytes()];
            let reply = self.connection.call(&select)?;
            if self.selection.note(&select, &reply).is_none() {
                return Ok(reply);
            }
        }
        self.connection.send(args);
        let reply = match may_block(args) {
            true => self.receive_blocked(waiting.goes_on),
            false => self.receive_patiently(waiting.patience, is_alive),
        }?;
        *database = self.selection.note(args, &reply).unwrap_or(*database);
        Ok(reply)
    }

    /// The next reply; `None` once the wait does not go on.
    pub(super) fn receive_while(
        &mut self,
        goes_on: &dyn Fn() -> bool,
    ) -> io::Result<Option<Reply>> {
        self.connection.set_timeout(POLL)?;
        while goes_on() {
            match self.connection.poll() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                other => return other.map(Some),
            }
        }
        Ok(None)
    }

    fn receive_patiently(
        &mut self,
        patience: Duration,
        is_alive: &dyn Fn() -> bool,
    ) -> io::Result<Reply> {
        let began = Instant::now();
        match self.connection.flush() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(timed_out()),
            sent => sent?,
        }
        loop {
            match self.connection.poll() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                other => return other,
            }
            if began.elapsed() >= patience || !is_alive() {
                return Err(timed_out());
            }
        }
    }

    /// If the wait is interrupted the reply is null, as after a timeout.
    fn receive_blocked(&mut self, goes_on: &dyn Fn() -> bool) -> io::Result<Reply> {
        self.connection.flush()?;
        if let Some(reply) = self.receive_while(goes_on)? {
            return Ok(reply);
        }
        // The node then takes nothing more for this client. What it has taken must not get lost.
        self.is_spent = true;
        self.connection.close_write()?;
        self.connection.set_timeout(READ_TIMEOUT)?;
        match self.connection.poll() {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(Reply::Null),
            other => other,
        }
    }
}
