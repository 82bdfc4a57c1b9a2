//! A whole group, and what its split does to it (`docs/internals/split.md`).
//!
//! Not here: when it splits, and the replicas that come of it (`core::cluster::split`).

use ahash::RandomState;
use coracle_raft::{HardState, LogIndex, LogPosition, Term};

use crate::command::encoding::{Header, Op};
use crate::group::Group;
use crate::group::backlog::Committed;
use crate::group::checks::Checks;
use crate::group::guards::Guards;
use crate::group::journal::Journal;
use crate::group::locks::Locks;
use crate::group::turn::Tally;
use crate::planted::{Bug, planted};
use crate::request::{Outbox, TaskOutcome};
use crate::store::{Bucket, DropQueue};
use crate::{BucketId, SlotId, WallMillis};

/// The state of a replica that has the buckets of several shards.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Whole {
    /// The term in which it has appended the split as leader.
    proposed_in: Option<Term>,
    /// The last entry that it had when it could vote again; `None` until it can.
    filled_to: Option<LogIndex>,
}

impl Whole {
    pub(crate) const fn filled_to(filled_to: Option<LogIndex>) -> Self {
        Self { proposed_in: None, filled_to }
    }
}

impl Group {
    /// Whether the group has the buckets of several shards.
    pub(crate) const fn is_whole(&self) -> bool {
        self.whole.is_some()
    }

    /// Follows a change of the hard state, with which a replica may have got its vote back.
    pub(super) fn note_filling(&mut self, hard_state: HardState) {
        if let Some(Whole { filled_to, .. }) = &mut self.whole {
            let end = filled_to.unwrap_or(self.raft.last_index());
            *filled_to = (hard_state.vote != HardState::FORGOTTEN.vote).then_some(end);
        }
    }

    /// Whether this replica leads, and its members are such that new groups can take them over.
    pub(crate) fn can_split(&self) -> bool {
        self.is_whole()
            && self.leads()
            && self.knows_locks()
            && self.may_serve()
            && self.raft.is_membership_settled()
            && self.raft.membership().learners.is_empty()
    }

    /// Appends the split, unless a transaction is open: its outcome would name the whole group.
    pub(crate) fn propose_split(&mut self) {
        let is_clear = !self.has_locks() || planted(Bug::SplitKeepsLocks);
        if self.can_split() && is_clear && self.has_all_values() && !self.has_proposed_split() {
            let slot = SlotId::new(0).expect("slot 0 exists");
            let appended =
                self.propose_own(&Header::new(Op::Split, slot, WallMillis(0)).encode(&[]));
            if let Some(whole) = &mut self.whole {
                whole.proposed_in = appended.map(|it| it.term);
            }
        }
    }

    fn has_proposed_split(&self) -> bool {
        self.whole.is_some_and(|it| it.proposed_in == Some(self.raft.term()))
    }

    /// Whether this leader takes no commands, because its log ends with the split. One that has the
    /// split from an earlier term does not know the locks before it has applied that.
    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.has_proposed_split() && !planted(Bug::WriteFollowsSplit)
    }

    /// Whether an entry waits for the core.
    #[inline]
    pub(super) fn stops_at(&self, next: &Committed) -> bool {
        self.is_whole() && matches!(&next.command, Ok(Some(it)) if it.op() == Op::Split)
    }

    /// The split, if that is the next entry to apply.
    #[inline]
    pub(crate) fn next_split(&self) -> Option<LogPosition> {
        self.backlog.queue().front().filter(|it| self.stops_at(it)).map(|it| it.position)
    }

    /// Whether no bucket waits for a value, or lacks one.
    pub(crate) fn has_all_values(&self) -> bool {
        self.blocked.is_empty() && self.missing().is_empty()
    }

    /// Gives up the reads that cannot choose another group. They may wait for entries behind the
    /// split, which waits for them.
    pub(crate) fn end_chosen_reads(&mut self, out: &mut Outbox) {
        for task in self.reads.extract(|task| task.origin.has_chosen_group()) {
            out.reply(task.origin, TaskOutcome::given_up());
        }
    }

    /// Whether this replica may found the new groups. It must have got the split while it could
    /// vote: otherwise a lost disk of this node may have founded them, and voted in them.
    pub(crate) fn founds_children(&self, split: LogIndex) -> bool {
        let filled_to = self.whole.and_then(|it| it.filled_to);
        (filled_to.is_some_and(|it| it < split) || planted(Bug::RefilledReplicaSplits))
            && self.raft.membership_at(split).has(self.raft.node())
    }

    /// Gives up the buckets that `leaves` selects. All commands that wait here are routed again.
    pub(crate) fn split(
        &mut self,
        leaves: impl Fn(BucketId) -> bool,
        hasher: &RandomState,
        (out, tally, drops): (&mut Outbox, &mut Tally, &mut DropQueue),
    ) -> Vec<Bucket> {
        self.whole = None;
        tally.held_bytes -= self.held().1;
        out.retries.extend(self.locks.take_all());
        self.locks = Locks::new(hasher.clone());
        if !planted(Bug::SplitKeepsReads) {
            out.retries.extend(self.reads.take_all());
        }
        self.resume_writes();
        self.end_backups(drops);
        self.guards = Guards::default();
        for bucket_index in 0..self.store.buckets().len() {
            self.store.take_key_changes(bucket_index, false);
        }
        self.sender.restart(&mut self.store, drops);
        self.receiver.abandon(tally, drops);
        self.checks = Checks::resumed(self.raft.node(), self.checks.state());
        self.compaction.keep_buckets(self.store.buckets().iter().map(|it| !leaves(it.id)));
        self.store.split_off(leaves, drops)
    }

    /// Takes what a new group needs beside its buckets, which have applied nothing after `split`.
    pub(crate) fn inherit(&mut self, parent: &Self, split: LogPosition) {
        self.time = parent.time.for_child(split.term);
        self.store.told_times = parent.store.told_times.clone();
        // It misses no event of its own, so the cursors of the whole group fit.
        self.journal = Journal::default();
    }
}
