//! Output files for results. They are opened before the load, so that a wrong path fails at once.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::options::UsageError;

/// An open file that keeps its old content until the result is written.
pub(crate) struct Output {
    file: File,
    path: PathBuf,
}

impl Output {
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let file = File::options().write(true).create(true).truncate(false).open(path);
        let file = file.with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self { file, path: path.to_owned() })
    }

    /// Opens the file of `--html`, unless the page would replace one of `results`.
    pub(crate) fn open_page<'a>(
        path: &Path,
        results: impl IntoIterator<Item = &'a PathBuf>,
    ) -> anyhow::Result<Self> {
        let page = Self::open(path)?;
        let identity = |path: &Path| {
            fs::metadata(path).ok().filter(fs::Metadata::is_file).map(|m| (m.dev(), m.ino()))
        };
        let own = identity(path);
        match results.into_iter().find(|result| own.is_some() && identity(result) == own) {
            None => Ok(page),
            Some(result) => Err(UsageError(format!(
                "--html would overwrite the result in {}: name another file for the page",
                result.display()
            ))
            .into()),
        }
    }

    pub(crate) fn replace(mut self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut write = || {
            // Pipes and terminals have no length.
            if self.file.metadata()?.is_file() {
                self.file.set_len(0)?;
            }
            self.file.write_all(bytes)
        };
        write().with_context(|| format!("cannot write {}", self.path.display()))
    }
}
