//! How a starting node finds its place in the cluster: from its data directory, or by asking
//! running nodes as a client.
//!
//! In: the settings. Out: the open data directory and the layout to start with. A node that is
//! refused has not changed the cluster.
//!
//! Not here: following later configurations (`crates/server`).

mod announcer;
mod candidate;
mod contact;
mod dry_run;
mod founding;
mod join;
mod numbering;
mod search;

use coracle_control::{Configuration, FeatureLevel};
use coracle_engine::ClusterMap;

pub use self::announcer::{Announcer, Progress};
pub use self::candidate::Candidate;
use self::contact::Contacts;
pub use self::founding::{REDIAL_TICKS_MAX, is_unfinished, redial_ticks_max};
use self::numbering::Numbering;
pub use self::search::{Outcome, Round, Search};
use crate::config::{Config, has_first_nodes};
use crate::data_dir::{ClusterFile, DataDir, Identity, is_used};
use crate::fatal::{Exit, Fatal};
use crate::preflight;

/// A node that may start its cores.
#[derive(Debug)]
pub struct Member {
    /// Its data directory.
    pub data_dir: DataDir,
    /// The layout of its saved configuration, or of the first start.
    pub map: ClusterMap,
    /// Announces the node to its cluster once it runs.
    pub announcer: Announcer,
}

/// Opens the data directory, and joins the cluster if the settings ask for it. An empty node takes
/// the counts that `config` does not set from the others. `outcome` is that of its [`Search`], if
/// it has needed one.
pub fn enter(config: &mut Config, outcome: Option<Outcome>) -> Result<Member, Fatal> {
    let is_told_to_found = matches!(outcome, Some(Outcome::Founds));
    let preferred_id = match outcome {
        Some(Outcome::Joins { name, configuration, preferred_id }) => {
            join::check_host(config, &configuration)?;
            if !config.is_set("cluster") {
                config.cluster = name;
            }
            preferred_id
        }
        _ => None,
    };
    let contacts = Contacts::new(config);
    // The text of the password stays only with those who dial.
    config.login = None;
    let dir = config.data_dir.clone();
    let found = if is_used(&dir) { Identity::read(&dir)? } else { None };
    let saved = found.as_ref().map_or(Ok(None), |found| saved(found, config))?;
    // A founder that was interrupted goes on: while it has a directory, no other node founds.
    let founds = found.as_ref().map_or(is_told_to_found, |it| it.has_no_table && !it.has_joined);
    // The directory knows the node, but not its `bind`: the default would be announced.
    if let Some(saved) = saved.as_ref().filter(|it| !config.has_table() && it.nodes.len() > 1) {
        join::check_host(config, saved)?;
    }
    let numbering = Numbering::of(config, preferred_id);
    let fetched = match saved {
        Some(_) => None,
        None if founds && !config.has_table() => None,
        None => join::fetch(config, found.as_ref(), numbering, &contacts)?,
    };
    match saved.as_ref().or(fetched.as_ref()) {
        Some(configuration) => check_level(configuration)?,
        None => founding::check(config, found.as_ref())?,
    }
    fetched.as_ref().map_or(Ok(()), check_not_outdated)?;
    let mut identity = config.identity();
    let outgrows_list = |saved: &Configuration| !config.join.is_empty() || !has_first_nodes(saved);
    identity.has_joined = fetched.is_some() || saved.as_ref().is_some_and(outgrows_list);
    let data_dir = DataDir::open(&dir, &identity, &config.replaces_disk)?;
    preflight::check_directory_and_ports(config)?;
    if let Some(mut fetched) = fetched {
        if !config.join.is_empty() {
            let starts = data_dir.starts().count()?;
            let id;
            (id, fetched) =
                join::register(config, fetched.cluster_id, &starts, numbering, &contacts)?;
            if numbering != Numbering::Given {
                config.renumber(id)?;
                data_dir.renumber(id)?;
            }
        }
        data_dir.cluster_file().save(&fetched)?;
    } else if let Some(saved) = &saved {
        join::check_not_running(config, saved, &contacts)?;
    }
    // Read again: only now is it certain that no other process saves a newer one.
    let map = match data_dir.cluster_file().read_to_follow()? {
        Some(configuration) => config.map_of(configuration.into()),
        None => config.map.clone(),
    };
    if let Some(own) = map.configuration().nodes.get(&config.id.get())
        && own.role != config.role
    {
        tracing::warn!(
            target: "node", role = ?own.role,
            "`role` is ignored: a node keeps the role that it has entered the cluster with"
        );
    }
    if config.founds_alone() && map.nodes().len() > 1 {
        tracing::warn!(
            target: "node",
            "this node would found a second cluster on an empty data directory: set \
             `allow_founding = false`"
        );
    }
    Ok(Member { data_dir, map, announcer: Announcer::new(contacts) })
}

/// Checks that this version may follow a configuration.
///
/// # Errors
/// The cluster uses a higher feature level.
pub fn check_level(configuration: &Configuration) -> Result<(), Fatal> {
    let (level, newest) = (configuration.level, FeatureLevel::NEWEST);
    if level <= newest {
        return Ok(());
    }
    Err(Fatal::new(
        Exit::UnknownFormat,
        "this version of coracle is too old for the cluster",
        format!("the cluster uses feature level {level}, and this version has level {newest}"),
        "start this node with the version that the other nodes run",
    ))
}

/// Checks that the nodes which have told this configuration can have links with this one.
fn check_not_outdated(configuration: &Configuration) -> Result<(), Fatal> {
    let (level, oldest) = (configuration.level, FeatureLevel::OLDEST);
    if level >= oldest {
        return Ok(());
    }
    Err(Fatal::new(
        Exit::UnknownFormat,
        "the cluster is too old for this version of coracle",
        format!("it uses feature level {level}, and this version needs level {oldest}"),
        "stop all its nodes and upgrade them together, and start this one afterwards",
    ))
}

/// The saved configuration of a node that was not removed.
fn saved(found: &Identity, config: &Config) -> Result<Option<Configuration>, Fatal> {
    if found.is_removed {
        return Err(Fatal::removed(found.node));
    }
    match ClusterFile::new(&config.data_dir).read()? {
        Some(saved) if saved.removed.contains(&found.node) => Err(Fatal::removed(found.node)),
        saved => Ok(saved),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_of_a_later_version_is_not_followed() {
        let at = |level| check_level(&Configuration { level, ..Configuration::default() });
        assert_eq!(at(FeatureLevel::NEWEST), Ok(()));
        let later = FeatureLevel::new(FeatureLevel::NEWEST.get() + 1);
        assert_eq!(at(later).map_err(|error| error.exit), Err(Exit::UnknownFormat));
    }
}
