//! The cluster that a tool works on, and the client by which it is reached.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coracle_control::Configuration;
use coracle_dial::configuration::{self, Configurations as _};
use coracle_dial::error_kind::ErrorKind;
use coracle_dial::{Client, ClientError, Connection, Dialer, Resend, Timeouts, advice};
use coracle_engine::Reply;
use coracle_setup::fatal::{Exit, Fatal};

use crate::stalls::{Wait, Waits};

const TIMEOUTS: Timeouts = Timeouts {
    // A node delays logins from a machine that has guessed.
    connect: Duration::from_secs(5),
    // A healthy node answers or gives up within a few seconds.
    reply: Duration::from_secs(15),
    // An election or a restart takes less.
    retry: Duration::from_secs(30),
};

/// How to reach a cluster. All its connections lead to that one cluster, and ask for bucket order:
/// pipelined commands on different buckets take effect in any order.
#[derive(Debug)]
pub struct Cluster {
    endpoints: Vec<String>,
    dialer: Dialer,
    /// `None` until the endpoints are checked.
    client: Mutex<Option<Client>>,
    waits: Option<Arc<Waits>>,
}

impl Cluster {
    /// `endpoints` are plain ports, as `HOST:PORT`. Nothing is connected yet.
    pub const fn new(endpoints: Vec<String>, dialer: Dialer) -> Self {
        Self { endpoints, dialer, client: Mutex::new(None), waits: None }
    }

    /// The same, and whenever an operation has waited for it for some seconds, another thread
    /// passes a sentence with the cause to `report`.
    #[must_use]
    pub fn reporting_stalls(self, report: impl Fn(&str) + Send + 'static) -> Self {
        let waits = Waits::of_cluster(self.endpoints.clone(), self.dialer.clone(), report);
        Self { waits: Some(waits), ..self }
    }

    /// Begins a wait that is reported if it lasts. Keep it through all attempts at one step.
    pub(crate) fn wait(&self) -> Wait<'_> {
        Wait::begin(self.waits.as_deref())
    }

    pub(crate) fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    pub(crate) const fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// Checks that the endpoints that answer are of one cluster. Every other method begins so.
    ///
    /// # Errors
    /// [`Exit::Unreachable`] if none answers; [`Exit::Failed`] if a login or a certificate is
    /// refused, or if there are two clusters.
    pub fn check(&self) -> Result<(), Fatal> {
        self.with_client(|_| Ok(()))
    }

    /// Connects to the next endpoint that answers.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub fn connect(&self) -> Result<Connection, Fatal> {
        let mut client = self.client()?;
        client.set_retry(Duration::ZERO);
        client.take_connection().map_err(not_connected)
    }

    /// Executes a command that may be executed twice, through elections and restarts. An error
    /// that another attempt would not change is a reply.
    ///
    /// # Errors
    /// If the cluster cannot be reached at all, or has not answered for half a minute.
    pub fn call(&self, args: &[&[u8]]) -> Result<Reply, Fatal> {
        self.with_client(|client| match client.call(args, Resend::Always).map_err(unanswered)? {
            Reply::Error(text) if is_transient(&text) => Err(does_not_serve(text)),
            reply => Ok(reply),
        })
    }

    /// The newest configuration that one node knows.
    ///
    /// # Errors
    /// As [`Self::call`], and if the cluster has no configuration.
    pub fn configuration(&self) -> Result<Configuration, Fatal> {
        let known = self.with_client(|client| client.known_configuration().map_err(unreadable))?;
        known.ok_or_else(|| unreadable(configuration::Error::Malformed("it has none yet".into())))
    }

    /// The newest configuration, as the controller confirms it.
    pub(crate) fn newest_configuration(&self) -> Result<Configuration, Fatal> {
        let mut newest = self.configuration()?;
        self.with_client(|client| client.update_configuration(&mut newest).map_err(unreadable))?;
        Ok(newest)
    }

    /// A client of its own, which begins at the next endpoint.
    pub(crate) fn client(&self) -> Result<Client, Fatal> {
        self.with_client(|client| Ok(client.sibling()))
    }

    /// Reads a document with its version at some nodes, since one of them may be behind.
    pub(crate) fn newest_copy<T>(
        &self,
        read: fn(&Self) -> Result<(u64, T), Fatal>,
    ) -> Result<T, Fatal> {
        const READS: usize = 3;
        let newer = |a: Result<_, _>, b: Result<(u64, _), _>| match (&a, &b) {
            (Err(_), Ok(_)) => b,
            (Ok((old, _)), Ok((new, _))) if new > old => b,
            _ => a,
        };
        let reads = READS.min(self.endpoints.len());
        let newest = (1..reads).fold(read(self), |newest, _| newer(newest, read(self)));
        newest.map(|(_, copy)| copy)
    }

    pub(crate) fn with_client<T>(
        &self,
        call: impl FnOnce(&mut Client) -> Result<T, Fatal>,
    ) -> Result<T, Fatal> {
        let _wait = self.wait();
        match &mut *self.client.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(client) => call(client),
            unchecked => call(unchecked.insert(self.first_client().map_err(not_connected)?)),
        }
    }

    fn first_client(&self) -> Result<Client, ClientError> {
        if self.endpoints.is_empty() {
            return Err(ClientError::Unreachable("no endpoint is named".to_owned()));
        }
        let client = Client::new(self.endpoints.clone(), self.dialer.clone());
        // Any reply will do: a refusal costs only speed.
        let mut client = (client.with_timeouts(TIMEOUTS).unattended().of_one_cluster())
            .on_connect(|connection| Ok(connection.call(&[b"KV.ORDER", b"BUCKET"]).map(drop)?));
        client.check_endpoints().map(|()| client)
    }
}

/// Whether an error reply may be another one if the command is sent again.
pub(crate) fn is_transient(error: &str) -> bool {
    let kind = ErrorKind::of(error);
    kind.is_retryable() || kind == ErrorKind::Uncertain
}

/// The error for a cluster that has answered before.
pub(crate) fn unanswered(error: ClientError) -> Fatal {
    match error {
        ClientError::Unreachable(cause) | ClientError::Lost(cause) => does_not_serve(cause),
        refusal => not_connected(refusal),
    }
}

pub(crate) fn does_not_serve(cause: String) -> Fatal {
    Fatal::failed("the cluster does not serve", cause, "see what `coracle ctl status` says")
}

fn not_connected(error: ClientError) -> Fatal {
    match error {
        ClientError::Refused { text, fix } => {
            Fatal::failed("cannot connect to the cluster", text, fix)
        }
        ClientError::OtherCluster(..) => Fatal::two_clusters(error.into_cause()),
        _ => {
            let fix = "name the plain port of a running node with --endpoints";
            Fatal::new(Exit::Unreachable, "cannot reach the cluster", error.into_cause(), fix)
        }
    }
}

fn unreadable(error: configuration::Error) -> Fatal {
    let cause = match error {
        configuration::Error::Client(error) => return unanswered(error),
        configuration::Error::Refused(text) if is_transient(&text) => return does_not_serve(text),
        other => other.into_cause(),
    };
    let fix = "check that the endpoints are Coracle nodes of this version, and that all run";
    let fix = advice(&cause).unwrap_or(fix);
    Fatal::failed("cannot read the configuration of the cluster", cause, fix)
}
