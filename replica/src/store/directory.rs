//! A member's data directory: its lock, its file names, and the file that identifies its owner.

use std::fs::{self, File, TryLockError};
use std::path::PathBuf;

use super::file::{self, Checked};
use crate::codec::{Reader, Writer};
use crate::error::Failure;
use crate::options::Options;
use crate::protocol::Founding;

pub(crate) const MEMBER: &str = "member";
pub(crate) const LOG: &str = "log";
pub(crate) const SNAPSHOT: &str = "snapshot";
pub(crate) const INCOMING: &str = "incoming.tmp";
/// An empty file, see [`Failure::Forked`].
const FORKED: &str = "forked";
const DRAFTS: [&str; 3] = ["member.tmp", "snapshot.tmp", INCOMING];
const MAGIC: [u8; 8] = *b"CORAMEMB";

/// A directory that is locked as long as this exists.
pub(crate) struct Directory {
    path: PathBuf,
    lock: File,
}

impl Directory {
    pub(crate) fn lock(options: &Options) -> Result<Self, Failure> {
        let failed = |error| Failure::file(&options.dir, error);
        // The application may change its working directory later.
        let path = std::path::absolute(&options.dir).map_err(failed)?;
        let missing = path.ancestors().take_while(|path| !path.exists()).count();
        fs::create_dir_all(&path).map_err(failed)?;
        path.ancestors().take(missing).try_for_each(file::sync_parent).map_err(failed)?;
        let lock = File::open(&path).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path, lock }),
            Err(TryLockError::WouldBlock) => Err(Failure::DirectoryInUse(path)),
            Err(TryLockError::Error(error)) => Err(failed(error)),
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(crate) fn has(&self, name: &str) -> Result<bool, Failure> {
        self.path(name).try_exists().map_err(|error| Failure::file(&self.path(name), error))
    }

    /// Verifies the directory's owner. `None` if it has never been part of a cluster.
    pub(crate) fn founding(&self, options: &Options) -> Result<Option<Founding>, Failure> {
        if !self.has(MEMBER)? {
            return self.check_unused().map(|()| None);
        }
        let path = self.path(MEMBER);
        let header = Checked::open(&path, MAGIC)?.header;
        let reader = &mut Reader(&header);
        let fields = (reader.text(), reader.u32(), Founding::read(reader));
        let (Some(cluster), Some(id), Some(founding)) = fields else {
            return Err(Failure::damaged(&path, "its header is invalid"));
        };
        if cluster != options.cluster || id != options.id {
            let owner = format!("member {id} of cluster {cluster:?}");
            return Err(Failure::Foreign { path: self.path.clone(), owner });
        }
        Ok(Some(founding))
    }

    pub(crate) fn save(&self, options: &Options, founding: &Founding) -> Result<(), Failure> {
        let header = founding.write(Writer::default().bytes(&options.cluster).u32(options.id));
        let path = self.path(MEMBER);
        let written = file::write(&path, MAGIC, &header.0, |_| Ok(()));
        written.map(drop).map_err(|error| Failure::file(&path, error))
    }

    /// Keeps members from starting here: a leader's snapshot would replace the log unnoticed.
    pub(crate) fn mark_forked(&self) -> Result<(), Failure> {
        let path = self.path(FORKED);
        let made = File::create(&path).and_then(|_| file::sync_parent(&path));
        made.map_err(|error| Failure::file(&path, error))
    }

    pub(crate) fn check_not_forked(&self) -> Result<(), Failure> {
        if self.has(FORKED)? { Err(Failure::Forked(self.path.clone())) } else { Ok(()) }
    }

    /// Removes temporary files left by a crash. Any that remain are overwritten later.
    pub(crate) fn remove_drafts(&self) {
        for name in DRAFTS {
            let _ = fs::remove_file(self.path(name));
        }
    }

    fn check_unused(&self) -> Result<(), Failure> {
        let failed = |error| Failure::file(&self.path, error);
        for item in fs::read_dir(&self.path).map_err(failed)? {
            let name = item.map_err(failed)?.file_name();
            let name = &*name.to_string_lossy();
            let is_known = [LOG, SNAPSHOT, "lost+found"].contains(&name) || DRAFTS.contains(&name);
            if !is_known && !name.starts_with('.') {
                let owner = "another program".to_owned();
                return Err(Failure::Foreign { path: self.path(name), owner });
            }
        }
        Ok(())
    }
}

impl Drop for Directory {
    /// Unlocks explicitly: closing is not enough while a starting child process shares the
    /// descriptor.
    fn drop(&mut self) {
        let _ = self.lock.unlock();
    }
}
