//! The events in the queue of a run.

use crate::arrival::Arrival;
use crate::plan::Fault;
use crate::queue::Micros;
use crate::report::Failure;

/// Result of a step of a run: the first failure ends the run.
pub(crate) type Step = Result<(), Failure>;

/// A scheduled event. One with a `generation` is dropped if that process has ended.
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
    /// The next batch may be sealed.
    Seal {
        host: usize,
        generation: u64,
    },
    Arrive {
        host: usize,
        generation: u64,
        arrival: Arrival,
    },
    /// An arrival for whichever process runs on the host by then.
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
    /// A fault at a node that may be in the middle of a pipeline.
    Strike(Fault, usize),
    /// The clients in connection order begin to send.
    Wave,
    Operate,
    Undo(Undo),
    DeepCheck,
    CheckQuorum,
}

/// The end of a fault.
#[derive(Clone, Debug)]
pub(crate) enum Undo {
    /// The partition ends in these directions.
    Heal(Vec<(usize, usize)>),
    /// A link that flaps changes its state once more.
    Flap {
        a: usize,
        b: usize,
        cut: bool,
        left: u32,
    },
    /// A temporary fault of this kind at a node ends, unless a later one of its kind continues.
    Spell(Fault, usize),
    CrashAgain(usize),
    Churn(u32),
    /// A node that stutters pauses again, for so long.
    Stutter(usize, Micros),
    /// A node whose disk was damaged starts again.
    ReadAgain(usize),
}
