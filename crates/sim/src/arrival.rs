//! The inputs of a simulated core, which wait in its inbox for its next turn.

use std::sync::Arc;

use coracle_control::Configuration;
use coracle_engine::{ClusterMap, CoreAddr, Input, PeerMessage, ReadMode, Via};
use coracle_net::admission::Refused;
use coracle_net::peers::Start;
use coracle_net::relay::Relayed;
use coracle_net::resp::Protocol;
use coracle_raft::NodeId;

use crate::network::Frame;
use crate::orders::Order;
use crate::session::Attempt;
use crate::storage::{Job, Storage};

/// An input that waits for a core's next turn.
#[derive(Debug)]
pub(crate) enum Arrival {
    Tick,
    Commands(Commands),
    /// A client has closed its connection, before the answers to this pipeline came.
    ClientGone {
        client: usize,
        serial: u64,
    },
    /// Input on the connection of this number, which has connection order.
    Pipeline {
        number: u64,
        only_reads: bool,
    },
    Order(Order),
    /// A script's simulated running time is over. It is executed when the core takes its result.
    Job(Box<coracle_engine::Job>),
    ConfigurationSaved(Arc<Configuration>),
    Layout(Arc<ClusterMap>),
    Frame(Frame),
    Mail(CoreAddr, PeerMessage),
    Relayed(CoreAddr, Relayed),
    /// A connection that this core dialled is up: an [`Input::PeerLinked`].
    PeerSpeaks(Input),
    /// The connection this core dialled has ended.
    LinkEnded {
        link: usize,
        epoch: u64,
    },
    /// A connection that another core dialled has ended.
    PeerEnded {
        link: usize,
        epoch: u64,
    },
    /// A forwarded command was never sent.
    NotSent {
        to: CoreAddr,
        id: u64,
    },
    WriteDone(Job),
    ReadDone(Job),
    CheckpointDone,
    SegmentDone,
    /// A version of the book of peers is durable.
    BookSaved {
        version: u64,
        starts: Vec<(NodeId, Start)>,
    },
    /// This host has answered a hello.
    Evidence(usize),
    /// A node refuses this one.
    PeerRefused {
        by: usize,
        why: Refused,
    },
}

/// Commands of one connection, as they are on the wire.
#[derive(Clone, Debug)]
pub(crate) struct Commands {
    pub(crate) client: usize,
    pub(crate) serial: u64,
    pub(crate) via: Via,
    pub(crate) read_mode: ReadMode,
    pub(crate) protocol: Protocol,
    pub(crate) bytes: Vec<u8>,
    pub(crate) count: usize,
    /// The commands are one transaction, as a node queues it between `MULTI` and `EXEC`.
    pub(crate) as_one: bool,
    /// What a client with a session or with transactions sends in place of `bytes`.
    pub(crate) attempts: Vec<Attempt>,
}

/// A kind of disk operation, whose completion can trigger a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IoStep {
    Write,
    Read,
    Checkpoint,
    CheckpointEnd,
    Segment,
}

impl IoStep {
    pub(crate) const ALL: &[Self] =
        &[Self::Write, Self::Read, Self::Checkpoint, Self::CheckpointEnd, Self::Segment];

    /// The kind of disk operation that an arrival completes, if any.
    pub(crate) fn of(arrival: &Arrival, storage: &Storage) -> Option<Self> {
        match arrival {
            Arrival::WriteDone(_) => Some(Self::Write),
            Arrival::ReadDone(_) => Some(Self::Read),
            Arrival::CheckpointDone if storage.ends_checkpoint() => Some(Self::CheckpointEnd),
            Arrival::CheckpointDone => Some(Self::Checkpoint),
            Arrival::SegmentDone => Some(Self::Segment),
            _ => None,
        }
    }
}

/// A planned crash, after `after` more completions of this kind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Death {
    pub(crate) step: IoStep,
    pub(crate) after: u32,
}
