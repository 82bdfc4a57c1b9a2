//! The plan for commands that wait for each other. Only the profile `waits` draws it.

use std::fmt;

use coracle_engine::Database;

use crate::queue::Micros;

/// Parameters of the *listers*: clients that list, rename and flush hashes whose fields expire.
#[derive(Clone, Copy, Debug)]
pub struct WaitPlan {
    /// Number of such clients.
    pub clients: u32,
    /// Mean time between an answer and the next command.
    pub think: Micros,
    /// The keys of `token_database`, which are only ever renamed.
    pub tokens: u64,
    /// The database of the tokens.
    pub token_database: Database,
    /// The database of the hashes that come and go.
    pub hash_database: Database,
    /// The longest that any command may wait while all shards are served.
    pub wait_max: Micros,
    /// There are no faults and no moves.
    pub is_calm: bool,
    /// Each script that waits for a key loses its thread, and begins again.
    pub are_evicted: bool,
}

impl fmt::Display for WaitPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (tokens, hashes) = (self.token_database.get(), self.hash_database.get());
        write!(f, "{} listers on databases {tokens} and {hashes}", self.clients)?;
        f.write_str(if self.are_evicted { ", busy script threads" } else { "" })?;
        f.write_str(if self.is_calm { ", calm" } else { "" })
    }
}
