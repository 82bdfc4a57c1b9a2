//! The jobs of a run with redelivery, and the clients that push and pop them.

use std::collections::BTreeSet;

use coracle_engine::{ClientId, Reply, Token};

/// The setting `redeliver`.
pub(crate) const PATTERN: &str = "xjobs:*";
/// They begin like the keys that no history has. Workers pop from both.
pub(super) const QUEUES: [&str; 2] = ["xjobs:a", "xjobs:b"];

#[derive(Default)]
pub(crate) struct Jobs {
    pub(super) actors: [Option<Actor>; 6],
    /// The last number of a job or a connection.
    pub(super) last_number: u64,
    /// The jobs whose pushes were acknowledged.
    pub(super) pushed: BTreeSet<u64>,
    /// Those that a worker has recorded.
    pub(super) recorded: BTreeSet<u64>,
    /// Producers and workers go on although other clients have ended.
    pub(super) is_producing: bool,
    pub(super) is_draining: bool,
}

/// A connection of a producer or a worker.
pub(super) struct Actor {
    pub(super) host: usize,
    pub(super) generation: u64,
    pub(super) serial: u64,
    pub(super) client: ClientId,
    pub(super) sent: Option<(Token, Sent)>,
    /// It is read in the next tick, so a crash can lose it.
    pub(super) reply: Option<Reply>,
}

/// The command under way, with its job.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sent {
    Push(u64),
    Pop,
    Heartbeat(u64),
    Record(u64),
}
