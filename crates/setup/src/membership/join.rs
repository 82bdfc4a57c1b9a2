//! Joining a running cluster: a node fetches its counts and configuration, and registers as a
//! spare.

use coracle_control::{Change, Configuration, Grouping, Node, NodeState, Role, Start};
use coracle_engine::ClusterMap;
use coracle_net::peers::StartHistory;
use coracle_raft::NodeId;

use super::contact::{Contact, Contacts, others, overtaken};
use super::dry_run::DryRun;
use super::numbering::Numbering;
use crate::config::{Config, has_first_nodes, leads_home};
use crate::data_dir::{CHANGING_CORES, Identity};
use crate::fatal::{Exit, Fatal};
use crate::preflight;

/// Asks the other nodes for their counts and their configuration, if this node holds nothing yet
/// and its settings leave something open. `found` is the identity of its directory.
pub(super) fn fetch(
    config: &mut Config,
    found: Option<&Identity>,
    numbering: Numbering,
    contacts: &Contacts,
) -> Result<Option<Configuration>, Fatal> {
    let endpoints = [config.join.clone(), others(config.map.nodes(), config)].concat();
    let has_begun = found.is_some_and(|found| found.has_joined);
    let joins = has_begun || !config.join.is_empty();
    let (replaces, lacks_count) =
        (!config.replaces_disk.is_empty(), config.listed.shards.is_none());
    let has_questions = joins || ((replaces || lacks_count) && !endpoints.is_empty());
    let is_unused = || found.map_or(Ok(true), |found| found.is_unused(&config.data_dir));
    if !has_questions || !(has_begun || is_unused()?) {
        return Ok(None);
    }
    let ask = |contact: &mut Contact| {
        contacts.check_admission(contact)?;
        if joins {
            contact.check_joinable()?;
        }
        let followed = if joins { Some(contact.configuration()?) } else { contact.followed()? };
        // Release 0.5.0 has neither of the first lines, and a group for each shard.
        let grouping = contact.info.get::<String>("coracle_grouping");
        let was_whole = grouping.is_some_and(|it| it != Grouping::Founded.name());
        let shards = ["coracle_shard_count", "coracle_groups"].map(|it| contact.info.get(it));
        Ok((shards[0].or(shards[1]).map(|shards: u32| (shards, was_whole)), followed))
    };
    let (theirs, fetched) = if joins || (replaces && lacks_count) {
        contacts.retry(&endpoints, ask)?
    } else {
        // Nobody answers the first node of a new cluster.
        contacts.ask_any(&endpoints, ask).unwrap_or_default()
    };
    if let Some(fetched) = &fetched {
        check_counts(config, fetched)?;
        if numbering != Numbering::Given && found.is_none() {
            config.renumber(numbering.choose(config, fetched, None)?)?;
        }
        // After an interrupted join, only the disk tells which id is this node's.
        if numbering == Numbering::Given || found.is_none() {
            check_id(config, config.id.get(), fetched, found.is_none())?;
            check_not_running(config, fetched, contacts)?;
        }
        let has_id = numbering == Numbering::Given && fetched.nodes.contains_key(&config.id.get());
        let fixed = has_id.then(|| fetched.cores_of(config.id.get()));
        if found.is_none() && !config.has_table() && !config.has_set_cores() {
            adopt_cores(config, fixed.unwrap_or_else(|| usual_cores(fetched)))?;
        } else if found.is_none() && config.has_auto_cores {
            let own = config.core_count().min(fetched.shards.len() as u16);
            let allowed = fetched.check_new_cores(own).map_or(fetched.cores, |()| own);
            adopt_cores(config, fixed.unwrap_or(allowed))?;
        }
        check_cores(config, fixed, fetched)?;
    }
    let buckets = fetched.as_ref().map_or(config.map.bucket_count(), |fetched| fetched.buckets);
    let shards = config.listed.shards.or(theirs.map(|it| it.0)).unwrap_or(config.map.shard_count());
    config.listed.is_whole = theirs.map_or(config.listed.is_whole, |it| it.1);
    config.map = config.listed.first_map(buckets, shards)?;
    // Any other node has lost its disk, or has asked a node of an earlier cluster. Whether it may
    // take part is for most of its peers to say.
    let is_expected = |fetched: &Configuration| {
        joins || fetched.nodes.get(&config.id.get()).is_some_and(|it| replaces_disk_of(config, it))
    };
    Ok(fetched.filter(is_expected))
}

/// Makes this node a spare of the cluster with this id, unless that knows it with this disk
/// already. Returns its id, and a configuration that lists it.
pub(super) fn register(
    config: &Config,
    cluster_id: u32,
    start_history: &StartHistory,
    numbering: Numbering,
    contacts: &Contacts,
) -> Result<(u32, Configuration), Fatal> {
    contacts.retry(&config.join, |contact| {
        contact.check_joinable()?;
        let cluster = contact.configuration()?;
        if cluster.cluster_id != cluster_id {
            let what = "`join` names nodes of two clusters of the same name";
            let cause = format!("they have the ids {cluster_id} and {}", cluster.cluster_id);
            return Err(Fatal::new(Exit::WrongIdentity, what, cause, "correct `join`").into());
        }
        // Of several nodes that choose the same id, one stores the next configuration.
        let id = numbering.choose(config, &cluster, Some(start_history.disk()))?;
        check_id(config, id, &cluster, false)?;
        if let Some(known) = cluster.nodes.get(&id) {
            let is_own = |start| start_history.check(NodeId::new(id), start).is_ok();
            let is_own = known.start.map_or(!start_history.replaces().is_empty(), is_own);
            return if is_own { Ok((id, cluster)) } else { Err(id_in_use(id, known).into()) };
        }
        let map = &ClusterMap::of(cluster.clone().into());
        let dry_run = DryRun { config, id: NodeId::new(id), start_history, map, contacts };
        if let Err(refusal) = dry_run.ask(contact) {
            // Another node may have taken this id meanwhile, and then this disk looks wrong.
            let is_current = contact.configuration()?.number == cluster.number;
            return Err(if is_current { refusal } else { overtaken() });
        }
        let node = describe(config, Some(start_history.last()));
        let change = Change::Register { id, node, cores: config.core_count() };
        let stored = contact.change(&cluster, &change)?;
        tracing::info!(target: "node", id, configuration = stored.number, "joined as a spare");
        Ok((id, stored))
    })
}

/// This node as a configuration should list it.
pub(super) fn describe(config: &Config, start: Option<Start>) -> Node {
    let me = config.me();
    Node {
        host: me.host.clone(),
        plain_port: me.plain_port,
        core_port: me.core_port,
        peer_port: me.peer_port,
        role: config.role,
        zone: config.zone.clone(),
        state: NodeState::Spare,
        start,
    }
}

/// A copy of a node must not announce its address while the original runs at the stored one.
pub(super) fn check_not_running(
    config: &Config,
    configuration: &Configuration,
    contacts: &Contacts,
) -> Result<(), Fatal> {
    let (id, me) = (config.id.get(), config.me());
    let Some(known) = configuration.nodes.get(&id) else { return Ok(()) };
    let stored = format!("{}:{}", known.host, known.plain_port);
    let has_moved = (&known.host, known.plain_port) != (&me.host, me.plain_port);
    // The address may have gone to another cluster of the same name.
    let is_ours = |theirs: Configuration| theirs.cluster_id == configuration.cluster_id;
    let answers = || {
        contacts.connect(&stored).is_ok_and(|mut it| {
            it.info.get::<u32>("coracle_node") == Some(id) && it.configuration().is_ok_and(is_ours)
        })
    };
    if !has_moved || has_first_nodes(configuration) || !answers() {
        return Ok(());
    }
    Err(Fatal::new(
        Exit::WrongIdentity,
        format!("node {id} runs already"),
        format!("it answers at {stored}"),
        "stop that one first, or give this one a new `id` and an empty directory",
    ))
}

/// A node that has not been told its address would register one that only its own machine reaches.
pub(super) fn check_host(config: &Config, cluster: &Configuration) -> Result<(), Fatal> {
    let own = &config.me().host;
    if !leads_home(own) && cluster.nodes.values().all(|node| leads_home(&node.host)) {
        tracing::warn!(
            target: "node",
            "the nodes of the cluster have loopback addresses; unless they run on this machine and \
             outside of containers, give them a `host` (CORACLE_HOST) that this node reaches"
        );
    }
    let is_chosen = config.is_set("host") || !leads_home(own);
    match cluster.nodes.values().find(|node| !is_chosen && !leads_home(&node.host)) {
        Some(other) => Err(Fatal::usage(
            format!("the cluster could not reach this node at {own}"),
            format!("it has a node at {}, for which that address leads to itself", other.host),
            "set `bind` (--bind) to an address of this machine that the other nodes reach",
        )),
        None => Ok(()),
    }
}

/// The number of cores that most active data nodes have; of two such numbers, the higher one.
fn usual_cores(cluster: &Configuration) -> u16 {
    let holds_data = |node: &Node| node.state == NodeState::Active && node.role != Role::Ctrl;
    let nodes = cluster.nodes.iter().filter(|(_, node)| holds_data(node));
    let counts = nodes.map(|(&id, _)| cluster.cores_of(id));
    let nodes_with = |count| counts.clone().filter(|&other| other == count).count();
    counts.clone().max_by_key(|&count| (nodes_with(count), count)).unwrap_or(cluster.cores)
}

fn adopt_cores(config: &mut Config, count: u16) -> Result<(), Fatal> {
    if count != config.core_count() {
        config.adopt_cores(count)?;
        let mut warnings = Vec::new();
        preflight::cpus(config, &mut warnings)?;
        warnings.iter().for_each(|warning| tracing::warn!(target: "node", "{warning}"));
    }
    Ok(())
}

/// `fixed` is the number that the cluster knows for this node's id.
fn check_cores(config: &Config, fixed: Option<u16>, cluster: &Configuration) -> Result<(), Fatal> {
    const SET: &str = "list as many CPUs in `cores`, or set `core_count`";
    let (id, here) = (config.id.get(), config.core_count());
    let (what, cause, fix) = match (fixed, cluster.check_new_cores(here)) {
        (Some(there), _) if there != here => (
            "this node has another number of cores than before",
            format!("it has {here}, and node {id} has entered the cluster with {there}"),
            format!("{SET}. {CHANGING_CORES}"),
        ),
        (_, Ok(())) => return Ok(()),
        (_, Err(error)) => (
            "this node has more cores than the cluster has shards",
            error.to_string(),
            "lower `core_count`, or list fewer CPUs in `cores`".to_owned(),
        ),
    };
    Err(Fatal::new(Exit::WrongIdentity, what, cause, fix))
}

fn check_counts(config: &Config, cluster: &Configuration) -> Result<(), Fatal> {
    let listed = &config.listed;
    let buckets = listed.buckets.map(u32::from);
    let counts = [
        ("shards", listed.shards, cluster.shards.len() as u32, "unset `shard_count` (`groups`)"),
        ("buckets", buckets, cluster.buckets.into(), "unset `bucket_count` (`shards`)"),
    ];
    for (what, here, there, fix) in counts {
        if let Some(here) = here.filter(|&here| here != there) {
            return Err(Fatal::new(
                Exit::WrongIdentity,
                format!("this node has another number of {what} than the cluster"),
                format!("it has {here}, and every node of the cluster needs {there}"),
                fix,
            ));
        }
    }
    Ok(())
}

fn check_id(
    config: &Config,
    id: u32,
    cluster: &Configuration,
    is_empty: bool,
) -> Result<(), Fatal> {
    let lost = &config.replaces_disk;
    let unknown = |cause, fix| {
        Err(Fatal::new(Exit::WrongIdentity, format!("the cluster has no node {id}"), cause, fix))
    };
    match cluster.nodes.get(&id) {
        None if cluster.removed.contains(&id) => Err(Fatal::removed(id)),
        None if !lost.is_empty() => unknown(
            "`replaces_disk` is for a node that has lost its disk",
            "correct `id`, or unset `replaces_disk` for a new node",
        ),
        None if config.join.is_empty() => unknown(
            "the list of nodes counts only at the first start of a cluster",
            "add this node with `join` (--join HOST:PORT)",
        ),
        Some(known) if is_empty && !config.join.is_empty() && !replaces_disk_of(config, known) => {
            Err(id_in_use(id, known))
        }
        _ => Ok(()),
    }
}

fn replaces_disk_of(config: &Config, known: &Node) -> bool {
    let lost = &config.replaces_disk;
    known.start.map_or(!lost.is_empty(), |start| lost.contains(&start.disk))
}

fn id_in_use(id: u32, known: &Node) -> Fatal {
    let disk = known.start.map_or("DISK".to_owned(), |start| format!("{:016x}", start.disk));
    Fatal::new(
        Exit::WrongIdentity,
        format!("the cluster has a node {id} already"),
        format!("it was last at {}:{}, with another data directory", known.host, known.plain_port),
        format!(
            "give a new node a new `id`; if node {id} has lost its directory for good, start it on \
             an empty one with --replaces-disk {disk}"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::test_config;

    #[test]
    fn a_node_without_an_address_joins_only_on_its_own_machine() {
        for (theirs, flags, is_accepted) in [
            ("127.0.0.1", "", true),
            ("10.0.0.1", "", false),
            ("10.0.0.1", "--allow-insecure --bind 10.0.0.2", true),
            ("10.0.0.1", "--host localhost", true),
        ] {
            let node = Node { host: theirs.to_owned(), ..Node::default() };
            let cluster = Configuration { nodes: [(1, node)].into(), ..Configuration::default() };
            let config = test_config(&format!("--data-dir /nowhere --join {theirs} {flags}"));
            assert_eq!(check_host(&config, &cluster).is_ok(), is_accepted, "{theirs} {flags}");
        }
    }
}
