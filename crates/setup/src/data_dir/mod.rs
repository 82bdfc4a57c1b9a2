//! The data directory: its files, the check of its identity, and the lock that admits one process.
//!
//! `LOCK` is locked by the running process and names it; `identity.json` says which node of
//! which cluster wrote here and with which fixed counts; `starts.json` and `peers-0.json`, … are
//! described in `starts`, `cluster.json` in `cluster_file`, `users.json` in `users_file`, `LEASES`
//! in `promises`, `settings.json` in `settings_file`, `libraries.bin` in `libraries_file`,
//! `timelines-0.json`, … and `old-copy.json` in `timelines`; `core-0`, `core-1`, … hold the logs.

mod cluster_file;
mod files;
mod holder;
mod identity;
mod libraries_file;
mod offline;
mod promises;
mod sealed;
mod settings_file;
mod starts;
mod timelines;
mod users_file;

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use coracle_control::FeatureLevel;

pub use self::cluster_file::ClusterFile;
pub(crate) use self::files::chown_advice;
pub(crate) use self::identity::CHANGING_CORES;
pub use self::identity::{Identity, is_used};
pub use self::libraries_file::{LibrariesFile, StoredFunction, StoredLibraries, StoredLibrary};
pub use self::offline::Offline;
pub use self::settings_file::{SettingsFile, StoredSettings};
pub use self::starts::{Hex, PeersFile, Starts};
pub use self::timelines::{TimelinesFile, old_copy_advice};
pub use self::users_file::UsersFile;

use self::files::{LOCK, core_dir, create_private, disk, exists, holds_files, sync_dir};
use self::identity::IDENTITY;
use crate::fatal::{Exit, Fatal};

/// A data directory that this process has locked. Dropping it releases the lock.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    starts: Arc<Starts>,
    /// Holds the lock.
    _lock: File,
}

impl DataDir {
    /// Creates or opens the directory of the node with the identity `wanted`, and checks that it is
    /// its own. `replaces_disk` are the numbers of the lost disks that it replaces.
    pub fn open(path: &Path, wanted: &Identity, replaces_disk: &[u64]) -> Result<Self, Fatal> {
        create_private(path).map_err(disk("cannot create the data directory", path))?;
        let fresh = !exists(&path.join(IDENTITY))?;
        if fresh {
            refuse_foreign(path)?;
            // Its name must be durable too. A parent that cannot be read was prepared by others.
            let _ = sync_dir(&path.join(".."));
        }
        let lock = lock(path)?;
        let found = Identity::read(path)?;
        let has_joined = found.as_ref().is_some_and(|found| found.has_joined);
        match found {
            None => wanted.write(path)?,
            // The node works at this level at once, so earlier releases are locked out first.
            Some(mut found) if found.check(wanted, path, false).is_ok() => {
                found.require(FeatureLevel::OLDEST, path)?;
            }
            Some(found) => {
                let is_unused = found.is_unused(path)?;
                if !is_unused || !found.has_the_logs_of(wanted) {
                    found.check(wanted, path, is_unused)?;
                }
                tracing::info!(target: "node", "the unused data directory takes the new layout");
                wanted.write(path)?;
            }
        }
        let starts = Starts::open(path, replaces_disk)?;
        starts.before().map_or(Ok(()), |it| timelines::check_not_marked(path, it.last()))?;
        for core in 0..wanted.cores {
            let dir = core_dir(path, core);
            // A joining node counts its start before it has logs. It promises nothing before it has
            // admitted a peer.
            let is_joining = has_joined && !exists(&PeersFile::new(path, core).path())?;
            if starts.are_any() && !is_joining && !holds_files(&dir)? {
                return Err(Fatal::new(
                    Exit::DataDamaged,
                    format!("{} is gone or empty", dir.display()),
                    "this node has run with it, and may have acknowledged what was there",
                    "restore the data directory as a whole, as it was last",
                ));
            }
            create_private(&dir).map_err(disk("cannot create the log directory", &dir))?;
        }
        sync_dir(path).map_err(disk("cannot sync the data directory", path))?;
        Ok(Self { path: path.to_owned(), starts: Arc::new(starts), _lock: lock })
    }

    /// Records the id under which a joining node has registered. It has no logs yet, which would
    /// name the node.
    pub(crate) fn renumber(&self, node: u32) -> Result<(), Fatal> {
        let mut identity = Identity::read_existing(&self.path)?;
        if identity.node == node {
            return Ok(());
        }
        (identity.node, identity.nodes) = (node, vec![node]);
        identity.write(&self.path)
    }

    /// The directory of one core's log.
    pub fn core_dir(&self, core: u16) -> PathBuf {
        core_dir(&self.path, core)
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The recorded starts of this node.
    pub const fn starts(&self) -> &Arc<Starts> {
        &self.starts
    }

    /// The file in which the node keeps its configuration.
    pub fn cluster_file(&self) -> ClusterFile {
        ClusterFile::new(&self.path)
    }

    /// The file in which the node keeps the stored settings.
    pub fn settings_file(&self) -> SettingsFile {
        SettingsFile::new(&self.path)
    }

    /// The file in which the node keeps the libraries of functions.
    pub fn libraries_file(&self) -> LibrariesFile {
        LibrariesFile::new(&self.path)
    }

    /// The file in which the node keeps the users.
    pub fn users_file(&self) -> UsersFile {
        UsersFile::new(&self.path)
    }

    /// The file in which a core keeps the last known starts of the other nodes.
    pub fn peers_file(&self, core: u16) -> PeersFile {
        PeersFile::new(&self.path, core)
    }

    /// The file in which a core keeps how far its own starts and those of its peers have got.
    pub fn timelines_file(&self, core: u16) -> TimelinesFile {
        TimelinesFile::new(&self.path, core)
    }
}

/// A directory without identity must hold nothing that is not ours.
fn refuse_foreign(dir: &Path) -> Result<(), Fatal> {
    let entries = fs::read_dir(dir).map_err(disk("cannot list", dir))?;
    for entry in entries {
        let name = entry.map_err(disk("cannot list", dir))?.file_name();
        let name = name.to_string_lossy();
        // A first start that was cut short leaves these; file systems make the last one.
        let ours = [LOCK, holder::HOST, "identity.json.tmp", "lost+found"];
        if !ours.contains(&&*name) {
            return Err(Fatal::new(
                Exit::WrongIdentity,
                format!("{} is not a data directory of coracle", dir.display()),
                format!("it has no {IDENTITY}, but it is not empty: it holds '{name}'"),
                "give an empty or a new directory (--data-dir)",
            ));
        }
    }
    Ok(())
}

fn lock(dir: &Path) -> Result<File, Fatal> {
    let path = dir.join(LOCK);
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .map_err(disk("cannot open", &path))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let holder = holder::describe(dir);
            return Err(Fatal::new(
                Exit::WrongIdentity,
                format!("{} is in use", dir.display()),
                format!("{holder} runs on it"),
                format!("stop {holder}, or give another directory (--data-dir)"),
            ));
        }
        Err(TryLockError::Error(error)) => return Err(disk("cannot lock", &path)(error)),
    }
    let owner = format!("{}\n", std::process::id());
    // Written over, which takes no space.
    file.write_all(owner.as_bytes())
        .and_then(|()| file.set_len(owner.len() as u64))
        .map_err(disk("cannot write", &path))?;
    holder::record(dir);
    Ok(file)
}

#[cfg(test)]
mod tests;
