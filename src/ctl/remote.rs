//! Reads and stores the configurations of a running cluster, and collects the reports of its cores.
//!
//! Each request has a connection of its own: between two lines of a prompt, nodes come and go.

use std::cmp::Reverse;
use std::sync::{Once, OnceLock};
use std::time::Duration;

use coracle_control::{Configuration, Node};
use coracle_dial::configuration::{self, Configurations as _, Stored};
use coracle_dial::error_kind::ErrorKind;
use coracle_dial::{Access, Client, ClientError, Dialer, Member, Pool, Retry, advice, endpoint};
use coracle_engine::Reply;
use coracle_setup::fatal::{Exit, Fatal};

use super::cluster_report::ClusterReport;
use super::poll::{poll, poll_through};
use crate::cli::style::say;
use crate::text::named;

/// How long a cluster that has just started may take to store configuration 1.
const FIRST_MAX: Duration = Duration::from_secs(5);
/// Pause before a request is repeated.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// The endpoints and the login with which `ctl` reaches a cluster.
pub(crate) struct Remote {
    access: Access,
    /// The nodes that answered last time. The given ones may be removed while we watch.
    learned: Vec<String>,
    /// The first node that has shown a configuration. Later ones must be of its cluster.
    first: OnceLock<Member>,
}

/// Why [`Remote::poll`] has no report.
pub(super) enum PollError {
    /// No node answers, or there is no configuration yet, as while a cluster starts.
    Starting(Fatal),
    /// Any other failure.
    Failed(Fatal),
}

impl From<Fatal> for PollError {
    fn from(error: Fatal) -> Self {
        if error.exit == Exit::Unreachable { Self::Starting(error) } else { Self::Failed(error) }
    }
}

impl From<PollError> for Fatal {
    fn from((PollError::Starting(error) | PollError::Failed(error)): PollError) -> Self {
        error
    }
}

impl Remote {
    pub(crate) const fn new(access: Access) -> Self {
        Self { access, learned: Vec::new(), first: OnceLock::new() }
    }

    /// A copy in which the values that are given here apply.
    pub(super) fn with(&self, typed: Access) -> Self {
        Self::new(typed.or(Access { endpoints: self.endpoints(), ..self.access.clone() }))
    }

    /// A copy that asks this endpoint first.
    pub(super) fn at(&self, endpoint: &str) -> Self {
        Self { learned: vec![endpoint.to_owned()], ..Self::new(self.access.clone()) }
    }

    pub(super) fn endpoints(&self) -> Vec<String> {
        let mut others = self.access.endpoints_or_default();
        others.retain(|given| !self.learned.contains(given));
        // Those before the one that has answered would cost their timeouts again.
        others.sort_by_key(|given| self.first.get().is_none_or(|it| it.endpoint != *given));
        [self.learned.clone(), others].concat()
    }

    /// Reads the files anew, so that a view that runs for long outlives a change of them.
    pub(super) fn dialer(&self) -> Result<Dialer, Fatal> {
        Ok(Dialer::new(&self.access)?.for_operator())
    }

    /// The newest configuration that one node knows. This needs no controller.
    pub(crate) fn known(&self) -> Result<Configuration, Fatal> {
        let (mut client, retry) = (self.client()?, Retry::within(FIRST_MAX));
        loop {
            if let Some(known) = client.known_configuration().map_err(unanswered)? {
                let (endpoint, cluster_id) = (client.endpoint().to_owned(), known.cluster_id);
                self.first.get_or_init(|| Member { endpoint, cluster_id });
                return Ok(known);
            }
            if !retry.pause() {
                return Ok(Configuration::default());
            }
        }
    }

    /// A configuration from the controller, unless there is none with this number yet.
    pub(super) fn read(&self, number: u64) -> Result<Option<Configuration>, Fatal> {
        self.client()?.configuration(number).map_err(unanswered)
    }

    /// The newest configuration of the controller.
    pub(super) fn newest(&mut self) -> Result<Configuration, Fatal> {
        let mut configuration = self.known()?;
        self.update(&mut configuration)?;
        Ok(configuration)
    }

    /// Replaces a configuration by the newest one of the controller.
    pub(super) fn update(&mut self, known: &mut Configuration) -> Result<(), Fatal> {
        self.catch_up(known).or_else(|error| {
            // The node that was asked may be the only one that does not reach the controller.
            let cluster = self.poll_nodes(known)?;
            cluster.leader(cluster.controller()).ok_or(error)?;
            self.catch_up(known)
        })
    }

    fn catch_up(&self, known: &mut Configuration) -> Result<(), Fatal> {
        if known.number == 0 {
            return Err(not_ready());
        }
        self.client()?.update_configuration(known).map_err(unanswered)
    }

    /// Stores a configuration. Returns false if another one has taken its number.
    pub(super) fn store(&self, next: &Configuration) -> Result<bool, Fatal> {
        let number = next.number;
        match self.client()?.store_configuration(next).map_err(unanswered)? {
            Stored::Yes => Ok(true),
            Stored::Conflict => Ok(false),
            Stored::Unknown => Err(Fatal::failed(
                format!("it is not known whether configuration {number} was stored"),
                "the controller stopped answering after the change was sent",
                format!(
                    "look at `query {number}`, or repeat the command with --expect {}",
                    number - 1
                ),
            )),
        }
    }

    /// Polls the state of the cluster, and compares it with the newest configuration that is
    /// available.
    pub(super) fn poll(&mut self) -> Result<ClusterReport, PollError> {
        let mut configuration = self.known()?;
        if configuration.number == 0 {
            return Err(PollError::Starting(not_ready()));
        }
        let mut cluster = self.poll_nodes(&configuration)?;
        // Asking a controller that has no leader would only take time.
        let is_led = cluster.leader(cluster.controller()).is_some();
        let is_confirmed = is_led && self.catch_up(&mut configuration).is_ok();
        if !is_confirmed {
            configuration = self.known()?;
        }
        if configuration.number > cluster.configuration.number {
            cluster = self.poll_nodes(&configuration)?;
        }
        cluster.is_confirmed = is_confirmed;
        Ok(cluster)
    }

    /// Polls all nodes, and remembers those that answer.
    pub(super) fn poll_nodes(
        &mut self,
        configuration: &Configuration,
    ) -> Result<ClusterReport, Fatal> {
        let dialer = self.dialer()?;
        let mut cluster = poll(&Pool::new(dialer.clone()), configuration).map_err(error_reply)?;
        self.poll_given(&dialer, &mut cluster);
        let mut live: Vec<_> =
            configuration.nodes.iter().filter(|it| cluster.is_up(*it.0)).collect();
        let leader = cluster.leader(cluster.controller()).map(|leader| leader.node);
        live.sort_by_key(|&(&id, _)| (Some(id) != leader, Reverse(cluster.followed_by(id))));
        let route = |&(id, node)| cluster.detours.get(id).cloned().unwrap_or_else(|| address(node));
        self.learned = live.iter().map(route).collect();
        Ok(cluster)
    }

    /// If no node has answered at its own address, this machine may be outside of their network.
    /// Then the given endpoints are polled.
    fn poll_given(&self, dialer: &Dialer, cluster: &mut ClusterReport) {
        static WARNING: Once = Once::new();
        let mut ids: Vec<_> = cluster.answers.keys().copied().collect();
        if ids.iter().any(|&id| cluster.is_up(id)) {
            return;
        }
        self.access.endpoints_or_default().iter().for_each(|at| poll_through(at, dialer, cluster));
        ids.retain(|&id| cluster.is_out_of_reach(id));
        let Some(first) = ids.first().map(|id| &cluster.configuration.nodes[id]) else { return };
        WARNING.call_once(|| {
            say(&format!(
                "warning: this machine cannot reach {}, as at {}, so their state is not known; run \
                 this in the network of the nodes, or name a port of each with --endpoints",
                named("node", &ids),
                endpoint(&first.host, first.core_port),
            ));
        });
    }

    pub(super) fn client(&self) -> Result<Client, Fatal> {
        let client = Client::new(self.endpoints(), self.dialer()?);
        Ok(self.first.get().cloned().into_iter().fold(client, Client::of_cluster))
    }
}

const SAME_VERSION: &str = "use the same version of coracle for ctl and all nodes";

fn address(node: &Node) -> String {
    endpoint(&node.host, node.plain_port)
}

pub(super) fn not_ready() -> Fatal {
    Fatal::failed(
        "the cluster has no configuration yet",
        "the controller starts when all nodes of the first start have this version",
        "start or upgrade the remaining nodes; `INFO cluster` shows who is missing",
    )
}

pub(super) fn failure(outcome: Result<Reply, ClientError>) -> Fatal {
    match outcome {
        Err(ClientError::Refused { text, fix }) => Fatal::failed("cannot connect", text, fix),
        Err(error @ ClientError::OtherCluster(..)) => Fatal::two_clusters(error.into_cause()),
        Err(error) => Fatal::new(
            Exit::Unreachable,
            "cannot reach any node",
            error.into_cause(),
            "name a running node with --endpoints, or set CORACLE_ENDPOINTS",
        ),
        Ok(Reply::Error(text)) => error_reply(text),
        Ok(other) => Fatal::failed("cannot read the answer", format!("{other:?}"), SAME_VERSION),
    }
}

fn unanswered(error: configuration::Error) -> Fatal {
    match error {
        configuration::Error::Client(error) => failure(Err(error)),
        configuration::Error::Refused(text) => error_reply(text),
        other => Fatal::failed("cannot read the answer", other.into_cause(), SAME_VERSION),
    }
}

fn error_reply(text: String) -> Fatal {
    if ErrorKind::of(&text) == ErrorKind::NoCluster {
        let fix = "for a new cluster, run `coracle ctl init`; otherwise name a node that has one";
        return Fatal::new(Exit::Unreachable, "the node waits for its cluster", text, fix);
    }
    let (what, fix) = match ErrorKind::of(&text) {
        kind if kind.is_retryable() => (
            "the controller does not answer",
            "it needs a majority of its nodes; `status` shows which are down",
        ),
        ErrorKind::UnknownCommand => ("a node refuses", SAME_VERSION),
        _ => ("a node refuses", advice(&text).unwrap_or_default()),
    };
    Fatal::failed(what, text, fix)
}
