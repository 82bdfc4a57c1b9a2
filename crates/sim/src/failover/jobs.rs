//! The jobs of a run with redelivery, and the clients that push and pop them.

use std::collections::BTreeSet;

use coracle_engine::{ClientId, Reply, Token};

/// The setting `redeliver`.
pub(crate) const PATTERN: &str = "xjobs:*";
/// They begin like the keys that no history has. Workers pop from both.
pub(super) const QUEUES: [&str; 2] = ["xjobs:a", "xjobs:b"];
/// The setting `redeliver_limit`. It is low, so that faults alone make dead jobs.
pub(crate) const DELIVERY_LIMIT: u32 = 2;
/// Before the name of a queue, they name its holds in a hash and its dead jobs.
pub(super) const HELD: &str = "coracle:held:ardp:";
pub(crate) const DEAD: &str = "coracle:dead:bpbp:";

#[derive(Default)]
pub(crate) struct Jobs {
    pub(super) actors: [Option<Actor>; 8],
    /// The last number of a job or a connection.
    pub(super) last_number: u64,
    /// The jobs whose pushes were acknowledged.
    pub(super) pushed: BTreeSet<u64>,
    /// Those that a worker has recorded.
    pub(super) recorded: BTreeSet<u64>,
    /// Those that have been taken from the dead jobs.
    pub(super) revived: BTreeSet<u64>,
    /// Producers and workers go on although other clients have ended.
    pub(super) is_producing: bool,
    pub(super) is_draining: bool,
}

impl Jobs {
    /// Whether a job ends each worker that reads it. Only the dead jobs get it out of their way.
    pub(super) fn is_poison(&self, job: u64) -> bool {
        job.is_multiple_of(97) && !self.revived.contains(&job)
    }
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
    /// The jobs that its pipeline has got so far. It reads them after its last pop.
    pub(super) unread: Vec<u64>,
}

/// The command under way, with its job.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sent {
    Push(u64),
    Pop,
    /// With the number of pops behind it.
    PipelinedPop(u64),
    Revive,
    Heartbeat(u64),
    Record(u64),
}
