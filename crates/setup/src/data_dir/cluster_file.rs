//! `cluster.json`: the newest configuration that a node follows, with which it starts without the
//! controller.
//!
//! The identity records that there is one: a node that has lost the file must not take the layout
//! of the first start for the current one.

use std::path::{Path, PathBuf};

use coracle_control::Configuration;
use serde::{Deserialize, Serialize};

use super::files::write_beside;
use super::identity::{Identity, lock_for_update};
use super::sealed;
use crate::fatal::{Exit, Fatal};

/// The file with the configuration.
pub(super) const CLUSTER: &str = "cluster.json";
/// By how much the next configuration may be longer, and still be saved on a full disk.
const GROWTH_BYTES: usize = 16 << 10;

/// The file in which a data directory keeps its configuration.
#[derive(Debug)]
pub struct ClusterFile {
    dir: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    cluster_id: String,
    /// Untyped, so that the checksum does not depend on which fields a version knows.
    configuration: serde_json::Value,
}

impl ClusterFile {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// The saved configuration; `None` if there has never been one.
    pub(crate) fn read(&self) -> Result<Option<Configuration>, Fatal> {
        let identity = Identity::read_existing(&self.dir)?;
        let unusable = |cause: &str| damaged(&self.dir, CLUSTER, cause);
        let Some(stored) = sealed::read::<Stored>(&self.dir, CLUSTER, damaged)? else {
            let is_missed = identity.has_configuration;
            return if is_missed { Err(unusable("the file is gone")) } else { Ok(None) };
        };
        let found = Configuration::decode(stored.configuration.to_string().as_bytes())
            .map_err(|error| unusable(&error.to_string()))?;
        let counts = (identity.shards, identity.groups as usize);
        if stored.cluster_id != identity.cluster_id
            || identity.random_cluster_id.is_some_and(|id| id != found.cluster_id)
            || (found.buckets, found.shards.len()) != counts
        {
            return Err(unusable("it belongs to another cluster"));
        }
        if !found.nodes.contains_key(&identity.node) && !found.removed.contains(&identity.node) {
            return Err(unusable("it is from before this node joined"));
        }
        if found.cores_of(identity.node) != identity.cores {
            return Err(unusable("it belongs to another cluster"));
        }
        Ok(Some(found))
    }

    /// Saves a configuration durably, and reserves the space for the next one: draining a node must
    /// work when its disk is full.
    ///
    /// Versions below its feature level are locked out first. A core stores nothing of a level
    /// before it follows a configuration of that level, and it follows only saved ones.
    pub fn save(&self, configuration: &Configuration) -> Result<(), Fatal> {
        let _only = lock_for_update();
        let mut identity = Identity::read_existing(&self.dir)?;
        identity.require(configuration.level, &self.dir)?;
        let stored = Stored {
            cluster_id: identity.cluster_id.clone(),
            configuration: serde_json::from_slice(&configuration.encode()).expect("it is JSON"),
        };
        sealed::write(&self.dir, CLUSTER, &stored)?;
        let is_first = !std::mem::replace(&mut identity.has_configuration, true);
        if identity.random_cluster_id.replace(configuration.cluster_id).is_none() || is_first {
            match identity.write(&self.dir) {
                // No space was kept for this. The next configuration tries again.
                Err(error) if error.is_full_disk && !is_first => {}
                written => written?,
            }
        }
        identity.reserve_space(&self.dir);
        let longer = vec![b' '; sealed::text_of(&stored).len() + GROWTH_BYTES];
        if let Err(error) = write_beside(&self.dir, CLUSTER, &longer) {
            tracing::warn!(target: "node", %error, "no space is kept for the next configuration");
        }
        Ok(())
    }

    /// The saved configuration, for a node that is about to follow it. An operator may have copied
    /// the file from another node, so the format of the directory may still have to be raised.
    pub(crate) fn read_to_follow(&self) -> Result<Option<Configuration>, Fatal> {
        let Some(configuration) = self.read()? else { return Ok(None) };
        let mut identity = Identity::read_existing(&self.dir)?;
        identity.require(configuration.level, &self.dir)?;
        identity.reserve_space(&self.dir);
        Ok(Some(configuration))
    }

    /// Records durably that the node was removed, so that it never starts again.
    pub fn mark_removed(&self) -> Result<(), Fatal> {
        let _only = lock_for_update();
        let mut identity = Identity::read_existing(&self.dir)?;
        identity.is_removed = true;
        identity.write(&self.dir)
    }
}

pub(super) fn damaged(dir: &Path, name: &str, cause: &str) -> Fatal {
    Fatal::new(
        Exit::DataDamaged,
        format!("{} is damaged", dir.join(name).display()),
        cause,
        "copy this file from the data directory of a running node of the same cluster",
    )
}
