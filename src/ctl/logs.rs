//! Finds the logs of a data directory on which no node runs.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::Args;
use coracle_setup::data_dir::{Offline, is_used};
use coracle_setup::fatal::Fatal;
use coracle_wal::{Examination, Identity, RealDisk};
use indicatif::{ProgressBar, ProgressStyle};

/// What to look at, and how to show it.
#[derive(Args, Debug)]
pub(super) struct Target {
    /// A data directory, or the directory of one core in it
    #[arg(value_name = "DIR")]
    pub(super) dir: PathBuf,
    /// Only this core
    #[arg(long, value_name = "N")]
    pub(super) core: Option<u16>,
    /// JSON instead of text; a flag of all commands.
    #[arg(skip)]
    pub(super) json: bool,
}

/// The logs to examine.
pub(super) struct Logs {
    /// The data directory they are in, if they are in one.
    pub(super) dir: Option<Offline>,
    pub(super) logs: Vec<Log>,
}

/// One core's log.
pub(super) struct Log {
    /// The core, if the directory names it.
    pub(super) core: Option<u16>,
    pub(super) disk: RealDisk,
    /// The identity that the log must have, if that is known.
    pub(super) identity: Option<Identity>,
}

impl Log {
    /// The name of the log in the output.
    pub(super) fn name(&self) -> String {
        match self.core {
            Some(core) => format!("core-{core}"),
            None => self.disk.dir().display().to_string(),
        }
    }

    pub(super) fn open(&self) -> Result<Examination<'_, RealDisk>, Fatal> {
        Examination::open(&self.disk, self.identity).map_err(Fatal::from)
    }
}

impl Target {
    pub(super) fn logs(&self) -> Result<Logs, Fatal> {
        logs(&self.dir, self.core)
    }
}

/// Advice for a path that is neither.
const WANTED: &str = "give a data directory, or the directory of one core";

/// Finds the logs in a data directory, or the one of a core's directory.
fn logs(dir: &Path, core: Option<u16>) -> Result<Logs, Fatal> {
    let files = std::fs::read_dir(dir).map_err(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => {
            Fatal::usage(format!("{} is no directory", dir.display()), error.to_string(), WANTED)
        }
        _ => Fatal::disk(&format!("cannot list {}", dir.display()), &error),
    })?;
    if is_used(dir) {
        return in_data_dir(Offline::open(dir)?, core);
    }
    let canonical = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let name = canonical.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let number = name.strip_prefix("core-").and_then(|number| number.parse().ok());
    if let (Some(number), Some(parent)) = (number, canonical.parent())
        && is_used(parent)
    {
        if let Some(core) = core.filter(|&core| core != number) {
            let what = format!("{} is not the directory of core {core}", dir.display());
            let why = format!("it is that of core {number}");
            return Err(Fatal::usage(what, why, "leave out --core, or give the data directory"));
        }
        return in_data_dir(Offline::open(parent)?, Some(number));
    }
    let is_segment = |path: PathBuf| path.extension().is_some_and(|end| end == "seg");
    if !files.flatten().any(|file| is_segment(file.path())) {
        let what = format!("there is no log in {}", dir.display());
        return Err(Fatal::usage(what, "it holds no file that ends in .seg", WANTED));
    }
    // This may be a copy: nothing shows to which node it belongs.
    let disk = RealDisk::read_only(dir);
    Ok(Logs { dir: None, logs: vec![Log { core: None, disk, identity: None }] })
}

fn in_data_dir(dir: Offline, core: Option<u16>) -> Result<Logs, Fatal> {
    if let Some(core) = core.filter(|&core| core >= dir.cores) {
        let (what, has) = (format!("there is no core {core}"), format!("it has {}", dir.cores));
        return Err(Fatal::usage(what, has, "give a smaller number (--core)"));
    }
    let cores = (0..dir.cores).filter(|&at| core.is_none_or(|wanted| wanted == at));
    let log = |core| Log {
        core: Some(core),
        disk: RealDisk::read_only(&dir.core_dir(core)),
        identity: Some(dir.log_identity(core)),
    };
    let logs = cores.map(log).collect();
    Ok(Logs { dir: Some(dir), logs })
}

/// A progress bar, shown only on a terminal.
pub(super) fn progress(bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:30} {bytes}/{total_bytes} {eta} {msg}");
    ProgressBar::new(bytes).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}
