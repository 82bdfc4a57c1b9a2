//! The clients of the profile `pops`, and what has become of each element.

use std::collections::{BTreeMap, BTreeSet};

use coracle_engine::{ClientId, Reply, Token};

use crate::queue::Micros;

/// They begin like the keys that no history has, except for that of Celery.
pub(super) const LISTS: [&str; 2] = ["xpops:a", "xpops:b"];
pub(super) const SORTED_SETS: [&str; 2] = ["xpops:y", "xpops:z"];
pub(crate) const JOBS: &str = "celery";

#[derive(Default)]
pub(crate) struct Pops {
    pub(super) actors: [Option<Actor>; 8],
    /// The last number of an element or a connection.
    pub(super) last_number: u64,
    pub(super) ledger: Ledger,
    /// Consumers go on although other clients have ended, and also take the dead jobs.
    pub(super) is_draining: bool,
}

/// A connection of a producer or a consumer.
pub(super) struct Actor {
    pub(super) host: usize,
    pub(super) generation: u64,
    pub(super) serial: u64,
    pub(super) client: ClientId,
    /// The commands of its pipeline, each with its reply once that is in the node's output.
    pub(super) sent: Vec<(Token, Sent, Option<Reply>)>,
    /// The jobs of Celery that it has got since its last pop.
    pub(super) jobs: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sent {
    Push(u64),
    Pop(Source),
    /// Records the jobs of its actor.
    Record,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Queue,
    Jobs,
    Dead,
}

/// A core in one of its starts.
pub(super) type Life = (usize, u64);

/// The last that is known of a popped element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Known {
    /// Its reply has reached the output of a node, and no more.
    Popped,
    /// That may have left.
    InDoubt,
    Delivered,
    /// A job whose worker has popped again.
    Acknowledged,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The elements whose pushes were acknowledged.
    pub(super) pushed: BTreeSet<u64>,
    /// Those that a client has got, and for jobs also recorded.
    pub(super) found: BTreeSet<u64>,
    pub(super) known: BTreeMap<u64, (Known, Life)>,
    /// The cores that have had pops.
    pub(super) lives: BTreeSet<Life>,
    /// By node: the time for which it was paused or did not reach another, as of `sampled_at`.
    pub(super) silences: BTreeMap<usize, Micros>,
    pub(super) sampled_at: Micros,
}

impl Ledger {
    pub(super) fn note(&mut self, element: u64, known: Known, life: Life) {
        // A job that has returned may have another worker by now.
        self.known.entry(element).and_modify(|it| it.0 = if it.1 == life { known } else { it.0 });
    }

    pub(super) fn check_nothing_is_lost(&self) -> Result<(), String> {
        let lost: Vec<_> = self.pushed.difference(&self.found).collect();
        let with_fates: Vec<_> = lost.iter().map(|it| (it, self.known.get(it))).collect();
        if lost.is_empty() { Ok(()) } else { Err(format!("elements are lost: {with_fates:?}")) }
    }
}
