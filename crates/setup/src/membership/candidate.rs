//! The answers of a node that waits for its cluster, which other nodes and `coracle ctl init` read.

use serde::{Deserialize, Serialize};

/// What a waiting node says about itself, in reply to `KV.INIT STATE`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Candidate {
    /// A random number of the process, by which it recognizes itself under any name.
    pub(super) token: u64,
    /// Its `join` list, sorted.
    pub join: Vec<String>,
    /// Its place in that list, from 0.
    pub position: Option<usize>,
    pub(super) id: Option<u32>,
    /// The settings that all nodes share, where they are set.
    pub(super) shared: Vec<(String, String)>,
    pub(super) replaces_disk: bool,
}
