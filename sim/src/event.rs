//! What is planned in a run, and what comes of it.

use crate::arrival::Arrival;
use crate::plan::Fault;
use crate::report::Failure;

/// What most of a run returns: the first failure ends it.
pub(crate) type Step = Result<(), Failure>;

/// Something that happens at a time.
#[derive(Debug)]
pub(crate) enum Event {
    Tick {
        host: usize,
        generation: u64,
    },
    Turn {
        host: usize,
        generation: u64,
    },
    /// An operation of the disk is done, unless the disk is stuck.
    DiskDone {
        host: usize,
        generation: u64,
        arrival: Arrival,
    },
    /// Enough has gathered for a batch.
    Seal {
        host: usize,
        generation: u64,
    },
    Arrive {
        host: usize,
        generation: u64,
        arrival: Arrival,
    },
    /// For whatever process runs there by then.
    ArriveAny {
        host: usize,
        arrival: Arrival,
    },
    Reply {
        client: usize,
        serial: u64,
        step: usize,
        bytes: Vec<u8>,
    },
    ClientNext {
        client: usize,
        serial: u64,
    },
    ClientTimeout {
        client: usize,
        serial: u64,
    },
    Disconnected {
        client: usize,
        serial: u64,
    },
    Start {
        node: usize,
        generation: u64,
    },
    Fault,
    /// A fault at a node that has just taken a step of a move.
    AimedFault(usize),
    /// A fault at a node that may be in the middle of a transaction.
    Threat(usize),
    Operate,
    Undo(Undo),
    DeepCheck,
    CheckQuorum,
}

/// The end of a fault.
#[derive(Clone, Debug)]
pub(crate) enum Undo {
    /// Nothing is cut in these directions any more.
    Heal(Vec<(usize, usize)>),
    /// A link that flaps changes its state once more.
    Flap {
        a: usize,
        b: usize,
        cut: bool,
        left: u32,
    },
    /// A spell of this kind at a node ends, unless a later one of its kind goes on.
    Spell(Fault, usize),
    CrashAgain(usize),
    Churn(u32),
    /// A node whose disk was damaged starts again.
    ReadAgain(usize),
}
