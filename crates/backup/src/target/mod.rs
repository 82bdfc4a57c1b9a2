//! Where backups are kept: a folder, or a prefix in an S3 bucket.
//!
//! In: named objects, such as `data/x`. Out: the same, whole or in ranges. An object appears as a
//! whole or not at all. One writer holds the [`Lock`]; readers need none, and write nothing.
//!
//! Not here: what the objects mean, and their checksums at rest.

mod folder;
mod s3;

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::time::SystemTime;
use std::{env, fmt, io, process};

use coracle_setup::fatal::{Exit, Fatal};

use self::folder::{Folder, FolderLock};
use self::s3::{Environment, Lease, S3};

/// The name of the lock, beside the folders of objects.
const LOCK: &str = "lock";

/// A place for backups. It is shown without secrets.
pub struct Target(Place);

enum Place {
    Folder(Folder),
    S3(S3),
}

/// The right to write to a target. It is released when dropped.
pub struct Lock<'a>(Held<'a>);

enum Held<'a> {
    Folder(FolderLock<'a>),
    S3(Lease<'a>),
}

impl Target {
    /// Reads the path of a folder, or `s3://bucket/prefix`. It touches neither.
    pub fn parse(text: &OsStr) -> Result<Self, Fatal> {
        Self::parse_with(text, &|name| env::var_os(name))
    }

    /// The same, with the settings for S3 from `variables` instead of the environment.
    pub fn parse_with(
        text: &OsStr,
        variables: &dyn Fn(&str) -> Option<OsString>,
    ) -> Result<Self, Fatal> {
        if let Some(address) = text.to_str().and_then(|text| text.strip_prefix("s3://")) {
            return Ok(Self(Place::S3(S3::new(address, Environment(variables))?)));
        }
        let shown = text.to_string_lossy();
        let refuse = |what: &str, cause: &str| {
            let fix = "name a folder or s3://BUCKET/PREFIX; put ./ before a folder with a colon";
            Err(Fatal::usage(format!("{what} is no place for backups"), cause, fix))
        };
        if shown.trim().is_empty() {
            return refuse("an empty text", "perhaps a variable of the shell is not set");
        }
        if shown == "-" {
            return Err(Fatal::usage(
                "`-` is no place for backups",
                "a backup is several files, so it cannot go through a pipe",
                "name a folder or s3://BUCKET/PREFIX; `coracle export -` writes a dump to a pipe",
            ));
        }
        // Only the scheme is repeated, because the rest of a URL may hold a password.
        match scheme(&shown) {
            Some(scheme) if scheme.eq_ignore_ascii_case("s3") => {
                refuse("this address", "one in S3 begins with exactly `s3://`, and is UTF-8")
            }
            Some(scheme) => refuse(&format!("`{scheme}:`"), "only folders and S3 are supported"),
            None => Ok(Self::folder(Path::new(text))),
        }
    }

    /// The folder at `path`. The first writer creates it.
    pub fn folder(path: &Path) -> Self {
        Self(Place::Folder(Folder::new(path)))
    }

    /// Creates or replaces an object, atomically and durably.
    pub fn put(&self, name: &str, bytes: &[u8]) -> Result<(), Fatal> {
        self.check_name(name)?;
        match &self.0 {
            Place::Folder(folder) => folder.put(name, bytes),
            Place::S3(s3) => s3.put(name, bytes),
        }
    }

    /// Reads an object; `None` if there is none. One of more than `bytes_max` is an error.
    pub fn get(&self, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>, Fatal> {
        self.check_name(name)?;
        let limit = bytes_max.saturating_add(1);
        let bytes = match &self.0 {
            Place::Folder(folder) => folder.read(name, 0, limit)?,
            Place::S3(s3) => s3.read(name, None, limit)?,
        };
        if bytes.as_ref().is_some_and(|bytes| bytes.len() as u64 > bytes_max) {
            return Err(self.damaged(name, format!("it is longer than {bytes_max} bytes")));
        }
        Ok(bytes)
    }

    /// Reads exactly `len` bytes. An object that is missing or too short is an error.
    pub fn get_range(&self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, Fatal> {
        self.check_name(name)?;
        let too_short = || self.damaged(name, format!("it has no {len} bytes at offset {offset}"));
        let end = offset.checked_add(len as u64);
        end.filter(|&end| i64::try_from(end).is_ok()).ok_or_else(too_short)?;
        if len == 0 {
            return Ok(Vec::new());
        }
        let bytes = match &self.0 {
            Place::Folder(folder) => folder.read(name, offset, len as u64)?,
            Place::S3(s3) => s3.read(name, Some(offset), len as u64)?,
        };
        let bytes = bytes.ok_or_else(|| self.damaged(name, "it is missing"))?;
        if bytes.len() == len { Ok(bytes) } else { Err(too_short()) }
    }

    /// The names and sizes of the objects directly in `folder`, sorted: `data/x` for `data`.
    pub fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Fatal> {
        let folder = folder.trim_end_matches('/');
        self.check_name(folder)?;
        let mut objects = match &self.0 {
            Place::Folder(root) => root.list(folder)?,
            Place::S3(s3) => s3.list(folder)?,
        };
        objects.retain(|(name, _)| is_name(name));
        objects.sort_unstable();
        Ok(objects)
    }

    /// Removes an object, if it exists.
    pub fn delete(&self, name: &str) -> Result<(), Fatal> {
        self.check_name(name)?;
        match &self.0 {
            Place::Folder(folder) => folder.delete(name),
            Place::S3(s3) => s3.delete(name),
        }
    }

    /// Makes this process the only writer, or fails at once if there is another.
    pub fn lock(&self) -> Result<Lock<'_>, Fatal> {
        Ok(Lock(match &self.0 {
            Place::Folder(folder) => Held::Folder(folder.lock()?),
            Place::S3(s3) => Held::S3(s3.lock()?),
        }))
    }

    /// Whether this is the error of [`Self::lock`] for a target that has another writer.
    pub fn is_locked(&self, error: &Fatal) -> bool {
        error.what
            == match &self.0 {
                Place::Folder(folder) => is_being_written(folder),
                Place::S3(s3) => is_being_written(s3),
            }
    }

    /// For a process that is about to end, from any of its threads: releases a lock that would
    /// outlive it. A backup that is under way then fails.
    pub fn stop_writing(&self) {
        if let Place::S3(s3) = &self.0 {
            s3.stop_writing();
        }
    }

    /// Names may come from a damaged manifest, and must not lead out of the target.
    fn check_name(&self, name: &str) -> Result<(), Fatal> {
        if is_name(name) { Ok(()) } else { Err(self.damaged(name, "no object has such a name")) }
    }

    fn damaged(&self, name: &str, cause: impl Into<String>) -> Fatal {
        let fix = "restore an older backup, and write new ones to an empty place";
        Fatal::new(Exit::DataDamaged, format!("cannot use `{name}` in {self}"), cause, fix)
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match &self.0 {
            Place::Folder(folder) => folder.to_string(),
            Place::S3(s3) => s3.to_string(),
        };
        f.write_str(&coracle_text::one_line(text.as_bytes()))
    }
}

impl Lock<'_> {
    /// Fails if another writer may have had the target since it was locked. If it succeeds, all
    /// that was read before is of a time without another writer.
    pub fn check(&self) -> Result<(), Fatal> {
        match &self.0 {
            Held::Folder(lock) => lock.check(),
            Held::S3(lease) => lease.check(),
        }
    }
}

/// What stands before a colon at the start, as in a URL or in the `host:path` of `scp`.
fn scheme(text: &str) -> Option<&str> {
    let (scheme, _) = text.trim_start().split_once(':')?;
    let is_word = scheme.chars().all(|c| c.is_ascii_alphanumeric() || c == '+');
    (is_word && scheme.starts_with(|c: char| c.is_ascii_alphabetic())).then_some(scheme)
}

/// Hidden files are no objects: they are unfinished, or belong to other programs.
fn is_name(name: &str) -> bool {
    !name.contains('\0') && name.split('/').all(|part| !part.is_empty() && !part.starts_with('.'))
}

fn is_being_written(place: &dyn fmt::Display) -> String {
    format!("another backup is being written to {place}")
}

/// Describes this process to writers that find the target locked.
fn holder() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let since = humantime::format_rfc3339_seconds(SystemTime::now());
    format!("process {} on {host}, since {since}", process::id())
}

/// Reads at most `limit` bytes, into memory that grows with what arrives.
fn read_at_most(source: impl io::Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    io::Read::read_to_end(&mut source.take(limit), &mut bytes)?;
    Ok(bytes)
}
