//! The border of a core: what goes in, what comes out.

pub(crate) mod job;
pub(crate) mod peer;
pub(crate) mod signal;
pub(crate) mod stats;

use coracle_control::{Configuration, Start};
use coracle_raft::{BatchSeq, Entry, GroupId, LogIndex, LogLocation, NodeId, Record, Term};
use std::sync::Arc;

use crate::api::job::{Job, JobDone};
use crate::api::peer::PeerMessage;
use crate::command::Command;
use crate::snapshot::consistency_state::Standing;
use crate::snapshot::section::SectionDraft;
use crate::{BucketId, ClusterMap, CoreAddr, Reply, WallMillis};

/// The driver's number for a connection of a client. Numbers should be small: the core keeps a list
/// that is as long as the largest one. They may be used again after [`Input::ClientGone`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u32);

/// The driver's name for one client command on this core; echoed with its reply exactly once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// Which kind of port a command came in by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    /// The plain port: commands for other owners are forwarded.
    Plain,
    /// A core's own port: commands for other owners are answered with `MOVED`.
    Core,
}

/// How a client wants its reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// From the leader.
    Leader,
    /// From any replica, still linearizable (`READONLY` was sent on the connection).
    AnyReplica,
}

/// A client's command. Those of one connection take effect in the order in which they are given.
#[derive(Clone, Debug)]
pub struct Request {
    /// Whose it is.
    pub client: ClientId,
    /// The driver's name for it.
    pub token: Token,
    /// How it came in.
    pub via: Via,
    /// What its connection asked for.
    pub read_mode: ReadMode,
    /// When it arrived.
    pub at: WallMillis,
    /// What it asks for.
    pub command: Command,
}

/// One event for a core.
#[derive(Debug)]
pub enum Input {
    /// What the boot clock shows, in milliseconds: it never goes back, whoever sets the time of the
    /// machine. To be said ahead of the events that came until then: leases are safe only if it
    /// was read after the requests and messages that follow it had arrived.
    Boot(u64),
    /// A tick of the clock has passed; `at` is the wall time now.
    Tick {
        /// Wall time, for expiry only.
        at: WallMillis,
    },
    /// A client's command.
    Request(Request),
    /// A connection is gone; replies to its commands need not be made.
    ClientGone(ClientId),
    /// Another layout of the cluster, with the same buckets, groups and cores. Its configuration
    /// must be durable: the next start goes on from it. One with a lower number is ignored.
    Layout(Arc<ClusterMap>),
    /// A message of another core.
    Peer {
        /// The client that sent it.
        from: CoreAddr,
        /// The message.
        message: PeerMessage,
    },
    /// The link to a core is up, and that core reads messages up to this version of the protocol
    /// between nodes ([`crate::PROTOCOL_FIRST`] if nothing is said). Newer ones must not be sent to
    /// it.
    PeerVersion {
        /// The core at the other end.
        to: CoreAddr,
        /// Newest version that it reads.
        version: u16,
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
    /// How full the disk is; told when it changes. At the start it is [`DiskSpace::Ample`].
    Space(DiskSpace),
    /// Everything up to and including this batch is on disk.
    Persisted(BatchSeq),
    /// Answer to a [`ReadValue`].
    ValueRead {
        /// Number given by the core.
        id: u64,
        /// The record there, or why it cannot be read.
        record: Result<Record, String>,
    },
    /// Answer to a [`ScanSegment`].
    Scanned {
        /// What was asked for.
        scan: ScanSegment,
        /// Commands and values found from there on, in their order; those that the index does
        /// not refer to ([`Core::refers_to`](crate::Core::refers_to)) may be left out.
        records: Vec<(LogLocation, Record)>,
        /// Where to go on in this segment; `None` at its end.
        next: Option<u64>,
    },
    /// A checkpoint is complete and safe, or was given up.
    Checkpointed {
        /// Its number.
        number: u64,
        /// Why it was given up, if it was.
        result: Result<(), String>,
    },
    /// Answer to a [`Job`].
    JobDone(JobDone),
    /// Answer to a [`Load`].
    EntriesLoaded {
        /// Whose log.
        group: GroupId,
        /// First index asked for.
        first: LogIndex,
        /// Contiguous entries from `first` (at least one), or why they cannot be read.
        entries: Result<Vec<Entry>, String>,
    },
}

/// A request for log entries that are no longer in memory; answered by
/// [`Input::EntriesLoaded`] with the same group and first index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// Whose log.
    pub group: GroupId,
    /// First entry wanted.
    pub first: LogIndex,
    /// Last entry wanted (inclusive).
    pub last: LogIndex,
    /// Stop after the entry that reaches this many bytes; at least one entry is returned.
    pub bytes_max: usize,
}

/// A request for one record of the core's own log; answered by [`Input::ValueRead`]. A record that
/// is not on the disk yet is waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadValue {
    /// The core's number for it.
    pub id: u64,
    /// Where the record stands.
    pub location: LogLocation,
    /// Bytes that its payload has at least, and in most cases exactly.
    pub payload_len: usize,
}

/// A request for the next commands and values of a segment to which nothing is added any more;
/// answered by [`Input::Scanned`]. At most one is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanSegment {
    /// The segment's number.
    pub segment: u64,
    /// Where to start: 0, or where the part before ended.
    pub from: u64,
    /// About how many bytes of the file to read.
    pub bytes: usize,
}

/// A part of the work on a checkpoint file; to be done in order. Answered by
/// [`Input::Checkpointed`] after [`CheckpointWork::Finish`], or as soon as anything fails: then the
/// file is removed and further parts of the same number are ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckpointWork {
    /// Begin a file; one that was not finished is given up.
    Begin {
        /// Its number, larger than those before it.
        number: u64,
    },
    /// Add a section.
    Section {
        /// Number of the file.
        number: u64,
        /// Whose.
        group: GroupId,
        /// Which of the group's buckets.
        bucket: u16,
        /// The content. [`SectionDraft::encode`] makes its bytes, and may take long.
        draft: SectionDraft,
    },
    /// Drop a section that was given up, which may take long too.
    Discard(SectionDraft),
    /// Make the file durable under its name. The two newest ones are kept.
    Finish {
        /// Number of the file.
        number: u64,
    },
}

/// What there is to tell about values and entries that could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairNews {
    /// The record cannot be read, and other replicas will be asked for the value.
    Damaged {
        /// Whose.
        group: GroupId,
        /// Where the record stands.
        location: LogLocation,
        /// Why it cannot be read.
        why: String,
    },
    /// No other replica has given the value for long, or there is none, and its record was given up
    /// so that the segment can be used again: the key stays, and cannot be read until it is written
    /// again, or a replica comes back that has the value.
    GivenUp {
        /// Whose.
        group: GroupId,
        /// Where the damaged record stands.
        location: LogLocation,
        /// The key.
        key: Box<[u8]>,
    },
    /// The value stands in the log once more, as another replica had it; or it was replaced by a
    /// later one meanwhile, or could be read after all.
    Repaired {
        /// Whose.
        group: GroupId,
        /// Where the damaged record stands.
        location: LogLocation,
    },
    /// Entries cannot be read, and other replicas will be asked for them.
    EntriesLost {
        /// Whose.
        group: GroupId,
        /// The first one that cannot be read.
        first: LogIndex,
        /// Why it cannot be read.
        why: String,
    },
    /// Another replica has given entries that cannot be read here.
    EntriesFetched {
        /// Whose.
        group: GroupId,
        /// The first one.
        first: LogIndex,
        /// The last one.
        last: LogIndex,
    },
    /// The end of a log that cannot be read was never committed, and no other replica has it: it is
    /// no part of the log any more.
    EntriesDropped {
        /// Whose.
        group: GroupId,
        /// The first one.
        first: LogIndex,
    },
}

/// A replica follows another leader than before, or leads itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewLeader {
    /// Whose.
    pub group: GroupId,
    /// The term it leads.
    pub term: Term,
    /// The node with the leader.
    pub leader: NodeId,
}

/// The log of a core, as far as the core writes it.
pub trait LogWriter {
    /// Adds a record to a batch; returns where it is from now on. All records that are added during
    /// one [`Core::drain`](crate::Core::drain) are one batch.
    fn append(&mut self, batch: BatchSeq, record: &Record) -> LogLocation;

    /// A hint that records of these groups may follow.
    fn prefetch(&self, _groups: &[GroupId]) {}
}

/// What a core wants done. All of it may be done at once and in any order.
#[derive(Debug, Default)]
pub struct Effects {
    /// The batch of the records that were appended to the log, if there were any; once it is
    /// durable, [`Input::Persisted`] follows.
    pub batch: Option<BatchSeq>,
    /// Messages by receiver. Order between messages to one receiver is kept.
    pub sends: Vec<(CoreAddr, PeerMessage)>,
    /// Answers to clients.
    pub replies: Vec<(Token, Reply)>,
    /// Commands to execute away from the core. Each must be answered.
    pub jobs: Vec<Job>,
    /// Entries to read back.
    pub loads: Vec<Load>,
    /// New leaders, to be told to people.
    pub leaders: Vec<NewLeader>,
    /// Differences between replicas that were found, to be told to people.
    pub divergences: Vec<Divergence>,
    /// Values to read.
    pub reads: Vec<ReadValue>,
    /// A part of an old segment to read, for moving what is still needed out of it.
    pub scan: Option<ScanSegment>,
    /// Checkpoint work, in its order.
    pub checkpoint: Vec<CheckpointWork>,
    /// No value is needed any more in segments before this one.
    pub values_from: Option<u64>,
    /// Values and entries found damaged, and had again: to be told, nothing is to be done.
    pub repairs: Vec<RepairNews>,
    /// State records of a group in batches before this one are superseded by durable later
    /// ones: their space in the log may be used again. Only batches of this process count;
    /// those of earlier ones come before all of them.
    pub released: Vec<(GroupId, BatchSeq)>,
    /// Replicas that were deleted. Their space comes back with the next two checkpoints.
    pub deleted: Vec<GroupId>,
    /// A newer configuration. It is to be saved, and then given to every core of the node as
    /// [`Input::Layout`]; until then it comes again now and then. If it has removed this node, the
    /// node is to stop instead.
    pub configuration: Option<Arc<Configuration>>,
}

impl Effects {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.batch.is_none()
            && self.sends.is_empty()
            && self.replies.is_empty()
            && self.jobs.is_empty()
            && self.loads.is_empty()
            && self.leaders.is_empty()
            && self.divergences.is_empty()
            && self.reads.is_empty()
            && self.scan.is_none()
            && self.checkpoint.is_empty()
            && self.values_from.is_none()
            && self.repairs.is_empty()
            && self.released.is_empty()
            && self.deleted.is_empty()
            && self.configuration.is_none()
    }
}

/// How full the disk of a core is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DiskSpace {
    /// There is space.
    #[default]
    Ample,
    /// What is left is for deleting: writes that add data are refused.
    Low,
    /// What is left is for making space: moved values and checkpoints. All writes are refused.
    Scarce,
    /// What is left is for elections: not even commands of a leader are taken.
    Out,
}

impl DiskSpace {
    /// Levels from the best one to the worst.
    pub const ALL: [Self; 4] = [Self::Ample, Self::Low, Self::Scarce, Self::Out];

    /// Its name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ample => "ok",
            Self::Low => "low",
            Self::Scarce => "scarce",
            Self::Out => "out",
        }
    }

    /// It begins with fewer than so many segments.
    pub(crate) const fn segments(self) -> u64 {
        match self {
            Self::Ample => u64::MAX,
            Self::Low => 5,
            Self::Scarce => 3,
            Self::Out => 1,
        }
    }
}

/// A difference between replicas, or that there is none any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// Whose replicas.
    pub group: GroupId,
    /// They were compared right after this entry.
    pub index: LogIndex,
    /// What this replica thinks of itself now.
    pub standing: Standing,
    /// Those that are known to hold something else than a majority.
    pub diverged: Vec<NodeId>,
    /// Sums of the digests of all buckets, as each replica said them.
    pub digests: Vec<(NodeId, u64)>,
    /// The first buckets that differ.
    pub buckets: Vec<BucketId>,
    /// How many buckets differ. 0 as well if the difference is known from before the start.
    pub bucket_count: usize,
    /// The log clocks differ.
    pub clock_differs: bool,
}

impl Divergence {
    /// All is well again.
    pub fn is_over(&self) -> bool {
        self.standing == Standing::Agreed && self.diverged.is_empty() && self.bucket_count == 0
    }
}
