//! Everything that leaves a core.

use std::sync::Arc;

use coracle_control::Configuration;
use coracle_raft::{BatchSeq, GroupId, LoadRange, LogIndex};

use crate::{
    CheckpointWork, ClientId, CoreAddr, Divergence, Document, EventReader, Job, NewLeader,
    NodeQuery, PeerMessage, Publication, ReadValue, RepairNews, Reply, ScanSegment, StoredDocument,
    Token,
};

/// The work that a core hands to its driver. All of it may be done at once and in any order.
///
/// A driver destructures it without `..`, so that a new output breaks its build.
#[derive(Debug, Default)]
pub struct Effects {
    /// The batch of the records that were appended to the log, if there were any; once it is
    /// durable, [`Input::Persisted`](crate::Input::Persisted) follows.
    pub batch: Option<BatchSeq>,
    /// The writes of clients that were appended in this drain or just before, for tracing.
    pub proposed: Vec<Token>,
    /// Messages by receiver. Order between messages to one receiver is kept.
    pub sends: Vec<(CoreAddr, PeerMessage)>,
    /// Answers to clients.
    pub replies: Vec<(Token, Reply)>,
    /// Blocking commands among those whose connection is to be closed in place of the answer, which
    /// only tells whether the command may have been executed.
    pub disconnects: Vec<Token>,
    /// The writes among those that have stopped their pipelines: in connection order, those that
    /// end in `TRYAGAIN`, `CLUSTERDOWN` or `UNCERTAIN`. The core refuses what it has behind such a
    /// write with [`Reply::stopped`], unless that is in a log already, and the driver must do the
    /// same with what it has received.
    pub stopped: Vec<Token>,
    /// The commands whose refusals stop their pipelines at the next write: in connection order,
    /// reads that fail, commands that meet a limit, and writes that their sessions refuse. If the
    /// core has that write, it is in `stopped`. Otherwise the driver must refuse it.
    pub refused: Vec<Token>,
    /// Commands that wait for room for their replies. Each needs a call of
    /// [`Core::open_gate`](crate::Core::open_gate), sooner or later.
    pub room_requests: Vec<RoomRequest>,
    /// Messages for subscribers, in their order. Each has the command whose script has published
    /// it, and the script's position in its transaction. They are to be sent before that command's
    /// reply, and also if its client is gone.
    pub publications: Vec<(Token, (usize, Publication))>,
    /// The keys that scripts have read, no later than the replies to their commands. Only for those
    /// that [ask for it](crate::command::Command::report_script_reads).
    pub script_reads: Vec<(Token, Vec<Box<[u8]>>)>,
    /// Calls of scripts that wait for the driver. Each must get
    /// [`Core::answer_node_query`](crate::Core::answer_node_query) soon, because its script may
    /// hold locks.
    pub node_queries: Vec<NodeQuery>,
    /// The next events of feeds. A feed fetches no more until
    /// [`Core::accept_events`](crate::Core::accept_events).
    pub events: Vec<EventBatch>,
    /// Commands to execute off the core's thread. Each must be answered.
    pub jobs: Vec<Job>,
    /// Log entries to read from the disk. Each load is answered by
    /// [`Input::EntriesLoaded`](crate::Input::EntriesLoaded) with the same group and first index.
    pub loads: Vec<(GroupId, LoadRange)>,
    /// Leader changes, to be logged.
    pub leaders: Vec<NewLeader>,
    /// Divergences between replicas, to be logged.
    pub divergences: Vec<Divergence>,
    /// Values to read from the disk.
    pub reads: Vec<ReadValue>,
    /// A part of an old segment to read for garbage collection.
    pub scan: Option<ScanSegment>,
    /// Checkpoint work, in its order.
    pub checkpoint: Vec<CheckpointWork>,
    /// Segments before this one hold no value that is still needed.
    pub values_from: Option<u64>,
    /// Repair events, to be logged; they need no action.
    pub repairs: Vec<RepairNews>,
    /// State records of a group in batches before this one are superseded by durable later
    /// ones: their space in the log may be used again. Only batches of this process count;
    /// those of earlier ones come before all of them.
    pub released: Vec<(GroupId, BatchSeq)>,
    /// Replicas that were deleted. Their space comes back with the next two checkpoints.
    pub deleted: Vec<GroupId>,
    /// How many replicas were deleted to be rebuilt, to be logged.
    pub rebuilt: usize,
    /// A decision of the auto policy with its cause, to be logged. A change comes once it is
    /// stored, and a reason to wait whenever it is new.
    pub policy_decision: Option<String>,
    /// [`Core::failover_view`](crate::Core::failover_view) or
    /// [`Core::replica_clients`](crate::Core::replica_clients) may have changed.
    pub has_failover_news: bool,
    /// The layout in [`Core::config`](crate::Core::config) is no longer whole. Each feed has been
    /// copied to the groups that have split from its own.
    pub has_split: bool,
    /// Newer versions of documents. Each is to be saved, and then given to
    /// [`Core::use_document`](crate::Core::use_document); until then it comes again now and then.
    pub documents: Vec<(Document, StoredDocument)>,
    /// A newer configuration. It is to be saved, and then given to every core of the node as
    /// [`Input::Layout`](crate::Input::Layout); until then it comes again now and then. If it has
    /// removed this node, the node is to stop instead.
    pub configuration: Option<Arc<Configuration>>,
}

/// The next events of one shard. Those of a key are in the order of their commits.
#[derive(Debug)]
pub struct EventBatch {
    /// The shard.
    pub shard: GroupId,
    /// `None` for a *gap*: the events before this point are unknown. Each feed begins with one.
    pub events: Option<EventReader>,
    /// This core was the leader that appended their entries.
    pub was_led_here: bool,
    /// All events of the entries up to this one have come.
    pub cursor: LogIndex,
    /// The request that has brought it.
    pub(crate) id: u64,
}

/// A command that waits until its driver has reserved room for its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoomRequest {
    /// Its client, whose gate is now at this command or before it.
    pub client: ClientId,
    /// The command.
    pub token: Token,
    /// What to reserve in place of its earlier reservation.
    pub bytes: usize,
}
