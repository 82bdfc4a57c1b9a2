//! The resources that a group borrows from its core for one turn.

use std::collections::{BTreeSet, VecDeque};

use coracle_raft::{
    BatchSeq, Drain, GroupId, HardState, Incarnation, LogLocation, NodeId, Ready, Record,
};

use crate::command::transaction_id::TransactionId;
use crate::events::EventList;
use crate::execute::lookups::KeyLookups;
use crate::execute::read::PartialReply;
use crate::group::polls::HeldPolls;
use crate::group::signal_queue::SignalQueue;
use crate::group::time::clocks::Clocks;
use crate::request::{Origin, Outbox, Task, TaskOutcome};
use crate::snapshot::pace::SnapshotPace;
use crate::snapshot::state_queue::StateQueue;
use crate::store::DropQueue;
use crate::values::cache::Cache;
use crate::values::located::Wanted;
use crate::{ClusterMap, CoreAddr, Effects, LogWriter, ReadMode};

/// Work on collections after which a group stops applying, and stops reading, in one turn: some
/// milliseconds. A short command can cause much of it.
pub(crate) const WORK_PER_TURN: u64 = 200_000;

/// Counters of one core that groups add to.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// The last entry that has met a limit when it was applied.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) entry_at_limit: Option<(coracle_raft::GroupId, coracle_raft::LogIndex)>,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) reads_served: u64,
    /// Reads that were executed ahead of their confirmation. It seeds their random choices.
    pub(crate) peeks: u64,
    /// Work on collections, in elements that are looked at.
    pub(crate) work: u64,
    pub(crate) lookups: KeyLookups,
    pub(crate) large_commands: u64,
    pub(crate) lost_proposals: u64,
    pub(crate) uncertain: u64,
    pub(crate) failed_loads: u64,
    pub(crate) checks: u64,
    pub(crate) values_repaired: u64,
    pub(crate) buckets_spared: u64,
    /// The highest number of a forward tag that a replica here has applied, or has started with.
    pub(crate) highest_tag: u64,
    /// Bytes of pending proposals of all groups.
    pub(crate) inflight_bytes: usize,
    /// Bytes of commands that wait for locks.
    pub(crate) held_bytes: usize,
    /// Bytes of memory of the buckets that are arriving in snapshots.
    pub(crate) arriving_bytes: usize,
    /// Bytes of entries that were proposed or received since the last batch.
    pub(crate) unbatched_bytes: usize,
    /// Those of them that nobody waits for.
    pub(crate) deferrable_bytes: usize,
}

impl Tally {
    /// Tells the sender of a write that its outcome is unknown, and counts that.
    pub(super) fn reply_unknown(&mut self, out: &mut Outbox, origin: Origin, why: &str) {
        self.uncertain += 1;
        out.reply(origin, TaskOutcome::unknown(why));
    }
}

/// Values that must be read from the disk.
pub(crate) enum ValueWait {
    /// For a client's read; with [`Group::pipelined_reads`](super::Group::pipelined_reads) as it
    /// was when it read the bucket.
    Task(Task, PartialReply, u64),
    /// For a blocked bucket or a snapshot.
    Other(Waiter, Wanted),
}

/// The parts of a core that a group uses in its turn.
pub(crate) struct Turn<'a, 'b> {
    pub(crate) mode: Drain,
    pub(crate) log: &'a mut OpenBatch<'b>,
    pub(crate) clocks: &'a Clocks,
    pub(crate) ready: &'a mut Ready,
    pub(crate) contexts: &'a mut u64,
    pub(crate) effects: &'a mut Effects,
    pub(crate) out: &'a mut Outbox,
    pub(crate) signals: &'a mut SignalQueue,
    pub(crate) tally: &'a mut Tally,
    pub(crate) polls: &'a mut HeldPolls,
    /// Those of the entry that is being applied.
    pub(crate) events: &'a mut EventList,
    pub(crate) cache: &'a mut Cache,
    pub(crate) values_wanted: &'a mut Vec<ValueWait>,
    pub(crate) state: &'a mut StateQueue,
    pub(crate) drops: &'a mut DropQueue,
    pub(crate) pace: &'a mut SnapshotPace,
    pub(crate) map: &'a ClusterMap,
    pub(crate) tick: u64,
    /// Transactions that this core has committed, and whose outcomes are on their way.
    pub(crate) commits: &'a BTreeSet<TransactionId>,
}

impl Turn<'_, '_> {
    /// Has a read routed again, to the leader alone.
    pub(super) fn leave_to_leader(&mut self, task: Task) {
        self.out.retries.push(Task { read_mode: ReadMode::Leader, ..task });
    }
}

/// A waiter for a value that is read from the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiter {
    /// A client's read, and the index of the value in its answer.
    Task(u64, usize),
    /// Commands of a bucket that change the value.
    Bucket(usize),
    /// A snapshot for this node.
    Snapshot(NodeId),
    /// Another replica, which cannot read its own; with its number for the request.
    Peer(CoreAddr, u64),
    /// Garbage collection of the value's segment.
    Gc,
    /// No waiter: the value is read only to check that it is readable.
    Check,
}

/// The batch of records that a core appends in one turn.
pub(crate) struct OpenBatch<'a> {
    pub(crate) log: &'a mut dyn LogWriter,
    pub(crate) number: BatchSeq,
    /// Records in it.
    pub(crate) count: usize,
    /// The newest segment of the log that is known.
    pub(crate) newest_segment: u64,
    /// The number of the next checkpoint to begin.
    pub(crate) next_checkpoint: u64,
    /// The core may have several participants of one transaction.
    pub(crate) has_many_shards: bool,
    /// The groups whose consensus waits for it.
    pub(crate) groups: Vec<GroupId>,
}

impl OpenBatch<'_> {
    /// Adds a record; returns where it is in the log.
    pub(crate) fn append(&mut self, record: &Record) -> LogLocation {
        let location = self.log.append(self.number, record);
        self.count += 1;
        self.newest_segment = location.segment().max(self.newest_segment);
        location
    }

    /// Adds the reset that begins the next incarnation of a group's replica.
    pub(crate) fn reset(&mut self, group: GroupId, hard_state: HardState) {
        let number = u32::try_from(self.next_checkpoint).ok();
        let incarnation = number.map_or(Incarnation::ZERO, Incarnation::new);
        self.append(&Record::Reset { group, hard_state, incarnation });
    }
}

/// An empty queue begins again at the start of its memory. Otherwise it wanders through all of it,
/// and the queues of many groups do not fit into the cache.
pub(super) fn rewind<T>(queue: &mut VecDeque<T>) {
    if queue.is_empty() {
        queue.clear();
    }
}
