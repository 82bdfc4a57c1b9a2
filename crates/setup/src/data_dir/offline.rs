//! Read-only access to a data directory while no node runs on it.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use coracle_acl::Users;
use coracle_control::Role;
use coracle_engine::{ClusterMap, NodeInfo};
use coracle_net::peers::{KnownPeers, StartHistory};
use coracle_net::rollback::Records;
use coracle_raft::NodeId;
use coracle_wal::Identity as LogIdentity;

use super::cluster_file::{CLUSTER, ClusterFile};
use super::files::{LOCK, core_dir, disk};
use super::identity::{IDENTITY, Identity};
use super::libraries_file::{LIBRARIES, LibrariesFile, StoredLibraries};
use super::settings_file::{SETTINGS, SettingsFile, StoredSettings};
use super::starts::{PeersFile, STARTS, Starts};
use super::timelines::TimelinesFile;
use super::users_file::{USERS, UsersFile};
use crate::fatal::{Exit, Fatal};

/// A data directory that is opened read-only, and locked against nodes until this is dropped.
#[derive(Debug)]
pub struct Offline {
    /// The path of the directory.
    pub path: PathBuf,
    /// Name of the cluster.
    pub cluster: String,
    /// The number of the cluster.
    cluster_id: u128,
    /// The node's number.
    pub node: u32,
    /// Cores of the node.
    pub cores: u16,
    /// Number of buckets of the cluster.
    pub shards: u16,
    /// Which core holds which group. Without a configuration, nodes have no addresses here.
    pub map: ClusterMap,
    /// Whether keys with the prefix of a colocated database are certain to be of one.
    pub has_colocated_databases: bool,
    /// Keeps a node from starting on it.
    _lock: Option<File>,
}

impl Offline {
    /// Reads the identity of the directory and checks that no node runs on it.
    pub fn open(path: &Path) -> Result<Self, Fatal> {
        let lock = lock(path)?;
        let Some(identity) = Identity::read(path)? else {
            return Err(Fatal::new(
                Exit::WrongIdentity,
                format!("{} is not a data directory of coracle", path.display()),
                format!("it has no {IDENTITY}"),
                "give the directory that the node has as --data-dir",
            ));
        };
        let damaged = |cause: String| {
            let what = format!("{} is damaged", path.join(IDENTITY).display());
            Fatal::new(Exit::DataDamaged, what, cause, "restore the file from a copy")
        };
        let cluster_id = u128::from_str_radix(&identity.cluster_id, 16)
            .map_err(|error| damaged(format!("the number of the cluster: {error}")))?;
        let nodes = identity.nodes.iter().map(|&id| NodeInfo {
            id: NodeId::new(id),
            host: String::new(),
            plain_port: 0,
            core_port: 0,
            peer_port: 0,
        });
        let role = |&id: &u32| match &identity.founders {
            Some(founders) if !founders.data.contains(&id) => (NodeId::new(id), Role::Ctrl, None),
            Some(founders) if !founders.controllers.contains(&id) => {
                (NodeId::new(id), Role::Kv, None)
            }
            _ => (NodeId::new(id), Role::All, None),
        };
        let roles: Vec<_> = identity.nodes.iter().map(role).collect();
        let map =
            ClusterMap::new(nodes.collect(), identity.cores, identity.shards, identity.groups)
                .and_then(|map| map.with_roles(&roles))
                .map_err(|error| damaged(error.to_string()))?;
        let map = if identity.was_whole { map.founded_whole() } else { map };
        // Logs can be read without the configuration; `starts_files` reports its damage.
        let saved = ClusterFile::new(path).read().ok().flatten();
        let map = saved.map_or(map, |saved| ClusterMap::of(saved.into()));
        Ok(Self {
            path: path.to_owned(),
            has_colocated_databases: identity.has_colocated_databases(),
            cluster: identity.cluster,
            cluster_id,
            node: identity.node,
            cores: identity.cores,
            shards: identity.shards,
            map,
            _lock: lock,
        })
    }

    /// Reads the files about the starts of the node and of its peers, its configuration, users,
    /// settings and libraries: for each file whether it exists, or what is wrong with it.
    pub fn starts_files(&self) -> Vec<(PathBuf, Result<bool, Fatal>)> {
        let starts = Starts::open(&self.path, &[]).map(|starts| starts.are_any());
        let mut files = vec![(self.path.join(STARTS), starts)];
        for core in 0..self.cores {
            let file = PeersFile::new(&self.path, core);
            let path = file.path();
            let read = file.read().map(|_| path.exists());
            files.push((path, read));
            let file = TimelinesFile::new(&self.path, core);
            files.extend(file.read().err().map(|damage| (file.path(), Err(damage))));
        }
        if let Some(read) = ClusterFile::new(&self.path).read().transpose() {
            files.push((self.path.join(CLUSTER), read.map(|_| true)));
        }
        if let Some(read) = self.users().transpose() {
            files.push((self.path.join(USERS), read.map(|_| true)));
        }
        if let Some(read) = self.settings().transpose() {
            files.push((self.path.join(SETTINGS), read.map(|_| true)));
        }
        if let Some(read) = self.libraries().transpose() {
            files.push((self.path.join(LIBRARIES), read.map(|_| true)));
        }
        files
    }

    /// The starts of the node, and what a core knows about those of the others, if all is readable.
    pub fn starts(&self, core: u16) -> Option<(StartHistory, KnownPeers, Records)> {
        let history = Starts::open(&self.path, &[]).ok()?.before()?.clone();
        let peers = PeersFile::new(&self.path, core).read().ok()?;
        Some((history, peers, TimelinesFile::new(&self.path, core).read().ok()?))
    }

    /// The settings that the node has saved, as [`SettingsFile::read`] returns them.
    pub fn settings(&self) -> Result<Option<StoredSettings>, Fatal> {
        SettingsFile::new(&self.path).read()
    }

    /// The libraries that the node has saved, as [`LibrariesFile::read`] returns them.
    pub fn libraries(&self) -> Result<Option<StoredLibraries>, Fatal> {
        LibrariesFile::new(&self.path).read()
    }

    /// The users that the node has saved, as [`UsersFile::read`] returns them.
    pub fn users(&self) -> Result<Option<Users>, Fatal> {
        UsersFile::new(&self.path).read()
    }

    /// The directory of one core's log.
    pub fn core_dir(&self, core: u16) -> PathBuf {
        core_dir(&self.path, core)
    }

    /// The identity that the log of a core must have.
    pub fn log_identity(&self, core: u16) -> LogIdentity {
        let node = NodeId::new(self.node);
        LogIdentity { cluster: self.cluster_id, node, core: u32::from(core) }
    }
}

/// Keeps nodes away, as far as there is a file to lock: it is made by the first start.
fn lock(dir: &Path) -> Result<Option<File>, Fatal> {
    let path = dir.join(LOCK);
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(disk("cannot open", &path)(error)),
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => {
            let holder = super::holder::describe(dir);
            Err(Fatal::new(
                Exit::WrongIdentity,
                format!("{} is in use", dir.display()),
                format!("{holder} runs on it and changes it all the time"),
                "stop that node first; `coracle ctl digest` compares replicas that run",
            ))
        }
        Err(TryLockError::Error(error)) => Err(disk("cannot lock", &path)(error)),
    }
}
