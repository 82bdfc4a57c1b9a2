//! `maxclients`, as far as the files of the logs and links leave room for it.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use coracle_engine::CoreId;
use coracle_setup::config::Config;
use coracle_setup::open_files::{FIX, OpenFiles};

/// An operator can always connect.
const CLIENTS_MIN: u64 = 8;

#[derive(Debug)]
pub(crate) struct ClientLimit {
    files: OpenFiles,
    maxclients: u32,
    /// The files that each core needs, and their sum.
    by_core: Box<[AtomicU64]>,
    needed: AtomicU64,
    /// The limit that the log has last told of.
    logged: AtomicU64,
}

impl ClientLimit {
    pub(super) fn new(config: &Config) -> Self {
        let (least, maxclients) = (OpenFiles::of_core(0, 0), config.maxclients);
        Self {
            files: OpenFiles::of(config),
            maxclients,
            by_core: config.cores.iter().map(|_| least.into()).collect(),
            needed: (least * config.cores.len() as u64).into(),
            logged: u64::from(maxclients).into(),
        }
    }

    pub(crate) fn get(&self) -> usize {
        self.room().min(self.maxclients as usize)
    }

    /// The connections for which there are files.
    pub(crate) fn room(&self) -> usize {
        self.files.room_for_clients(self.needed.load(Relaxed)).max(CLIENTS_MIN) as usize
    }

    /// Reserves the files of a core. Called at each tick.
    pub(crate) fn reserve(&self, core: CoreId, segments: usize, links: usize) {
        let files = OpenFiles::of_core(segments, links);
        let before = self.by_core[usize::from(core.0)].swap(files, Relaxed);
        if files != before {
            self.needed.fetch_add(files.wrapping_sub(before), Relaxed);
        }
        let limit = self.get() as u64;
        if core.0 == 0 && limit < self.logged.load(Relaxed) * 9 / 10 {
            self.logged.store(limit, Relaxed);
            let why = "logs and peer links need the other open files";
            tracing::warn!(target: "node", "maxclients is {limit} now: {why}; {FIX}");
        }
    }
}
