//! A dump file, and what to tell the user if it cannot be read.

use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::path::{Path, PathBuf};

use coracle_rdb::{Error, Event, Reader, Unsupported};
use coracle_setup::fatal::Fatal;

use crate::Progress;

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
}

impl Dump {
    /// Opens a file, and reads nothing yet.
    ///
    /// # Errors
    /// If it is not a regular file that can be read.
    pub fn open(path: &Path) -> Result<Self, Fatal> {
        let name = path.display().to_string();
        let failed = |cause, fix| Fatal::failed(format!("cannot read {name}"), cause, fix);
        let unreadable = |error: std::io::Error| failed(error.to_string(), "");
        // Opening a named pipe would wait for its writer.
        let kind = path.metadata().map_err(unreadable)?.file_type();
        if is_append_only(path) {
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

    /// Passes all events to `take`, and advances `progress` by the length of the file.
    pub(super) fn read(
        &self,
        progress: &dyn Progress,
        mut take: impl FnMut(Event) -> Result<(), Fatal>,
    ) -> Result<Summary, Fatal> {
        let mut file = &self.file;
        let reader = file.rewind().map_err(Error::from).and_then(|()| Reader::new(file, self.len));
        let (mut reader, mut reported) = (reader.map_err(|error| self.explain(&error, 0))?, 0);
        while let Some(event) = reader.read().map_err(|it| self.explain(&it, reader.offset()))? {
            take(event)?;
            if reader.offset() - reported >= STEP_BYTES {
                progress.advance(reader.offset() - reported);
                reported = reader.offset();
            }
        }
        progress.advance(self.len - reported);
        let checksum = reader.checksum().expect("the dump has ended");
        let server = reader.server().map(str::to_owned);
        Ok(Summary { server, version: reader.version(), checksum })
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

/// Whether it is a folder with a manifest, or a file that a manifest beside it names. Not every
/// base says itself that it is one: a server may take a dump, or a file of Redis 6, as its base.
fn is_append_only(path: &Path) -> bool {
    const MANIFEST_BYTES_MAX: u64 = 1 << 20;
    let path = &path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let folder = if path.is_dir() { Some(&**path) } else { path.parent() };
    let manifests = folder.into_iter().flat_map(files_in);
    let mut manifests = manifests.filter(|it| it.extension() == Some("manifest".as_ref()));
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    manifests.any(|manifest| {
        let mut text = String::new();
        let file = manifest.is_file().then(|| File::open(&manifest).ok()).flatten();
        let _ = file.map(|file| file.take(MANIFEST_BYTES_MAX).read_to_string(&mut text));
        let mut named = text.lines().filter_map(|it| it.strip_prefix("file ")?.split_once(" seq "));
        named.any(|(named, _)| path.is_dir() || named.trim_matches('"') == name)
    })
}

fn files_in(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path())
}
