//! The output of a replica: writes, messages and other work for the driver.

use crate::{Entry, HardState, LogIndex, LogPosition, Membership, Message, NodeId, Payload};

/// Work for the driver, which may do all of it at once and in any order. Filled by
/// [`crate::Raft::drain`], which appends; the driver clears it.
#[derive(Debug, Default)]
pub struct Ready {
    /// Term and vote to make durable with this drain's batch.
    pub hard_state: Option<HardState>,
    /// Entries to make durable with this drain's batch. They replace whatever the log on disk
    /// holds at the first one's index and after it.
    pub entries: Vec<Entry>,
    /// Messages to send.
    pub messages: Vec<Message>,
    /// Answers to [`crate::Raft::read_index`].
    pub reads: Vec<ReadState>,
    /// Entries to load from disk; answer with [`crate::Raft::entries_loaded`].
    pub loads: Vec<LoadRange>,
    /// Followers that need a snapshot; send pieces by [`crate::Raft::send_snapshot_piece`].
    pub snapshots_wanted: Vec<NodeId>,
    /// Followers' acknowledgements of snapshot pieces.
    pub snapshot_acks: Vec<SnapshotAck>,
    /// Received snapshot pieces; call [`crate::Raft::snapshot_piece_persisted`] once durable.
    pub snapshot_pieces: Vec<SnapshotPiece>,
}

impl Ready {
    /// Whether there is any work besides writes and messages.
    #[inline]
    pub const fn has_other_work(&self) -> bool {
        self.reads.len()
            | self.loads.len()
            | self.snapshots_wanted.len()
            | self.snapshot_acks.len()
            | self.snapshot_pieces.len()
            != 0
    }

    /// Moves everything but the writes from `other` into `self`.
    pub(crate) fn take_from(&mut self, other: &mut Self) {
        self.take_messages_from(other);
        if !other.has_other_work() {
            return;
        }
        append(&mut self.reads, &mut other.reads);
        append(&mut self.loads, &mut other.loads);
        append(&mut self.snapshots_wanted, &mut other.snapshots_wanted);
        append(&mut self.snapshot_acks, &mut other.snapshot_acks);
        append(&mut self.snapshot_pieces, &mut other.snapshot_pieces);
    }

    pub(crate) fn take_messages_from(&mut self, other: &mut Self) {
        append(&mut self.messages, &mut other.messages);
    }
}

/// Most lists are empty most of the time, and appending one would still call `memcpy`.
fn append<T>(to: &mut Vec<T>, from: &mut Vec<T>) {
    if !from.is_empty() {
        to.append(from);
    }
}

/// The answer to a read index request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadState {
    /// The `context` of the request.
    pub context: u64,
    /// Serve the reads once this is applied; `None`: refused, ask again.
    pub index: Option<LogIndex>,
}

/// A range of entries to load from disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadRange {
    /// First entry to load.
    pub first: LogIndex,
    /// Last entry to load (inclusive).
    pub last: LogIndex,
    /// Stop after the entry that reaches this many bytes; at least one is returned.
    pub bytes_max: usize,
}

/// A follower's acknowledgement that snapshot pieces are durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotAck {
    /// The follower.
    pub from: NodeId,
    /// Identifies the snapshot.
    pub base: LogPosition,
    /// The next piece that the follower expects.
    pub next_piece: u64,
}

/// A piece of a snapshot that a leader sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotPiece {
    /// The leader.
    pub from: NodeId,
    /// Last entry that the snapshot covers.
    pub base: LogPosition,
    /// Membership as of `base`.
    pub membership: Membership,
    /// Number of this piece, from 0.
    pub piece: u64,
    /// Whether this is the last piece.
    pub done: bool,
    /// Content, opaque here.
    pub payload: Payload,
    /// The leader's round, to be echoed in the acknowledgement.
    pub round: u64,
}
