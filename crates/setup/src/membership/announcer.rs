//! Announces a running node to its cluster: stores its address, zone and disk in the configuration
//! if they have changed, and looks for the cluster at `join` if no stored address answers.

use std::cell::LazyCell;
use std::time::{Duration, Instant};

use coracle_control::{Change, Configuration, Node};
use coracle_engine::ClusterMap;
use coracle_net::peers::StartHistory;
use coracle_net::provenance::{Foreign, Provenance};
use coracle_raft::NodeId;

use super::contact::{Contact, Contacts, Failure, endpoint, others};
use super::dry_run::DryRun;
use super::join::describe;
use crate::config::{Config, has_first_nodes};
use crate::fatal::{Exit, Fatal};

/// Pause after a refusal. Frequent wrong passwords would slow down the logins of this machine.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);

/// Keeps this node's entry in the configuration up to date. It blocks, so it needs a thread of its
/// own.
#[derive(Debug)]
pub struct Announcer {
    contacts: Contacts,
    /// Why the last step has failed.
    logged: String,
    refused_at: Option<Instant>,
    is_alone: bool,
}

/// The result of a step.
#[derive(Debug)]
pub enum Progress {
    /// Nothing is left to do.
    Done,
    /// Another step is needed after a pause.
    Pending,
    /// The same, and the node should follow this configuration if it is newer than its own.
    Learned(Box<Configuration>),
}

impl Announcer {
    pub(super) const fn new(contacts: Contacts) -> Self {
        Self { contacts, logged: String::new(), refused_at: None, is_alone: false }
    }

    /// Says whether no peer has answered the node's inquiry, so that its disk may be an old copy.
    /// It then learns from other nodes, but stores nothing through them.
    pub const fn set_alone(&mut self, is_alone: bool) {
        self.is_alone = is_alone;
    }

    /// Makes one attempt. `map` is the current layout; `has_peer` says whether another node has
    /// admitted this one.
    pub fn step(
        &mut self,
        config: &Config,
        map: &ClusterMap,
        start_history: &StartHistory,
        has_peer: bool,
    ) -> Result<Progress, Fatal> {
        let change = |of: &Configuration| correction(config, start_history, of);
        let is_outdated = change(map.configuration()).is_some();
        let mut endpoints = Vec::new();
        if is_outdated && !has_first_nodes(map.configuration()) {
            // The others admit this node only once they know its address.
            endpoints = others(map.nodes(), config);
        }
        // The last node of a cluster has nobody to look for.
        if !has_peer && (map.nodes().len() > 1 || is_own_cluster(config, map)) {
            let own = endpoint(config.me());
            endpoints.extend(config.join.iter().filter(|&entry| *entry != own).cloned());
        }
        if is_outdated {
            endpoints.push(endpoint(config.me()));
        }
        if endpoints.is_empty() {
            let is_settled = map.number() > 0 && (has_peer || map.nodes().len() == 1);
            return Ok(if is_settled { Progress::Done } else { Progress::Pending });
        }
        if self.refused_at.is_some_and(|at| at.elapsed() < REFUSED_PAUSE) {
            return Ok(Progress::Pending);
        }
        let dry_run =
            DryRun { config, id: config.id, start_history, map, contacts: &self.contacts };
        let refusal = LazyCell::new(|| dry_run.ask_all());
        let ask = |contact: &mut Contact| {
            let theirs = contact.configuration()?;
            check_origin(&theirs, map, config.id, start_history)?;
            if theirs.number > map.number() {
                return Ok(theirs);
            }
            let Some(change) = change(&theirs) else {
                return Err(Failure::Transient("it knows no newer configuration".to_owned()));
            };
            // It passes if the node that refuses is the one that is out of date.
            if let Some(Fatal { what, cause, .. }) = &*refusal {
                return Err(Failure::Transient(format!("{what}: {cause}")));
            }
            dry_run.ask(contact)?;
            if self.is_alone && contact.info.get::<u32>("coracle_node") != Some(config.id.get()) {
                let cause = "no other node answers at its peer port; check the network";
                return Err(Failure::Transient(cause.to_owned()));
            }
            let stored = contact.change(&theirs, &change)?;
            tracing::info!(target: "node", "this node's address, zone and disk are announced");
            Ok(stored)
        };
        let cause = match self.contacts.ask_any(&endpoints, ask) {
            Ok(learned) => return Ok(Progress::Learned(Box::new(learned))),
            // It was first started without `join`, and would serve its own data in silence.
            Err(Failure::Permanent(fatal)) if is_own_cluster(config, map) => return Err(fatal),
            Err(Failure::Permanent(fatal)) => {
                self.refused_at = Some(Instant::now());
                format!("{}: {}", fatal.what, fatal.cause)
            }
            Err(Failure::Transient(cause)) => cause,
        };
        if cause != self.logged {
            tracing::info!(target: "node", "this node keeps trying to announce itself: {cause}");
            self.logged = cause;
        }
        Ok(Progress::Pending)
    }
}

/// The change that makes a configuration describe this node, if it needs one. A node with an
/// outdated disk changes nothing.
fn correction(config: &Config, starts: &StartHistory, of: &Configuration) -> Option<Change> {
    let id = config.id.get();
    let known = of.nodes.get(&id)?;
    known.start.map_or(Ok(()), |start| starts.check(config.id, start)).ok()?;
    let start = known.start.map(|it| if it.disk == starts.disk() { it } else { starts.last() });
    let node = Node { role: known.role, state: known.state, ..describe(config, start) };
    (node != *known).then_some(Change::Readdress { id, node })
}

fn is_own_cluster(config: &Config, map: &ClusterMap) -> bool {
    !config.join.is_empty() && map.nodes().len() == 1 && has_first_nodes(map.configuration())
}

/// Two clusters may have the same name.
fn check_origin(
    theirs: &Configuration,
    map: &ClusterMap,
    me: NodeId,
    starts: &StartHistory,
) -> Result<(), Fatal> {
    let counts = (map.core_count(), map.bucket_count(), map.shard_count() as usize);
    let cause = if theirs.founders != *map.founders()
        || (theirs.cores, theirs.buckets, theirs.shards.len()) != counts
    {
        "the two were first started with other nodes or counts"
    } else if starts.other_disk_in(me, theirs).is_some() {
        "the one that answers has a node with this id and another disk"
    } else {
        match Provenance::of(theirs, me).check(me, starts, map.configuration()) {
            Ok(()) => return Ok(()),
            Err(Foreign::Cluster { .. }) => "the two have different ids",
            Err(Foreign::History(_)) => {
                "the one that answers knows a start of this node that the directory has not had: \
                 one of the two was restored from a backup"
            }
        }
    };
    Err(Fatal::new(
        Exit::WrongIdentity,
        "the data directory belongs to another cluster of the same name",
        cause,
        "correct `join`, or join with an empty directory",
    ))
}
