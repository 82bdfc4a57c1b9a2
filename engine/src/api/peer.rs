//! Messages between cores.

use coracle_raft::{Entry, GroupId, LogIndex, LogPosition, Message, Payload, Term};

use crate::command::{Access, Command};
use crate::{DiskSpace, Outcome, SlotId, WallMillis};

/// A command forwarded to the core that leads its slot's group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forward {
    /// The sender's request id, echoed in the [`PeerMessage::ForwardReply`].
    pub id: u64,
    /// Wall time of its arrival at the first node.
    pub at: WallMillis,
    /// The slot of the command. The receiver checks it against the payload.
    pub slot: SlotId,
    /// Whether the command reads or writes. The receiver checks it against the payload.
    pub access: Access,
    /// The sender has chosen the group by a [whole](crate::ClusterMap::is_whole) layout.
    pub is_whole: bool,
    /// The command as the sender encoded it. The receiver checks it.
    pub payload: Payload,
}

impl Forward {
    /// Wraps a command for forwarding, from a core whose layout is not whole.
    pub fn new(id: u64, at: WallMillis, command: &Command) -> Self {
        let (slot, access) = (command.slot(), command.access());
        Self { id, at, slot, access, is_whole: false, payload: command.payload().clone() }
    }
}

/// A request for a value that cannot be read from the local disk. A value is identified by its
/// group, its key and the index of the entry that changed it last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueWanted {
    /// The sender's request id, echoed in the [`ValueAnswer`].
    pub id: u64,
    /// The group of the key.
    pub group: GroupId,
    /// Index of the entry that made the value; a later one of the same key will do as well.
    pub version: LogIndex,
    /// The key.
    pub key: Payload,
}

/// The answer to a [`ValueWanted`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueAnswer {
    /// The id of the request.
    pub id: u64,
    /// Without a value: there is none for this key after the entry at this index; 0 if the replica
    /// cannot tell.
    pub at: LogIndex,
    /// The value with its key and version, as a [`coracle_raft::Record::Value`] holds it.
    pub value: Option<Payload>,
}

/// A request for log entries that cannot be read from the local disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntriesWanted {
    /// The sender's request id, echoed in the [`EntriesAnswer`].
    pub id: u64,
    /// The group of the log.
    pub group: GroupId,
    /// The first entry wanted: index and term identify it on every replica (log matching, Raft
    /// paper §5.3).
    pub first: LogPosition,
    /// The last one wanted (inclusive).
    pub last: LogIndex,
}

/// The answer to an [`EntriesWanted`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntriesAnswer {
    /// The id of the request.
    pub id: u64,
    /// The log of the replica that answers starts after this entry.
    pub base: LogIndex,
    /// The term of the replica that answers, if its log certainly does not hold the first one
    /// wanted ([`coracle_raft::Raft::denies`]).
    pub denied_in: Option<Term>,
    /// Contiguous entries from the first one wanted; empty if that one is not available.
    pub entries: Vec<Entry>,
}

/// A message between cores: over a peer link, or through a queue to a core of the same node.
#[derive(Clone, Debug, PartialEq)]
pub enum PeerMessage {
    /// A Raft message of one group.
    Raft {
        /// The group.
        group: GroupId,
        /// The message.
        message: Message,
    },
    /// A forwarded command.
    Forward(Forward),
    /// A read that the receiver may serve as a follower. Only cores of the same node send it.
    FollowerRead(Forward),
    /// The answer to a [`Forward`].
    ForwardReply {
        /// The id of the request.
        id: u64,
        /// The result of the command.
        outcome: Outcome,
    },
    /// The groups that the sender leads, from which cores without a replica learn their routes.
    /// Sent regularly, also without any group.
    Leads(Vec<(GroupId, Term)>),
    /// The digests of a replica at one log index, for the consistency check, in this crate's
    /// encoding.
    Digests(Payload),
    /// The buckets that a follower holds of an interrupted snapshot, in this crate's encoding.
    BucketsHeld(Payload),
    /// A request for a value that the sender cannot read.
    ValueWanted(ValueWanted),
    /// The answer to a [`ValueWanted`].
    ValueAnswer(ValueAnswer),
    /// A request for log entries that the sender cannot read.
    EntriesWanted(EntriesWanted),
    /// The answer to an [`EntriesWanted`].
    EntriesAnswer(EntriesAnswer),
    /// The sender's disk space level. Sent when it changes, and periodically while it is not
    /// [`DiskSpace::Ample`].
    Space(DiskSpace),
    /// The sender's wall clock and log times, in this crate's encoding. Sent regularly.
    Times(Payload),
    /// A message about configurations and shard moves, in this crate's encoding. Those that begin
    /// with byte 255 belong to the driver, which carries pub/sub in them.
    Control(Payload),
    /// The heartbeats, read rounds and acknowledgements of many groups, see [`crate::Signal`].
    Signals(Payload),
    /// Clients scan through the sender's port, and may continue for `ticks`. Sent periodically
    /// until then.
    Scans {
        /// The remaining ticks.
        ticks: u32,
    },
}
