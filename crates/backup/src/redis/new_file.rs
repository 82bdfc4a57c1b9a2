//! A file that gets its name only when it is whole and durable.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use coracle_setup::fatal::Fatal;
use rustix::fs::{XattrFlags, fsetxattr, lgetxattr};
use tempfile::NamedTempFile;

use super::server::Server;

/// The extended attribute in which a fetched dump names its server.
const SOURCE: &str = "user.coracle.source";

/// A temporary file beside the one that it will be. It is removed when this is dropped.
#[derive(Debug)]
pub struct NewFile {
    temporary: NamedTempFile,
    path: PathBuf,
    replaces: bool,
}

impl NewFile {
    /// Begins the file `path`. Unless it `replaces`, the error for one that exists says `fix`.
    ///
    /// # Errors
    /// If something is in the way, or the folder cannot be written.
    pub fn create(path: &Path, replaces: bool, fix: &str) -> Result<Self, Fatal> {
        let refuse =
            |cause, fix| Fatal::failed(format!("cannot write {}", path.display()), cause, fix);
        match path.symlink_metadata() {
            // Renaming would replace a device or a link itself, not write to it.
            Ok(found) if !found.is_file() => {
                return Err(refuse("it is not a regular file", "name a file, such as dump.rdb"));
            }
            Ok(_) if !replaces => return Err(refuse("it exists", fix)),
            _ => {}
        }
        let mut names = tempfile::Builder::new();
        let temporary = names.prefix("coracle-").suffix(".partial").tempfile_in(folder_of(path));
        let temporary = temporary.map_err(|error| unwritable(path, &error))?;
        Ok(Self { temporary, path: path.to_owned(), replaces })
    }

    /// Begins the file for a dump of `server`. It replaces only one that was fetched from there,
    /// so that a command can be repeated.
    ///
    /// # Errors
    /// As [`Self::create`].
    pub fn for_dump_of(path: &Path, server: &Server) -> Result<Self, Fatal> {
        let (mark, mut found) = (server.mark(), [0; 1024]);
        let is_ours = lgetxattr(path, SOURCE, &mut found).is_ok_and(|len| found[..len] == mark);
        let fix = "to import it, leave out --from; for a new dump, name another file";
        let new = Self::create(path, is_ours, fix)?;
        // On a file system without such attributes, the next command is refused with that fix.
        let _ = fsetxattr(new.file(), SOURCE, &mark, XattrFlags::empty());
        Ok(new)
    }

    /// The name that it has until it is whole.
    pub(super) fn temporary_path(&self) -> &Path {
        self.temporary.path()
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn file(&self) -> &File {
        self.temporary.as_file()
    }

    /// Gives it its name.
    pub(super) fn publish(self) -> Result<File, Fatal> {
        let Self { temporary, path, replaces } = self;
        let publish = || {
            temporary.as_file().sync_all()?;
            let file = match replaces {
                true => temporary.persist(&path)?,
                false => temporary.persist_noclobber(&path)?,
            };
            File::open(folder_of(&path))?.sync_all().map(|()| file)
        };
        publish().map_err(|error| unwritable(&path, &error))
    }
}

pub(super) fn unwritable(path: &Path, error: &io::Error) -> Fatal {
    let fix = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "make room, or name a file on another disk"
        }
        _ => "",
    };
    Fatal::failed(format!("cannot write {}", path.display()), error.to_string(), fix)
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
