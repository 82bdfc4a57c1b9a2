//! A dump file, and what to tell the user if it cannot be read.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};

use coracle_rdb::{Entry, Error, Reader, Unsupported};
use coracle_setup::fatal::Fatal;

use crate::{DatabaseMap, Progress};

/// Progress is reported in steps of this size, not for each key.
const STEP_BYTES: u64 = 256 << 10;
const COPY_AGAIN: &str = "copy it again, or make a new dump; redis-check-rdb can examine it";

const WHOLE_DUMP: &str = "have the server write a whole dump with SAVE, or use --from. If it is \
                          stopped, start it on these files first";

/// An RDB file. It stays open, so a server that saves again meanwhile does not change it.
#[derive(Debug)]
pub struct Dump {
    pub(super) name: String,
    pub(super) file: File,
    pub(super) len: u64,
    /// The server that it was just fetched from.
    pub(super) endpoint: Option<String>,
}

/// What is known of a dump once it was read.
pub(super) struct Summary {
    pub(super) server: Option<String>,
    pub(super) version: u16,
    pub(super) checksum: u64,
    pub(super) has_slot_info: bool,
    /// Whether it has keys outside of database 0, chosen or not.
    pub(super) has_other_databases: bool,
}

impl Dump {
    /// Opens a file, and reads nothing yet.
    ///
    /// # Errors
    /// If it is not a regular file that can be read.
    pub fn open(path: &Path) -> Result<Self, Fatal> {
        let name = path.display().to_string();
        let failed = |cause, fix| Fatal::failed(format!("cannot read {name}"), cause, fix);
        let unreadable = |error: io::Error| failed(error.to_string(), "");
        // Opening a named pipe would wait for its writer.
        let kind = path.metadata().map_err(unreadable)?.file_type();
        let is_append_only = is_append_only(path).map_err(|(other, error)| {
            let cause = format!(
                "{} cannot be read ({error}), and may say that it is only the base of an \
                 append-only file",
                other.display()
            );
            let fix = "make that readable; or, if SAVE or BGSAVE wrote the dump, copy it to \
                       another folder";
            Fatal::failed(format!("cannot import {name}"), cause, fix)
        })?;
        if is_append_only {
            let cause = "it belongs to an append-only file, whose later writes are commands";
            return Err(Fatal::failed(format!("cannot import {name}"), cause, WHOLE_DUMP));
        }
        if !kind.is_file() {
            return Err(match kind.is_dir() {
                true => failed("it is a folder".into(), "name the file in it, usually dump.rdb"),
                false => failed("it is no regular file".into(), "a dump is read twice; save it"),
            });
        }
        let file = File::open(path).map_err(unreadable)?;
        let len = file.metadata().map_err(unreadable)?.len();
        Ok(Self { name, file, len, endpoint: None })
    }

    /// A warning if an append-only file beside the dump at `path` was written later.
    pub fn warning(path: &Path) -> Option<String> {
        let modified = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
        let others = files_in(&path.with_file_name("appendonlydir"));
        let mut others = others.chain([path.with_file_name("appendonly.aof")]);
        let saved = modified(path)?;
        let newer = others.find(|other| modified(other) > Some(saved))?;
        let (newer, path) = (newer.display(), path.display());
        Some(format!("{newer} is newer than {path}, which may lack the last writes"))
    }

    /// Passes the entries of the chosen `databases` to `take`, with their new numbers. Advances
    /// `progress` by the length of the file.
    pub(super) fn read(
        &self,
        databases: &DatabaseMap,
        progress: &dyn Progress,
        mut take: impl FnMut(Entry) -> Result<(), Fatal>,
    ) -> Result<Summary, Fatal> {
        let mut file = &self.file;
        let reader = file.rewind().map_err(Error::from).and_then(|()| Reader::new(file, self.len));
        let (mut reader, mut reported) = (reader.map_err(|error| self.explain(&error, 0))?, 0);
        let mut has_other_databases = false;
        while let Some(entry) =
            reader.next_entry().map_err(|it| self.explain(&it, reader.offset()))?
        {
            has_other_databases |= matches!(&entry, Entry::Record(it) if it.database != 0);
            renumbered(entry, databases)?.map_or(Ok(()), &mut take)?;
            if reader.offset() - reported >= STEP_BYTES {
                progress.advance(reader.offset() - reported);
                reported = reader.offset();
            }
        }
        progress.advance(self.len - reported);
        let checksum = reader.checksum().expect("the dump has ended");
        let server = reader.server().map(str::to_owned);
        let (version, has_slot_info) = (reader.version(), reader.has_slot_info());
        Ok(Summary { server, version, checksum, has_slot_info, has_other_databases })
    }

    fn explain(&self, error: &Error, offset: u64) -> Fatal {
        let (name, located) = (&self.name, format!("at byte {offset} of {}: {error}", self.len));
        let (cause, fix) = match error {
            Error::Io(_) => (error.to_string(), ""),
            Error::NoDump(_) | Error::AppendOnly => (
                error.to_string(),
                "give an unpacked file that SAVE or BGSAVE has written, or use --from",
            ),
            Error::AofBase => (error.to_string(), WHOLE_DUMP),
            Error::Version(_) => (error.to_string(), "use a newer version of Coracle"),
            Error::Unsupported(Unsupported::SlotImport) => {
                (error.to_string(), "make a new dump when the migration has ended")
            }
            Error::Unsupported(Unsupported::SnapshotPart) => {
                (error.to_string(), "have Dragonfly write one file with SAVE RDB")
            }
            Error::Unsupported(_) => (
                format!("{located}, and cannot tell where it ends"),
                "delete such data and make a new dump; if there is none, the file is damaged",
            ),
            Error::Truncated { .. } => {
                return Fatal::failed(format!("{name} is cut off or damaged"), located, COPY_AGAIN);
            }
            Error::Checksum => {
                return Fatal::failed(format!("{name} is damaged"), error.to_string(), COPY_AGAIN);
            }
            _ => return Fatal::failed(format!("{name} is damaged"), located, COPY_AGAIN),
        };
        Fatal::failed(format!("cannot import {name}"), cause, fix)
    }
}

/// `None` if its database is left out.
fn renumbered(mut entry: Entry, databases: &DatabaseMap) -> Result<Option<Entry>, Fatal> {
    let database = match &mut entry {
        Entry::Record(record) => &mut record.database,
        Entry::Unsupported { key: Some((database, _)), .. } => database,
        _ => return Ok(Some(entry)),
    };
    let Some(number) = databases.number(*database)? else { return Ok(None) };
    *database = number;
    Ok(Some(entry))
}

/// Whether it is a folder with a manifest, or a file that a manifest beside it names. Not every
/// base says itself that it is one: a server may take a dump, or a file of Redis 6, as its base.
///
/// `Err` has the folder or manifest that cannot be read, so that the answer is unknown.
fn is_append_only(path: &Path) -> Result<bool, (PathBuf, io::Error)> {
    // A pipe has no folder, and is refused for what it is.
    let Ok(path) = path.canonicalize() else { return Ok(false) };
    let folder = path.parent().filter(|_| !path.is_dir()).unwrap_or(&path);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let unlisted = |error| (folder.to_owned(), error);
    for entry in folder.read_dir().map_err(unlisted)? {
        let manifest = entry.map_err(unlisted)?.path();
        if manifest.extension() != Some("manifest".as_ref()) {
            continue;
        }
        let text = read_manifest(&manifest).map_err(|error| (manifest, error))?;
        let mut named = text.lines().filter_map(|it| it.strip_prefix("file ")?.split_once(" seq "));
        if named.any(|(named, _)| path.is_dir() || named.trim_matches('"') == name) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn read_manifest(path: &Path) -> io::Result<String> {
    const MANIFEST_BYTES_MAX: u64 = 1 << 20;
    let mut bytes = Vec::new();
    // Opening a named pipe would wait for its writer.
    if path.metadata()?.is_file() {
        File::open(path)?.take(MANIFEST_BYTES_MAX).read_to_end(&mut bytes)?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn files_in(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    /// The errors of reading a manifest were ignored, so a base passed for a whole dump.
    #[test]
    fn a_file_is_refused_unless_the_manifests_beside_it_are_known_not_to_name_it() {
        let folder = tempfile::tempdir().expect("a folder for the test");
        let (base, manifest) = (folder.path().join("base.rdb"), folder.path().join("a.manifest"));
        fs::write(&base, "REDIS0011").expect("written");
        let refusal = || format!("{:?}", Dump::open(&base).expect_err("it may be a base"));

        // Permissions would not stop root; a link to itself stops everybody.
        symlink(&manifest, &manifest).expect("linked");
        assert!(refusal().contains("a.manifest cannot be read"), "{}", refusal());

        fs::remove_file(&manifest).expect("removed");
        fs::write(&manifest, b"# caf\xe9\nfile base.rdb seq 1 type b\n").expect("written");
        assert!(refusal().contains("belongs to an append-only file"), "{}", refusal());

        fs::write(&manifest, "file other.rdb seq 1 type b\n").expect("written");
        Dump::open(&base).expect("no manifest names it");
    }
}
