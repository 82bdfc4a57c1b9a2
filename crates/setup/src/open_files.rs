//! How the limit of open files is divided between a node and its clients. Without a file for its
//! next segment the log stops, so the node comes first.

use rustix::process::{Resource, getrlimit};

use crate::config::Config;

/// What a node keeps for itself at least.
pub(crate) const OWN_MIN: u64 = 512;
/// What it needs beside its cores: the admin port, lookups, and connections that are being refused.
const NODE_FILES: u64 = 128;
/// What a core needs beside links and segments: its ring, listeners, checkpoints and new links.
const CORE_FILES: u64 = 16;
/// A core may begin so many segments before it is counted again.
const NEXT_SEGMENTS: u64 = 8;
/// The segments of a log of the default size, so that the reserve stays while that fills.
const SEGMENTS_MIN: u64 = 16;

/// How to get more.
pub const FIX: &str = "raise LimitNOFILE, or the hard limit that `ulimit -H -n` shows";

/// The limit of a process.
#[derive(Clone, Copy, Debug)]
pub struct OpenFiles {
    pub(crate) limit: u64,
    /// The Sentinel port takes as many connections again.
    per_client: u64,
}

impl OpenFiles {
    /// That of this process.
    pub fn of(config: &Config) -> Self {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        Self { limit, per_client: config.sentinel_port().map_or(1, |_| 2) }
    }

    /// What a core needs that has so many segments, and links in each direction.
    pub fn of_core(segments: usize, links: usize) -> u64 {
        CORE_FILES + (segments as u64).max(SEGMENTS_MIN) + NEXT_SEGMENTS + 2 * links as u64
    }

    /// The clients that fit beside the files of all cores.
    pub fn room_for_clients(self, of_cores: u64) -> u64 {
        self.limit.saturating_sub(OWN_MIN.max(NODE_FILES + of_cores)) / self.per_client
    }
}
