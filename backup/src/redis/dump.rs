//! A dump file, and what to tell the user if it cannot be read.

use std::fs::File;
use std::io::Seek as _;
use std::path::Path;

use coracle_rdb::{Error, Event, Reader, Unsupported};
use coracle_setup::fatal::Fatal;

use crate::Progress;

/// Progress is reported in steps of this size, not for each key.
const STEP_BYTES: u64 = 256 << 10;
const COPY_AGAIN: &str = "copy it again, or make a new dump; redis-check-rdb can examine it";

/// An RDB file. It stays open, so a server that saves again meanwhile does not change it.
#[derive(Debug)]
pub struct Dump {
    pub(super) name: String,
    pub(super) file: File,
    pub(super) len: u64,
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
        if !kind.is_file() {
            return Err(match kind.is_dir() {
                true => failed("it is a folder".into(), "name the file in it, usually dump.rdb"),
                false => failed("it is no regular file".into(), "a dump is read twice; save it"),
            });
        }
        let file = File::open(path).map_err(unreadable)?;
        let len = file.metadata().map_err(unreadable)?.len();
        Ok(Self { name, file, len })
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
