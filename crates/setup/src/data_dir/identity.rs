//! `identity.json`: the node and the cluster that own a data directory, and the counts that never
//! change.

use std::fs;
use std::io;
use std::ops::Not;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use coracle_control::{FeatureLevel, Founders};
use coracle_engine::ClusterMap;
use coracle_net::layout::has_roles;
use coracle_raft::NodeId;
use coracle_text::decode;
use coracle_wal::RealDisk;
use serde::{Deserialize, Serialize};

use super::files::{core_dir, disk, exists, holds_files, replace, write_beside};
use super::starts::PeersFile;
use crate::fatal::{Exit, Fatal};

/// The format of the first two releases.
const FORMAT_FIRST: u32 = 1;
/// The newest format that this program opens.
const FORMAT_NEWEST: u32 = format_for(FeatureLevel::NEWEST);
/// The file that holds the identity.
pub(super) const IDENTITY: &str = "identity.json";
/// The advice for a node that is started with another number of cores.
pub(crate) const CHANGING_CORES: &str = "To use another number, start a new node with it and \
    --join, and run `coracle ctl node replace` (docs/operations/change-cores.md)";

/// The format of a directory that may hold data of a feature level. From level 3 on each level has
/// its own: versions up to level 1 skip log entries that they do not know, and check nothing but
/// the format.
const fn format_for(level: FeatureLevel) -> u32 {
    FORMAT_FIRST + level.get().saturating_sub(2) as u32
}

/// Whether a node has been started with this directory.
pub fn is_used(dir: &Path) -> bool {
    dir.join(IDENTITY).exists()
}

/// To be held from reading an identity until writing it: several threads record their steps.
pub(super) fn lock_for_update() -> MutexGuard<'static, ()> {
    static UPDATE: Mutex<()> = Mutex::new(());
    UPDATE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The identity of a data directory: what its first start fixes, and the later steps that cannot be
/// undone.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    format: u32,
    /// Name of the cluster.
    pub(crate) cluster: String,
    /// Number of the cluster, in hexadecimal digits.
    pub(super) cluster_id: String,
    pub(crate) node: u32,
    pub(crate) cores: u16,
    pub(crate) shards: u16,
    pub(crate) groups: u32,
    /// The cluster began with a group for each core, and `groups` is the number after the split.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) was_whole: bool,
    pub(super) nodes: Vec<u32>,
    /// The roles of `nodes`, if they had any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) founders: Option<Founders>,
    /// The layout comes from a configuration, so `nodes` and `founders` do not matter.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) has_joined: bool,
    /// The node was first started without a table of nodes, so it may start with defaults.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) has_no_table: bool,
    /// Derived ports also depend on the hundreds of the plain port. Earlier versions lack that.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) has_spread_ports: bool,
    /// The feature level of the version that has made the directory. Those below 7 leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) first_level: Option<FeatureLevel>,
    /// A configuration has been saved.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) has_configuration: bool,
    /// The random id in that configuration; earlier versions have not recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) random_cluster_id: Option<u32>,
    /// Users have been saved.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(super) has_users: bool,
    /// The node was removed from the cluster.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) is_removed: bool,
}

impl Identity {
    /// The identity of `node` in a cluster of this name, number and layout.
    pub fn new(cluster: &str, cluster_id: u128, node: NodeId, map: &ClusterMap) -> Self {
        Self {
            format: format_for(map.level()),
            cluster: cluster.to_owned(),
            cluster_id: format!("{cluster_id:032x}"),
            node: node.get(),
            cores: map.core_count_of(node),
            shards: map.bucket_count(),
            groups: map.shard_count(),
            was_whole: map.was_founded_whole(),
            nodes: map.nodes().iter().map(|node| node.id.get()).collect(),
            founders: has_roles(map.founders()).then(|| map.founders().clone()),
            has_joined: false,
            has_no_table: false,
            has_spread_ports: false,
            first_level: None,
            has_configuration: false,
            random_cluster_id: None,
            has_users: false,
            is_removed: false,
        }
    }

    /// Reads the identity of a directory; `None` if it has none.
    pub(crate) fn read(dir: &Path) -> Result<Option<Self>, Fatal> {
        /// The part every version has.
        #[derive(Deserialize)]
        struct Version {
            format: u32,
        }
        let path = dir.join(IDENTITY);
        let text = match fs::read(&path) {
            Ok(bytes) => decode(&bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(disk("cannot read", &path)(error)),
        };
        let damaged = |error: serde_json::Error| {
            Fatal::new(
                Exit::DataDamaged,
                format!("{} is damaged", path.display()),
                error.to_string(),
                "restore the file from a copy; without it the owner of the data is not known",
            )
        };
        let version: Version = serde_json::from_slice(&text).map_err(damaged)?;
        if !(FORMAT_FIRST..=FORMAT_NEWEST).contains(&version.format) {
            return Err(Fatal::new(
                Exit::UnknownFormat,
                format!("{} has format {}", dir.display(), version.format),
                format!("this version of coracle reads formats up to {FORMAT_NEWEST}"),
                "use the version that wrote it",
            ));
        }
        serde_json::from_slice(&text).map(Some).map_err(damaged)
    }

    /// Reads the identity of a directory that must have one.
    pub(super) fn read_existing(dir: &Path) -> Result<Self, Fatal> {
        Self::read(dir)?.ok_or_else(|| {
            let what = format!("{} is gone", dir.join(IDENTITY).display());
            Fatal::new(Exit::DataDamaged, what, "", "restore the file from a copy")
        })
    }

    /// Writes this identity to a directory, durably.
    pub(super) fn write(&self, dir: &Path) -> Result<(), Fatal> {
        replace(dir, IDENTITY, self.text().as_bytes())
    }

    fn text(&self) -> String {
        serde_json::to_string_pretty(self).expect("plain fields become JSON") + "\n"
    }

    /// Raises the format durably, so that no version below `level` opens the directory.
    pub(super) fn require(&mut self, level: FeatureLevel, dir: &Path) -> Result<(), Fatal> {
        if self.format >= format_for(level) {
            return Ok(());
        }
        self.format = format_for(level);
        self.write(dir)
    }

    /// Whether a version has run here that reserves the keys of colocated databases. That began
    /// with level 6.
    pub(super) const fn has_colocated_databases(&self) -> bool {
        self.format >= format_for(FeatureLevel::new(6))
    }

    /// Reserves the space to raise the format, if that is still to come: a node that cannot raise
    /// it follows no further configuration, and so could not be drained when its disk is full.
    pub(super) fn reserve_space(&self, dir: &Path) {
        if self.format < FORMAT_NEWEST
            && let Err(error) = write_beside(dir, IDENTITY, self.text().as_bytes())
        {
            tracing::warn!(target: "node", %error, "no space is kept for the next feature level");
        }
    }

    /// Whether nothing has ever happened on this directory: its logs exist and are empty, and no
    /// message of another node was accepted, so the node has neither voted nor stored anything. A
    /// node that was started with a wrong layout is in this state, as the others do not talk to it.
    pub(crate) fn is_unused(&self, dir: &Path) -> Result<bool, Fatal> {
        if self.has_configuration {
            return Ok(false);
        }
        for core in 0..self.cores {
            let log = core_dir(dir, core);
            if exists(&PeersFile::new(dir, core).path())? || !holds_files(&log)? {
                return Ok(false);
            }
            let report = coracle_wal::inspect(&RealDisk::read_only(&log), None, &mut |_, _| {});
            let is_empty = report.is_ok_and(|report| {
                report.batches == 0 && report.is_clean() && report.torn.is_none()
            });
            if !is_empty {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the logs of `wanted` are those of this identity: they name cluster, node and core.
    pub(super) fn has_the_logs_of(&self, wanted: &Self) -> bool {
        let of = |identity: &Self| (identity.cluster_id.clone(), identity.node, identity.cores);
        of(self) == of(wanted)
    }

    /// Checks that a node with the identity `wanted` may use a directory of this identity.
    pub(super) fn check(&self, wanted: &Self, dir: &Path, is_unused: bool) -> Result<(), Fatal> {
        let differs = |what: &str, found: String, now: String, fix: &str| {
            Err(Fatal::new(
                Exit::WrongIdentity,
                format!("{} was written for another {what}", dir.display()),
                format!("it was written for {what} {found}, this node is started for {now}"),
                fix,
            ))
        };
        let (other_dir, fixed) = if is_unused {
            let remove = "nothing has happened on it yet: remove it, or correct the setting";
            (remove, remove)
        } else {
            (
                "give this node its own directory (--data-dir), or correct the setting",
                "this is fixed when a cluster is first started; set it back",
            )
        };
        if self.cluster_id != wanted.cluster_id {
            let (found, now) = (self.cluster.clone(), wanted.cluster.clone());
            return differs("cluster", found, now, other_dir);
        }
        if self.node != wanted.node {
            return differs("node", self.node.to_string(), wanted.node.to_string(), other_dir);
        }
        if self.cores != wanted.cores {
            let fix = match is_unused {
                true => format!("{fixed} (`cores` or `core_count`)"),
                false => format!(
                    "this is fixed when a node is first started; set it back (`cores` or \
                     `core_count`). {CHANGING_CORES}"
                ),
            };
            let (found, now) = (self.cores.to_string(), wanted.cores.to_string());
            return differs("number of cores", found, now, &fix);
        }
        let counts = [
            (
                "number of shards",
                "`bucket_count` or `shards`",
                self.shards.into(),
                wanted.shards.into(),
            ),
            ("number of groups", "`shard_count` or `groups`", self.groups, wanted.groups),
        ];
        for (what, setting, found, now) in counts {
            if found != now {
                let fix = format!("{fixed} ({setting})");
                return differs(what, found.to_string(), now.to_string(), &fix);
            }
        }
        if self.was_whole != wanted.was_whole {
            let show = |it: &Self| if it.was_whole { "whole" } else { "by shard" }.to_owned();
            return differs("grouping", show(self), show(wanted), fixed);
        }
        if self.has_joined || wanted.has_joined {
            return Ok(());
        }
        if self.nodes != wanted.nodes {
            let (found, now) = (format!("{:?}", self.nodes), format!("{:?}", wanted.nodes));
            return differs("list of nodes", found, now, fixed);
        }
        if self.founders != wanted.founders {
            let show = |identity: &Self| match &identity.founders {
                Some(Founders { data, controllers }) => {
                    format!("kv {data:?}, ctrl {controllers:?}")
                }
                None => "none".to_owned(),
            };
            return differs("choice of roles", show(self), show(wanted), fixed);
        }
        Ok(())
    }
}
