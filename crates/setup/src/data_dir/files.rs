//! File operations on a data directory: private permissions, atomic replacement, fsync.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::process::{getegid, geteuid};

use crate::fatal::{Exit, Fatal};

/// The lock file. It holds the id of the process that uses the directory.
pub(super) const LOCK: &str = "LOCK";

/// The directory of one core's log.
pub(super) fn core_dir(dir: &Path, core: u16) -> PathBuf {
    dir.join(format!("core-{core}"))
}

/// Replaces a file atomically: after any crash either the old or the new one is there.
pub(super) fn replace(dir: &Path, name: &str, bytes: &[u8]) -> Result<(), Fatal> {
    let replace = || {
        let tmp = write_beside(dir, name, bytes)?;
        fs::rename(tmp, dir.join(name))?;
        sync_dir(dir)
    };
    replace().map_err(disk("cannot write", &dir.join(name)))
}

/// Writes the temporary file of a replacement and makes it durable. An existing one is overwritten,
/// which takes no space: see [`super::Starts`].
pub(super) fn write_beside(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<PathBuf> {
    let tmp = dir.join(format!("{name}.tmp"));
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&tmp)?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_all()?;
    Ok(tmp)
}

pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Creates the directory and its parents if missing; takes group and others out of its mode.
pub(super) fn create_private(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let mode = fs::metadata(dir)?.permissions().mode();
    match (mode & 0o077 != 0).then(|| fs::set_permissions(dir, fs::Permissions::from_mode(0o700))) {
        // The root of a volume may belong to another user. All that is made in it is private.
        Some(Err(error)) if error.kind() != io::ErrorKind::PermissionDenied => Err(error),
        _ => Ok(()),
    }
}

/// Whether there is a directory with a file in it: a new file system has a directory of its own.
pub(super) fn holds_files(dir: &Path) -> Result<bool, Fatal> {
    let is_file = |entry: fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_file());
    match fs::read_dir(dir) {
        Ok(mut entries) => Ok(entries.any(|entry| entry.is_ok_and(is_file))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(disk("cannot list", dir)(error)),
    }
}

pub(super) fn exists(path: &Path) -> Result<bool, Fatal> {
    path.try_exists().map_err(disk("cannot look at", path))
}

/// What to do if this process may not use `path`.
pub(crate) fn chown_advice(path: &Path) -> String {
    let (user, group) = (geteuid().as_raw(), getegid().as_raw());
    // A missing file is the fault of its directory, but a missing data directory is not that of
    // its parent, which may be `/var/lib`.
    let is_in_data_dir = path.ends_with(LOCK) || path.extension().is_some_and(|it| it == "json");
    let path = path.parent().filter(|_| is_in_data_dir).unwrap_or(path);
    let make =
        if path.exists() { String::new() } else { format!("mkdir -p {} && ", path.display()) };
    format!(
        "this process has the user id {user}: as root, run `{make}chown -R {user}:{group} {}`",
        path.display()
    )
}

pub(super) fn disk(what: &str, path: &Path) -> impl FnOnce(io::Error) -> Fatal {
    let what = format!("{what} {}", path.display());
    move |error| {
        let fix: &str = match error.kind() {
            io::ErrorKind::PermissionDenied => &chown_advice(path),
            io::ErrorKind::StorageFull => "free space on that file system",
            io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => {
                "a file is in the way; choose another directory (--data-dir)"
            }
            io::ErrorKind::NotFound => "choose a place where directories can be made (--data-dir)",
            io::ErrorKind::ReadOnlyFilesystem => "mount the file system writable",
            _ => "",
        };
        let is_full_disk =
            matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        Fatal { is_full_disk, ..Fatal::new(Exit::DiskError, what, error.to_string(), fix) }
    }
}
