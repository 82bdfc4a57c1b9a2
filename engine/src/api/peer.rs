//! What cores say to each other.

use coracle_control::FeatureLevel;
use coracle_raft::{Entry, GroupId, LogIndex, LogPosition, Message, Payload, Term};

use crate::command::{Access, Command};
use crate::{DiskSpace, Outcome, SlotId, WallMillis};

/// The first version of the protocol between nodes; the handshake of these nodes does not tell it.
pub const PROTOCOL_FIRST: u16 = 1;
/// The first version with a controller, and with shards that move.
pub const PROTOCOL_DYNAMIC: u16 = 3;

/// The feature level that a node reports with its version of the protocol. From
/// [`PROTOCOL_DYNAMIC`] on, each version is one level.
pub const fn feature_level(protocol: u16) -> FeatureLevel {
    FeatureLevel::new(protocol.saturating_sub(PROTOCOL_DYNAMIC - 1))
}

/// A command passed on to the core that owns its slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forward {
    /// The sender's number for it, echoed in the [`PeerMessage::ForwardReply`].
    pub id: u64,
    /// When it arrived at the first node.
    pub at: WallMillis,
    /// Where it belongs, and whether it changes anything: as its encoding must say, too.
    pub slot: SlotId,
    /// See `slot`.
    pub access: Access,
    /// The command as the sender encoded it. The receiver checks it.
    pub payload: Payload,
}

impl Forward {
    /// A command of this core.
    pub fn new(id: u64, at: WallMillis, command: &Command) -> Self {
        let (slot, access) = (command.slot(), command.access());
        Self { id, at, slot, access, payload: command.payload().clone() }
    }
}

/// A request for the value of a key, which this replica's own disk does not give any more. A value
/// is known by its group, its key and the index of the entry that changed it last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueWanted {
    /// The sender's number for it, echoed in the [`ValueAnswer`].
    pub id: u64,
    /// Whose.
    pub group: GroupId,
    /// Index of the entry that made the value; a later one of the same key will do as well.
    pub version: LogIndex,
    /// The key.
    pub key: Payload,
}

/// The answer to a [`ValueWanted`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueAnswer {
    /// Number given by the asker.
    pub id: u64,
    /// Without a value: there is none for this key after the entry at this index; 0 if the replica
    /// cannot tell.
    pub at: LogIndex,
    /// The value with its key and version, as a [`coracle_raft::Record::Value`] holds it.
    pub value: Option<Payload>,
}

/// A request for entries of a group's log that this replica's own disk does not give.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntriesWanted {
    /// The sender's number for it, echoed in the [`EntriesAnswer`].
    pub id: u64,
    /// Whose log.
    pub group: GroupId,
    /// The first one wanted: index and term name one entry, whoever has it (Raft paper §5.3).
    pub first: LogPosition,
    /// The last one wanted (inclusive).
    pub last: LogIndex,
}

/// The answer to an [`EntriesWanted`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntriesAnswer {
    /// Number given by the asker.
    pub id: u64,
    /// The log of the replica that answers starts after this entry.
    pub base: LogIndex,
    /// The term of the replica that answers, if its log certainly does not hold the first one
    /// wanted ([`coracle_raft::Raft::denies`]).
    pub denied_in: Option<Term>,
    /// Contiguous entries from the first one wanted; none if it cannot give that.
    pub entries: Vec<Entry>,
}

/// What one core says to another: over a peer link, or by a queue to a core of the same node.
#[derive(Clone, Debug, PartialEq)]
pub enum PeerMessage {
    /// Consensus traffic of one group.
    Raft {
        /// Which group.
        group: GroupId,
        /// The message.
        message: Message,
    },
    /// Execute this for me.
    Forward(Forward),
    /// Execute this write for me if you lead its group in this term; in another one never. For
    /// nodes that read version 2 of the protocol.
    ForwardIn {
        /// The term.
        term: Term,
        /// The write.
        forward: Forward,
    },
    /// The answer to a [`Forward`].
    ForwardReply {
        /// Number given by the asker.
        id: u64,
        /// What became of it.
        outcome: Outcome,
    },
    /// The sending core leads these groups; tells routes to cores without a replica. Sent
    /// regularly, also without any group.
    Leads(Vec<(GroupId, Term)>),
    /// What a replica of the sender holds at one index, in this crate's encoding.
    Digests(Payload),
    /// What a follower holds of a snapshot that was interrupted, in this crate's encoding.
    BucketsHeld(Payload),
    /// Send me a value that I cannot read.
    ValueWanted(ValueWanted),
    /// The answer to a [`ValueWanted`].
    ValueAnswer(ValueAnswer),
    /// Send me entries that I cannot read.
    EntriesWanted(EntriesWanted),
    /// The answer to an [`EntriesWanted`].
    EntriesAnswer(EntriesAnswer),
    /// How full the disk of the sending core is. Sent when it changes, and again and
    /// again while it is not [`DiskSpace::Ample`].
    Space(DiskSpace),
    /// What time it is at the sender, in this crate's encoding. Sent regularly, from version 2 of
    /// the protocol on.
    Times(Payload),
    /// About configurations and moves, in this crate's encoding. From [`PROTOCOL_DYNAMIC`] on.
    Control(Payload),
    /// The heartbeats, read rounds and acknowledgements of many groups, see [`crate::Signal`]. From
    /// [`PROTOCOL_DYNAMIC`] on.
    Signals(Payload),
    /// Clients scan through the port of the sending core, and may go on for so many ticks. Sent
    /// regularly until then. For nodes that read version 2 of the protocol.
    Scans {
        /// How many.
        ticks: u32,
    },
}
