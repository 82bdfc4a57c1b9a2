//! Records and locations in a core's write-ahead log: the types shared by `engine` and `wal`.

use std::fmt;

use crate::{Entry, GroupId, HardState, LogPosition, Payload};

/// Tells a replica from the earlier ones of its group on the same core: the number of the first
/// checkpoint that may hold it. It begins with a [`Record::Reset`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(u32);

impl Incarnation {
    /// Of a group's first replica, and of any in a log from before incarnations existed.
    pub const ZERO: Self = Self(0);

    /// Wraps the raw number.
    pub const fn new(raw: u32) -> Self {
        Self(raw)
    }

    /// The raw number.
    pub const fn get(self) -> u32 {
        self.0
    }
}

/// The location of a record in a core's log: segment number and file offset. Records never move and
/// start at multiples of 8, so a single number identifies each. It may also name a
/// [part](Self::part) of a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogLocation(u64);

impl LogLocation {
    /// The null location. No record has it, because a segment begins with its header.
    pub const NOWHERE: Self = Self(0);

    /// Marks a part. No segment is long enough to need this bit.
    const PART: u64 = 1 << 31;

    /// A record at byte `offset` of segment `segment`. Panics if the offset is no multiple of 8
    /// below 2^31 or the segment's number does not fit into 32 bits.
    pub const fn new(segment: u64, offset: u64) -> Self {
        assert!(offset.is_multiple_of(8) && offset < Self::PART && segment < 1 << 32);
        Self(segment << 32 | offset)
    }

    /// The number of the segment.
    pub const fn segment(self) -> u64 {
        self.0 >> 32
    }

    /// The offset in the segment's file, in bytes. The payload begins one record header later, and
    /// so does a part.
    pub const fn offset(self) -> u64 {
        self.0 & (Self::PART - 1)
    }

    /// The bytes from `start` on of this record's payload, or of this part. The four bytes before
    /// them must have their length, little-endian. They can be read without the rest of the record,
    /// so the reader must know their checksum.
    pub const fn part(self, start: usize) -> Self {
        assert!(self.offset() + (start as u64) < Self::PART, "a record ends within its segment");
        Self((self.0 | Self::PART) + start as u64)
    }

    /// Whether it was made by [`Self::part`].
    pub const fn is_part(self) -> bool {
        self.0 & Self::PART != 0
    }

    /// Whether it is that record, or a part of its payload.
    pub const fn is_in(self, record: Self, payload_len: usize) -> bool {
        let start = (self.0 ^ Self::PART).wrapping_sub(record.0);
        self.0 == record.0 || (self.is_part() && start < payload_len as u64)
    }

    /// The location as one number, for storage. Ordered by segment, then offset.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The inverse of [`LogLocation::get`]; `None` if `raw` is not a valid location.
    pub const fn from_raw(raw: u64) -> Option<Self> {
        if raw.is_multiple_of(8) || Self(raw).is_part() { Some(Self(raw)) } else { None }
    }
}

impl fmt::Display for LogLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "segment {} at {}", self.segment(), self.offset())
    }
}

/// One record of a core's write-ahead log. Many groups share one log; only the order of each
/// group's own records matters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// An entry. It replaces whatever the group's log held at this index and after it.
    Entry {
        /// The group that the record belongs to.
        group: GroupId,
        /// The entry.
        entry: Entry,
    },
    /// Term and vote; the newest record wins.
    HardState {
        /// The group that the record belongs to.
        group: GroupId,
        /// Term and vote.
        hard_state: HardState,
    },
    /// A piece of a state machine's durable state, written by `engine`, opaque to `wal`.
    State {
        /// The group that the record belongs to.
        group: GroupId,
        /// The piece, in `engine`'s encoding.
        payload: Payload,
    },
    /// A value that the index refers to by location: relocated from an old segment, computed by a
    /// command, or received in a snapshot. Written by `engine`, opaque to `wal`. Unlike
    /// [`Record::State`] it does not keep its segment in the part of the log that recovery replays,
    /// because the reference to it is stored elsewhere.
    Value {
        /// The group that the record belongs to.
        group: GroupId,
        /// The value, in `engine`'s encoding.
        payload: Payload,
    },
    /// Log compaction: the group's entries up to and including `base` are discarded.
    Purge {
        /// The group that the record belongs to.
        group: GroupId,
        /// Last discarded entry.
        base: LogPosition,
    },
    /// Invalidates all earlier records of this group, including damaged ones.
    Reset {
        /// The group that the record belongs to.
        group: GroupId,
        /// Term and vote from here on.
        hard_state: HardState,
        /// The incarnation that begins here. Recovery reports it until the next reset, also when
        /// this record is gone.
        incarnation: Incarnation,
    },
}

impl Record {
    /// The group this record belongs to.
    pub const fn group(&self) -> GroupId {
        match self {
            Self::Entry { group, .. }
            | Self::HardState { group, .. }
            | Self::State { group, .. }
            | Self::Value { group, .. }
            | Self::Purge { group, .. }
            | Self::Reset { group, .. } => *group,
        }
    }
}
