//! Creation, membership queries, replacement and shutdown of a replica while its core runs.

use ahash::RandomState;
use coracle_raft::{GroupId, LogIndex, LogPosition, NodeId, Progress};

use crate::ClusterMap;
use crate::group::apply::HELD_BY_SNAPSHOT;
use crate::group::backlog::entry_locations::EntryLocations;
use crate::group::split::Whole;
use crate::group::turn::Tally;
use crate::group::{Group, GroupState};
use crate::request::Outbox;
use crate::snapshot::consistency_state::ConsistencyState;
use crate::snapshot::state_queue::BucketSnapshots;
use crate::sorted::SortedSet;
use crate::store::{DropQueue, LogClock, Store};

impl GroupState {
    pub(crate) fn empty(id: GroupId, map: &ClusterMap, hasher: &RandomState) -> Self {
        let store = Store::new(id, map, hasher);
        Self {
            snapshots: vec![BucketSnapshots::default(); store.buckets().len()],
            store,
            entry_locations: EntryLocations::default(),
            is_void: false,
            has_remains: false,
            consistency: ConsistencyState::default(),
            skipped: SortedSet::new(),
            whole: (map.is_whole() && id != map.controller())
                .then_some(Whole::filled_to(Some(LogIndex::ZERO))),
        }
    }
}

impl Group {
    /// Whether this replica is a voter, and stays one.
    pub(crate) fn votes(&self) -> bool {
        self.raft.membership().voters.contains(&self.raft.node())
    }

    /// The followers that could lead next.
    pub(crate) fn successors(&self) -> impl Iterator<Item = (NodeId, &Progress)> {
        self.raft.progress().filter(|(node, _)| self.raft.membership().voters.contains(node))
    }

    /// About how many bytes of keys and values a follower has been sent.
    pub(crate) fn copied_bytes(&self, to: NodeId) -> u64 {
        let all = self.store.totals().data as u64;
        let has_log = self.raft.progress().any(|(node, it)| node == to && it.matched.get() > 0);
        match self.sender.sent_bytes(to) {
            Some(sent) => sent.min(all),
            None if has_log => all,
            None => 0,
        }
    }

    /// Handles an installed snapshot that replaces everything up to `base`; its buckets are in the
    /// store already.
    pub(crate) fn installed(
        &mut self,
        base: LogPosition,
        clock: LogClock,
        out: &mut Outbox,
        tally: &mut Tally,
        drops: &mut DropQueue,
    ) {
        self.store.set_clock(clock);
        self.time.note_stamp(base.term);
        for requester in self.backlog.skip_to(base.index) {
            tally.reply_unknown(out, requester.origin, HELD_BY_SNAPSHOT);
        }
        self.proposals.skip_to(base, out, tally);
        self.journal.skip_to(base.index);
        self.receiver.abandon(tally, drops);
    }

    /// Ends a replica that is no member any more. Its reads are retried.
    pub(crate) fn close(mut self, out: &mut Outbox, tally: &mut Tally, drops: &mut DropQueue) {
        let why = "the shard has moved to other nodes";
        let (reads, writes) = self.blocked.overdue(u64::MAX);
        writes.iter().for_each(|it| tally.reply_unknown(out, it.origin, why));
        self.proposals.give_up(why, out, tally);
        let queued = self.backlog.queue().iter().filter_map(|it| it.requester);
        queued.for_each(|it| tally.reply_unknown(out, it.origin, why));
        out.retries.extend(reads);
        tally.held_bytes -= self.held().1;
        out.retries.extend(self.locks.take_all());
        out.retries.extend(self.reads.take_all());
        self.receiver.abandon(tally, drops);
        for bucket_index in 0..self.store.buckets().len() {
            self.store.change(bucket_index, |bucket| bucket.flush(drops));
        }
    }
}
