//! Output files for results. They are opened before the load, so that a wrong path fails at once.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};

use anyhow::Context;

use crate::options::{UsageError, is_dash};

/// An open file that keeps its old content until the result is written.
pub(crate) struct Output {
    /// `None` for stdout.
    file: Option<File>,
    path: PathBuf,
}

impl Output {
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let open = || File::options().write(true).create(true).truncate(false).open(path);
        let file = (!is_dash(path)).then(open).transpose();
        let file = file.with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self { file, path: path.to_owned() })
    }

    pub(crate) fn replace(self, bytes: &[u8]) -> anyhow::Result<()> {
        let write = || {
            let Some(mut file) = self.file else {
                return io::stdout().write_all(bytes).and_then(|()| io::stdout().flush());
            };
            // Pipes and terminals have no length.
            if file.metadata()?.is_file() {
                file.set_len(0)?;
            }
            file.write_all(bytes)
        };
        write().with_context(|| format!("cannot write {}", self.path.display()))
    }
}

/// Refuses a line on which the file of `flag` would replace, or mix with, one of the `others`.
pub(crate) fn check_own<'a>(
    flag: &str,
    path: &Path,
    others: impl IntoIterator<Item = &'a PathBuf>,
) -> Result<(), UsageError> {
    let is_same = |other: &&PathBuf| match (fs::metadata(path), fs::metadata(other)) {
        (Ok(own), Ok(other)) => {
            own.is_file() && (own.dev(), own.ino()) == (other.dev(), other.ino())
        }
        _ => path::absolute(path).ok() == path::absolute(other).ok(),
    };
    others.into_iter().find(is_same).map_or(Ok(()), |other| {
        let other = other.display();
        Err(UsageError(format!(
            "--{flag} would overwrite the result in {other}: name another file"
        )))
    })
}

/// Refuses `-` where a stream will not do. A file that `is_renamed` into place would also replace a
/// device or a pipe itself.
pub(crate) fn check_file(what: &str, path: &Path, is_renamed: bool) -> Result<(), UsageError> {
    match is_dash(path) || is_renamed && fs::metadata(path).is_ok_and(|it| !it.is_file()) {
        true => Err(UsageError(format!("{what} needs a regular file, and not {}", path.display()))),
        false => Ok(()),
    }
}
