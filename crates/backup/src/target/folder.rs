//! Objects as files below a folder.

use std::fmt;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use coracle_setup::fatal::Fatal;

use super::{LOCK, holder, is_being_written, read_at_most};

/// Unfinished files begin with this. All are at the top, so that they are found without a walk.
const PARTIAL: &str = ".coracle-partial-";

pub(super) struct Folder {
    root: PathBuf,
}

/// An `flock`, which the kernel releases when its process ends. The file is never removed: two
/// writers could then lock different files of the same name.
pub(super) struct FolderLock<'a> {
    folder: &'a Folder,
    file: File,
}

impl Folder {
    pub(super) fn new(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    pub(super) fn put(&self, name: &str, bytes: &[u8]) -> Result<(), Fatal> {
        let path = self.root.join(name);
        let write = || {
            let parent = parent(&path);
            create_dir(parent)?;
            // Only its owner may read it, and it is removed if a step fails.
            let mut file = tempfile::Builder::new().prefix(PARTIAL).tempfile_in(&self.root)?;
            file.as_file_mut().write_all(bytes)?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            sync_dir(parent)
        };
        write().map_err(|error| failure("write", &path, &error))
    }

    /// At most `limit` bytes from `offset` on.
    pub(super) fn read(
        &self,
        name: &str,
        offset: u64,
        limit: u64,
    ) -> Result<Option<Vec<u8>>, Fatal> {
        let path = self.root.join(name);
        let read = || {
            let mut file = File::open(&path)?;
            file.seek(SeekFrom::Start(offset))?;
            read_at_most(file, limit)
        };
        unless_missing(read()).map_err(|error| failure("read", &path, &error))
    }

    pub(super) fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Fatal> {
        let path = self.root.join(folder);
        let list = || {
            let mut objects = Vec::new();
            for entry in unless_missing(fs::read_dir(&path))?.into_iter().flatten() {
                let entry = entry?;
                // A writer may have removed it since.
                let file = unless_missing(fs::metadata(entry.path()))?.filter(|it| it.is_file());
                if let (Some(file), Some(name)) = (file, entry.file_name().to_str()) {
                    objects.push((format!("{folder}/{name}"), file.len()));
                }
            }
            Ok(objects)
        };
        list().map_err(|error| failure("list", &path, &error))
    }

    /// The removal is synced, so that a crash cannot bring back a manifest without its data.
    pub(super) fn delete(&self, name: &str) -> Result<(), Fatal> {
        let path = self.root.join(name);
        let removed = fs::remove_file(&path).and_then(|()| sync_dir(parent(&path)));
        unless_missing(removed).map(drop).map_err(|error| failure("remove", &path, &error))
    }

    pub(super) fn lock(&self) -> Result<FolderLock<'_>, Fatal> {
        let fail = |error: io::Error| failure("write to", &self.root, &error);
        create_dir(&self.root).map_err(fail)?;
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).mode(0o600);
        let file = options.open(self.root.join(LOCK)).map_err(fail)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::Error(error)) => return Err(failure("lock", &self.root, &error)),
            Err(TryLockError::WouldBlock) => {
                let holder = read_at_most(&file, 256).unwrap_or_default();
                let holder = if holder.is_empty() { b"another process" } else { &holder[..] };
                return Err(Fatal::failed(
                    is_being_written(self),
                    format!("the lock is held by {}", coracle_text::one_line(holder)),
                    "wait until that process has ended, or stop it",
                ));
            }
        }
        self.remove_partial_files().map_err(fail)?;
        // The name only helps messages, and pruning must work on a full disk.
        let _ = file.set_len(0).and_then(|()| (&file).write_all(holder().as_bytes()));
        Ok(FolderLock { folder: self, file })
    }

    fn remove_partial_files(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.root)? {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(PARTIAL.as_bytes()) {
                unless_missing(fs::remove_file(entry.path()))?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.display().fmt(f)
    }
}

impl FolderLock<'_> {
    pub(super) fn check(&self) -> Result<(), Fatal> {
        let path = self.folder.root.join(LOCK);
        let fail = |error: io::Error| failure("read", &path, &error);
        let ours = self.file.metadata().map_err(fail)?;
        let named = unless_missing(fs::metadata(&path)).map_err(fail)?;
        if named.is_some_and(|named| (named.dev(), named.ino()) == (ours.dev(), ours.ino())) {
            return Ok(());
        }
        Err(Fatal::failed(
            format!("the lock of {} was lost", self.folder),
            "the folder or its file `lock` was removed or replaced",
            "run the command again",
        ))
    }
}

impl Drop for FolderLock<'_> {
    fn drop(&mut self) {
        // Closing is not enough while a child between fork and exec shares the file.
        let _ = self.file.unlock();
    }
}

/// Creates a directory and its parents, durably and for their owner only.
fn create_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if path.symlink_metadata().is_ok() && !path.is_dir() {
        return Err(ErrorKind::NotADirectory.into());
    }
    if parent(path) != path {
        create_dir(parent(path))?;
    }
    // With `recursive`, it is no error if another thread was faster.
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    sync_dir(parent(path))
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn sync_dir(path: &Path) -> io::Result<()> {
    match File::open(path)?.sync_all() {
        // Some network file systems, such as SMB, cannot sync directories.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            Ok(())
        }
        result => result,
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn failure(verb: &str, path: &Path, error: &io::Error) -> Fatal {
    let is_full_disk = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
    let fix = match error.kind() {
        _ if is_full_disk => "free space there, or keep fewer backups (--keep)".to_owned(),
        ErrorKind::PermissionDenied => {
            let user = rustix::process::geteuid().as_raw();
            format!("give user {user}, which this process runs as, access to the folder")
        }
        ErrorKind::ReadOnlyFilesystem => "mount it for writing, or name another folder".to_owned(),
        ErrorKind::NotADirectory => "name a folder, not a file".to_owned(),
        _ => String::new(),
    };
    let what = format!("cannot {verb} {}", path.display());
    Fatal { is_full_disk, ..Fatal::failed(what, error.to_string(), fix) }
}
