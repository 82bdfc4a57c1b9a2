//! The interface between a core and its driver: [`Input`] events in, [`Effects`](crate::Effects)
//! out.

pub(crate) mod effects;
pub(crate) mod failover;
pub(crate) mod job;
pub(crate) mod node_query;
pub(crate) mod peer;
pub(crate) mod read_at_once;
pub(crate) mod short_scripts;
pub(crate) mod signal;
pub(crate) mod stats;

use coracle_control::{FeatureLevel, Start};
use coracle_raft::{BatchSeq, Entry, GroupId, LogIndex, LogLocation, NodeId, Record, Term};
use std::sync::Arc;

use crate::api::job::JobDone;
use crate::api::peer::PeerMessage;
use crate::command::Command;
use crate::snapshot::consistency_state::Standing;
use crate::snapshot::section::SectionDraft;
use crate::{BucketId, ClusterMap, CoreAddr, WallMillis};

/// The driver's id for a client connection. Numbers should be small: the core keeps a list that is
/// as long as the largest one. They may be used again after [`Input::ClientGone`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u32);

/// The driver's id for one client command on this core; echoed with its reply exactly once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// What a driver knows about replies that it has begun to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// They have left.
    Sent,
    /// They may have, in part.
    Unknown,
}

/// The kind of port on which a command arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    /// The plain port: commands for other owners are forwarded.
    Plain,
    /// A core's own port: commands for other owners are answered with `MOVED`.
    Core,
}

/// The replicas that may serve a connection's reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// From the leader.
    Leader,
    /// From any replica, still linearizable (`READONLY` was sent on the connection).
    AnyReplica,
}

/// The commands of a connection that take effect in the order sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PipelineOrder {
    /// All of them, as in Redis, and a crash keeps a prefix. Only for [`Via::Plain`].
    Connection,
    /// Those on the same bucket. Others do not wait for each other.
    Bucket,
}

/// A client's command. See [`PipelineOrder`] for the order in which it takes effect.
#[derive(Clone, Debug)]
pub struct Request {
    /// The connection that sent it.
    pub client: ClientId,
    /// The driver's id for the command.
    pub token: Token,
    /// The port on which it arrived.
    pub via: Via,
    /// The read mode of its connection.
    pub read_mode: ReadMode,
    /// Wall time of its arrival.
    pub at: WallMillis,
    /// The decoded command.
    pub command: Command,
}

/// The way in which [`Core::unblock`](crate::Core::unblock) ends a blocking command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unblock {
    /// As at its timeout.
    Timeout,
    /// With the error `UNBLOCKED`.
    Error,
    /// With its connection, see [`Effects::disconnects`](crate::Effects::disconnects).
    Disconnect,
}

/// One event for a core.
#[derive(Debug)]
pub enum Input {
    /// A tick of the clock has passed; `at` is the wall time now.
    Tick {
        /// Wall time, for expiry only.
        at: WallMillis,
    },
    /// A client's command.
    Request(Request),
    /// A connection has closed; its commands need no replies.
    ClientGone(ClientId),
    /// A new cluster layout, with the same buckets, groups and cores. Its configuration must be
    /// durable: the next start goes on from it. One with a lower number is ignored.
    Layout(Arc<ClusterMap>),
    /// A message of another core.
    Peer {
        /// The core that sent it.
        from: CoreAddr,
        /// The message.
        message: PeerMessage,
    },
    /// The link to a core of another node is up.
    PeerLinked {
        /// The core at the other end.
        to: CoreAddr,
        /// The feature level of its version.
        level: FeatureLevel,
    },
    /// A node was admitted with this start, or this node has begun it. New configurations record
    /// it.
    PeerStart {
        /// The node.
        node: NodeId,
        /// Its start.
        start: Start,
    },
    /// The link to a core broke: what was forwarded there has an unknown outcome.
    PeerLost(CoreAddr),
    /// The disk space level has changed. It starts as [`DiskSpace::Ample`].
    Space(DiskSpace),
    /// All log batches up to and including this one are durable.
    Persisted(BatchSeq),
    /// Answer to a [`ReadValue`].
    ValueRead {
        /// The id of the request.
        id: u64,
        /// The record, or the reason why it cannot be read.
        record: Result<Record, String>,
    },
    /// Answer to a [`ScanSegment`].
    Scanned {
        /// The request.
        scan: ScanSegment,
        /// The command and value records that were found, in log order. Those that the index does
        /// not refer to ([`Core::refers_to`](crate::Core::refers_to)) may be left out.
        records: Vec<(LogLocation, Record)>,
        /// The offset at which to continue in this segment; `None` at its end.
        next: Option<u64>,
    },
    /// A checkpoint is complete and durable, or has failed.
    Checkpointed {
        /// The number of the checkpoint.
        number: u64,
        /// The reason, if it has failed.
        result: Result<(), String>,
    },
    /// Answer to a [`Job`](crate::Job).
    JobDone(JobDone),
    /// Answer to one of [`Effects::loads`](crate::Effects::loads).
    EntriesLoaded {
        /// The group of the log.
        group: GroupId,
        /// First index asked for.
        first: LogIndex,
        /// Contiguous entries from `first` (at least one), or why they cannot be read.
        entries: Result<Vec<Entry>, String>,
    },
}

/// A request for one record of the core's own log; answered by [`Input::ValueRead`]. A record that
/// is not on the disk yet is waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadValue {
    /// The id of the request, echoed in the answer.
    pub id: u64,
    /// The location of the record.
    pub location: LogLocation,
    /// A lower bound on the length of its payload, in bytes; exact in most cases.
    pub payload_len: usize,
}

/// A garbage collection request for the next command and value records of a sealed segment;
/// answered by [`Input::Scanned`]. At most one is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanSegment {
    /// The segment's number.
    pub segment: u64,
    /// The offset at which to start: 0, or the end of the previous part.
    pub from: u64,
    /// About how many bytes of the file to read.
    pub bytes: usize,
}

/// One step in writing a checkpoint file; steps must be executed in order. Answered by
/// [`Input::Checkpointed`] after [`CheckpointWork::Finish`], or as soon as anything fails: then the
/// file is removed and further parts of the same number are ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckpointWork {
    /// Begin a file, and abandon any unfinished one.
    Begin {
        /// The number of the file, higher than all earlier ones.
        number: u64,
    },
    /// Add a section.
    Section {
        /// Number of the file.
        number: u64,
        /// The group of the bucket.
        group: GroupId,
        /// The bucket within the group.
        bucket: u16,
        /// The content. [`SectionDraft::encode`] makes its bytes, and may take long.
        draft: SectionDraft,
    },
    /// Drop an abandoned section; freeing its memory may take long too.
    Discard(SectionDraft),
    /// Make the file durable under its name. The two newest ones are kept.
    Finish {
        /// Number of the file.
        number: u64,
    },
}

/// An event in the repair of unreadable values and log entries, to be logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairNews {
    /// A value record is unreadable, and other replicas will be asked for the value.
    Damaged {
        /// The group of the value.
        group: GroupId,
        /// The location of the record.
        location: LogLocation,
        /// The read error.
        why: String,
    },
    /// No other replica has supplied the value for a long time, or there is none. Its record was
    /// given up, so that the segment can be reused. The key stays, and cannot be read until it is
    /// written again or a replica with the value comes back.
    GivenUp {
        /// The group of the value.
        group: GroupId,
        /// The location of the damaged record.
        location: LogLocation,
        /// The key.
        key: Box<[u8]>,
    },
    /// The value was rewritten from another replica's copy, was overwritten meanwhile, or turned
    /// out to be readable.
    Repaired {
        /// The group of the value.
        group: GroupId,
        /// The location of the damaged record.
        location: LogLocation,
    },
    /// Entries cannot be read, and other replicas will be asked for them.
    EntriesLost {
        /// The group of the log.
        group: GroupId,
        /// The first unreadable entry.
        first: LogIndex,
        /// The read error.
        why: String,
    },
    /// Another replica has supplied entries that cannot be read here.
    EntriesFetched {
        /// The group of the log.
        group: GroupId,
        /// The first entry fetched.
        first: LogIndex,
        /// The last entry fetched.
        last: LogIndex,
    },
    /// An unreadable suffix of a log was truncated: it was never committed, and no other replica
    /// has it.
    EntriesDropped {
        /// The group of the log.
        group: GroupId,
        /// The first entry dropped.
        first: LogIndex,
    },
}

/// A leader change, as a replica on this core has seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewLeader {
    /// The group.
    pub group: GroupId,
    /// The new leader's term.
    pub term: Term,
    /// The node with the leader.
    pub leader: NodeId,
}

/// The append side of a core's write-ahead log.
pub trait LogWriter {
    /// Adds a record to a batch; returns where it is from now on. All records that are added during
    /// one [`Core::drain`](crate::Core::drain) are one batch.
    fn append(&mut self, batch: BatchSeq, record: &Record) -> LogLocation;

    /// Whether a crash keeps all or none of the next `records`, which are about to be appended and
    /// have so many bytes of payload. In any case it must keep a prefix of the log.
    fn fits_in_one_write(&mut self, records: usize, payload_bytes: usize) -> bool;

    /// Makes the next `records` [fit into one write](Self::fits_in_one_write). They are within
    /// [`CoreConfig::write_bytes_max`](crate::CoreConfig::write_bytes_max).
    fn begin_write(&mut self, records: usize, payload_bytes: usize);

    /// A hint that the entries of other leaders are about to arrive, and that the command which
    /// waits for the last record waits for those too.
    fn expect_records(&mut self) {}

    /// A hint that records of these groups may follow.
    fn prefetch(&self, _groups: &[GroupId]) {}
}

/// Whether a node lets its cluster raise the feature level without an operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UpgradeConsent {
    /// It does.
    #[default]
    Given,
    /// It will, once it has caught up. Until then it may still have to go back.
    Pending,
    /// Only an operator finishes an upgrade.
    Withheld,
}

/// The bytes that a core may take until the driver looks at its disk again. The level alone comes
/// too late for a burst, such as that with which a follower catches up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskRoom {
    /// For writes that add data.
    pub for_data: u64,
    /// For all other writes, and for what leaders send.
    pub for_writes: u64,
}

impl DiskRoom {
    /// No limit, as in a new core.
    pub const AMPLE: Self = Self { for_data: u64::MAX, for_writes: u64::MAX };
}

/// What the full disk of a core could hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskCapacity {
    /// What the data here needs on the disk, with its checkpoints.
    pub needed_bytes: u64,
    /// The most that it may need for the level [`DiskSpace::Ample`].
    pub needed_bytes_max: u64,
    /// It has garbage that is about to be freed.
    pub is_regaining: bool,
}

/// The level of free space on a core's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DiskSpace {
    /// All writes are accepted.
    #[default]
    Ample,
    /// The remaining space is reserved for deletes: writes that add data are refused.
    Low,
    /// Only writes that add nothing at all are taken, and so no time to live.
    Scarce,
    /// The remaining space is reserved for elections and garbage collection: all writes are
    /// refused, and even a leader's appends of commands are dropped.
    Out,
}

impl DiskSpace {
    /// Levels from the best one to the worst.
    pub const ALL: [Self; 4] = [Self::Ample, Self::Low, Self::Scarce, Self::Out];

    /// The name of the level in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ample => "ok",
            Self::Low => "low",
            Self::Scarce => "scarce",
            Self::Out => "out",
        }
    }

    /// The level begins when there is room for fewer than this many segments.
    pub(crate) const fn segments(self) -> u64 {
        match self {
            Self::Ample => u64::MAX,
            Self::Low => 5,
            Self::Scarce => 3,
            Self::Out => 1,
        }
    }
}

/// A divergence between replicas that a consistency check has found, or the end of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The group of the replicas.
    pub group: GroupId,
    /// The log index at which they were compared.
    pub index: LogIndex,
    /// This replica's result of the check.
    pub standing: Standing,
    /// The replicas that are known to differ from a majority.
    pub diverged: Vec<NodeId>,
    /// For each replica, the sum of the bucket digests that it reported.
    pub digests: Vec<(NodeId, u64)>,
    /// The first buckets that differ.
    pub buckets: Vec<BucketId>,
    /// The number of buckets that differ; 0 if the divergence was found before the last restart.
    pub bucket_count: usize,
    /// The log clocks differ.
    pub clock_differs: bool,
}

impl Divergence {
    /// Whether this reports the end of a divergence.
    pub fn is_over(&self) -> bool {
        self.standing == Standing::Agreed && self.diverged.is_empty() && self.bucket_count == 0
    }
}
