//! Delivery of committed entries, loading of evicted entries from disk, and unreadable entries.

use crate::planted::{Bug, planted};
use crate::raft::{Needs, Raft};
use crate::role::Role;
use crate::{Body, Entry, LoadRange, LogIndex, LogPosition, NodeId, Term};

impl Raft {
    /// The next committed entries to apply. Empty if there are none, or if they must be loaded from
    /// disk first; the next drain then requests the load.
    pub fn next_committed(&mut self, bytes_max: usize) -> Vec<Entry> {
        if let Some(entries) = self.log.deliver(bytes_max) {
            return entries;
        }
        self.load_committed(bytes_max);
        Vec::new()
    }

    /// As [`Self::next_committed`], but one entry at a time and without an allocation. `bytes_max`
    /// limits only what is loaded from disk.
    #[inline]
    pub fn next_committed_entry(&mut self, bytes_max: usize) -> Option<Entry> {
        if self.log.delivered() == self.log.commit() {
            return None;
        }
        let Some(entry) = self.log.entry(self.log.delivered().next()).cloned() else {
            self.load_committed(bytes_max);
            return None;
        };
        self.log.delivered_to(entry.index);
        Some(entry)
    }

    fn load_committed(&mut self, bytes_max: usize) {
        let first = self.log.delivered().next();
        if self.apply_load != Some(first) && self.now >= self.apply_load_after {
            self.apply_load = Some(first);
            let last = self.log.last_on_disk_only().min(self.log.commit());
            self.load(LoadRange { first, last, bytes_max });
        }
    }

    /// Completes a load from [`crate::Ready::loads`] with the entries or the read error. Returns
    /// the entries that the state machine is waiting to apply, if any.
    pub fn entries_loaded(
        &mut self,
        first: LogIndex,
        entries: Result<Vec<Entry>, String>,
    ) -> Vec<Entry> {
        let retry_at = self.now + u64::from(self.config.election_timeout_ticks);
        let entries = match entries {
            Ok(entries) if self.is_ours(first, &entries) => entries,
            // A read error, or the log has changed: the waiters retry after a delay.
            _ => {
                if self.apply_load == Some(first) {
                    self.apply_load = None;
                    self.apply_load_after = retry_at;
                }
                for progress in self.progress.values_mut() {
                    if progress.loading == Some(first) {
                        progress.loading = None;
                        progress.load_after = retry_at;
                    }
                }
                return Vec::new();
            }
        };
        self.send_loaded(first, &entries);
        if self.apply_load != Some(first) {
            return Vec::new();
        }
        self.apply_load = None;
        let mut entries = entries;
        if first != self.log.delivered().next() {
            return Vec::new();
        }
        entries.retain(|entry| entry.index <= self.log.commit());
        if let Some(last) = entries.last() {
            self.log.delivered_to(last.index);
        }
        entries
    }

    /// Whether a load of entries from `first` on is pending for the state machine.
    pub fn waits_to_apply(&self, first: LogIndex) -> bool {
        self.apply_load == Some(first)
    }

    /// Whether a load of entries to apply has failed recently, or a snapshot is requested in place
    /// of one. Such a replica could not serve as leader.
    pub fn fails_to_apply(&self) -> bool {
        let patience = u64::from(self.config.election_timeout_ticks);
        self.snapshot_requested.is_some()
            || (self.apply_load_after > 0 && self.now < self.apply_load_after + patience)
    }

    /// Whether a load of entries from `first` on is pending, for the state machine or a follower.
    pub fn waits_for(&self, first: LogIndex) -> bool {
        self.waits_to_apply(first)
            || self.progress.values().any(|progress| progress.loading == Some(first))
    }

    /// The last entry that is on disk only; those after it are in memory.
    pub fn last_on_disk_only(&self) -> LogIndex {
        self.log.last_on_disk_only()
    }

    /// Cached entries from `first` up to `last`: at least one, then as many as fit `bytes_max` and
    /// `count_max`. `None` if the first is on disk only; empty if the range has no entries.
    pub fn recent_entries(
        &self,
        first: LogIndex,
        last: LogIndex,
        bytes_max: usize,
        count_max: usize,
    ) -> Option<Vec<Entry>> {
        self.log.entries(first, last, bytes_max, count_max)
    }

    /// Whether the log contains the entry at this position. Entries with the same index and term
    /// are identical (Raft paper §5.3, log matching).
    pub fn holds(&self, at: LogPosition) -> bool {
        self.log.term_of(at.index) == Some(at.term) || planted(Bug::FetchedEntryUnproven)
    }

    /// Reports that entries from `first` on are unreadable here and on every other replica. If they
    /// are waiting to be applied here, a snapshot is requested from the leader. If followers need
    /// them, they get a snapshot of the applied state. If the lost entries may not even be
    /// committed, this leader steps down: it cannot commit anything, but another replica may.
    ///
    /// Call this before [`Raft::entries_loaded`], which clears the pending load.
    pub fn lacks(&mut self, first: LogIndex) {
        if self.waits_to_apply(first) && self.role == Role::Follower {
            self.lacking = true;
            if let Some(leader) = self.leader {
                self.send_after(Needs::HardState, leader, Body::SnapshotWanted { first });
            }
        }
        let waiting = self.progress.iter().filter(|(_, progress)| progress.loading == Some(first));
        let waiting: Vec<_> = waiting.map(|(to, _)| to).collect();
        if waiting.is_empty() {
            return;
        }
        if first > self.log.commit() {
            self.stand_aside();
        } else if first <= self.log.applied() {
            waiting.into_iter().for_each(|to| self.begin_snapshot(to));
        }
    }

    /// The current term, if the log certainly lacks the entry at this position: it has another
    /// entry there or none, and has not compacted that index. `None` until the term is durable, so
    /// that the replica can never again acknowledge the entry to the leader of an earlier term.
    pub fn denies(&self, at: LogPosition) -> Option<Term> {
        let is_absent = at.index > self.log.base().index && !self.holds(at);
        (is_absent && self.remembers() && self.is_hard_state_durable()).then_some(self.term)
    }

    /// Truncates the log at `first` and steps down, if the entries from there on can never be
    /// committed; returns whether it did. They must be unreadable here and on every other replica.
    /// The nodes in `denied` have stated in term `led` that they lack the first one
    /// ([`Raft::denies`]). Like [`Raft::lacks`], call this before [`Raft::entries_loaded`].
    ///
    /// Otherwise two replicas with unreadable log tails could keep each other from leading forever.
    /// It is safe because no leader counts the dropped copy towards a quorum:
    ///
    /// - This leader does not: `first` is not committed, and the term ends here.
    /// - Suppose the leader of an earlier term does, having received the acknowledgement. It needs
    ///   a majority, hence another voter than this one. That voter acknowledged the entry before it
    ///   denied it, since by then it was durably in this term. It also still had the entry: all
    ///   leaders in between had it, as they have everything that a majority holds (Raft
    ///   paper §5.4.3). So it would not have denied it.
    ///
    /// That leader counts by a membership in this log, or by the next one, in which every majority
    /// includes one of the previous voters (thesis §4.3). So the members of all memberships must
    /// have denied the entry, and no membership may have this replica as its only voter.
    ///
    /// The entries stay on disk until they are overwritten. They may reappear after a restart, as
    /// if they had not been dropped, and still count towards no quorum.
    pub fn drop_unheld(&mut self, first: LogIndex, led: Term, denied: &[NodeId]) -> bool {
        let own = self.config.id;
        let still_leads = self.role == Role::Leader && self.term == led;
        let is_open = first > self.log.commit() && first <= self.log.last();
        if !still_leads || !is_open || self.progress.values().any(|p| p.matched >= first) {
            return false;
        }
        let lacks_it = |node: &NodeId| *node == own || denied.contains(node);
        // Older memberships can commit nothing behind the newest one that is committed.
        let committed = self.memberships.partition_point(|(at, _)| *at <= self.log.commit());
        let is_unheld =
            self.memberships.range(committed.saturating_sub(1)..).all(|(_, membership)| {
                membership.voters != [own] && membership.members().iter().all(lacks_it)
            });
        if !is_unheld && !planted(Bug::LostEndUnproven) {
            return false;
        }
        self.enter_term(led.next());
        self.truncate(first);
        true
    }

    pub(crate) fn load(&mut self, range: LoadRange) {
        if !self.out.loads.contains(&range) {
            self.out.loads.push(range);
        }
    }

    /// Whether loaded entries still match the log.
    fn is_ours(&self, first: LogIndex, entries: &[Entry]) -> bool {
        !entries.is_empty()
            && entries
                .iter()
                .zip(first.get()..)
                .all(|(entry, index)| entry.index.get() == index && self.holds(entry.position()))
    }
}
