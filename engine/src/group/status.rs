//! Queries on a group, and the counts of its load.

use coracle_control::ShardLoad;
use coracle_raft::{Drain, LogIndex, NodeId};

use crate::SlotId;
use crate::command::encoding::{CommandView, Op};
use crate::group::Group;
use crate::group::blocked::BlockedBuckets;
use crate::group::blocked::missing_values::MissingValues;
use crate::group::journal::Journal;
use crate::group::visits::Leadership;

impl Group {
    /// Reads that wait for their read index, or for it to be applied.
    pub(crate) fn reads_open(&self) -> usize {
        self.reads.len() + self.locks.held_reads().len()
    }

    /// Whether the group has no work in progress that needs ticks.
    pub(crate) fn is_idle(&self) -> bool {
        self.raft.is_idle()
            && !self.visits.is_dirty()
            && !self.needs_turn(Drain::All)
            && self.proposals.len() == 0
            && self.reads.len() == 0
            && !self.locks.holds_any()
            && self.backups.is_idle()
            && self.guards.is_idle()
            && self.blocked.is_empty()
            && self.missing().is_empty()
            && self.sender.is_idle()
            && self.receiver.base().is_none()
            && !self.time.is_behind_expiry()
    }

    /// The entry before which the replica has stopped, because this version does not know it.
    pub(crate) fn unknown_entry(&self) -> Option<LogIndex> {
        self.backlog
            .queue()
            .front()
            .filter(|next| next.command.is_err())
            .map(|next| next.position.index)
    }

    /// The nodes with a replica.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.raft.membership().members()
    }

    pub(crate) fn has_member(&self, node: NodeId) -> bool {
        self.raft.membership().has(node)
    }

    pub(crate) fn has_unapplied(&self) -> bool {
        self.raft.commit() > self.applied()
    }

    pub(crate) const fn blocked(&self) -> &BlockedBuckets {
        &self.blocked
    }

    pub(crate) const fn missing(&self) -> &MissingValues {
        self.blocked.missing()
    }

    /// See [`WaitingReads::pipelined_count`](super::reads::WaitingReads::pipelined_count).
    pub(crate) const fn pipelined_reads(&self) -> u64 {
        self.reads.pipelined_count()
    }

    /// The leadership at the beginning of its last turn.
    pub(crate) const fn seen_leadership(&self) -> Leadership {
        self.visits.seen()
    }

    pub(crate) const fn led_at(&self) -> Option<u64> {
        self.visits.led_at()
    }

    pub(crate) const fn is_behind_expiry(&self) -> bool {
        self.time.is_behind_expiry() || self.sweeps.is_behind()
    }

    pub(crate) const fn journal(&self) -> &Journal {
        &self.journal
    }

    /// See [`Journal::trim`].
    pub(crate) fn trim_journal(&mut self, bytes_max: usize, tick: u64) {
        self.journal.trim(bytes_max, tick);
    }

    /// Whether an entry that is not applied may change a key that is not locked.
    #[inline]
    pub(super) fn unapplied_may_change(&self, key: &[u8]) -> bool {
        let changes = || self.backlog.changes_of(key, &self.raft, &self.blocked);
        self.applied() < self.raft.last_index() && changes().is_none_or(|it| it.may_change)
    }

    /// The commands that `is_meant` selects among those that the store does not reflect yet; `None`
    /// if an entry is not in memory.
    pub(crate) fn unapplied_commands(
        &self,
        is_meant: impl Fn(Op, SlotId) -> bool,
    ) -> Option<Vec<CommandView<'_>>> {
        let blocked = self.blocked.commands().map(|(_, command)| command.view());
        let mut commands: Vec<_> = blocked.filter(|it| is_meant(it.op, it.slot)).collect();
        for index in self.applied().next().get()..=self.raft.last_index().get() {
            let bytes = self.raft.recent_entry(LogIndex::new(index))?.payload.bytes();
            if CommandView::peek(bytes).is_some_and(|(op, slot)| is_meant(op, slot)) {
                commands.extend(CommandView::parse(bytes));
            }
        }
        Some(commands)
    }

    /// The work that this replica has done, for `ctl top` and `ctl balance`.
    pub(crate) const fn load(&self) -> ShardLoad {
        self.visits.load()
    }

    pub(crate) fn count_script_time(&self, usec: u64) {
        self.visits.count(|load| load.script_us += usec);
    }

    #[inline]
    pub(crate) fn count_reads(&self, reads: u64, elements: u64) {
        self.visits
            .count(|it| (it.reads, it.elements) = (it.reads + reads, it.elements + elements));
    }
}
