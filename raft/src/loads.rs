//! Entries that are on disk only: what is asked for, and what comes back.

use crate::planted::{Bug, planted};
use crate::raft::{Needs, Raft, Role};
use crate::{Body, Entry, LoadRange, LogIndex, LogPosition, NodeId, Term};

impl Raft {
    /// Committed entries after the last ones handed out. Empty when there are none, or when they
    /// have to be read back first: then the next drain asks for them.
    pub fn next_committed(&mut self, bytes_max: usize) -> Vec<Entry> {
        if let Some(entries) = self.log.deliver(bytes_max) {
            return entries;
        }
        self.load_committed(bytes_max);
        Vec::new()
    }

    /// As [`Self::next_committed`], but one entry at a time and without an allocation. `bytes_max`
    /// limits only what is read back.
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

    /// Entries asked for by [`crate::Ready::loads`], or why they cannot be read. Returns those the
    /// state machine waits for, if it does.
    pub fn entries_loaded(
        &mut self,
        first: LogIndex,
        entries: Result<Vec<Entry>, String>,
    ) -> Vec<Entry> {
        let retry_at = self.now + u64::from(self.config.election_timeout_ticks);
        let entries = match entries {
            Ok(entries) if self.is_ours(first, &entries) => entries,
            // Damage, or the log has moved on: those who wait ask again, a little later.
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

    /// Whether entries from `first` on were asked for because they are to be applied, and have not
    /// come.
    pub fn waits_to_apply(&self, first: LogIndex) -> bool {
        self.apply_load == Some(first)
    }

    /// Whether it has lately failed to read entries that it has to apply. As a leader it could
    /// serve nothing.
    pub fn fails_to_apply(&self) -> bool {
        let patience = u64::from(self.config.election_timeout_ticks);
        self.apply_load_after > 0 && self.now < self.apply_load_after + patience
    }

    /// Whether entries from `first` on were asked for, to be applied or to be sent, and have not
    /// come.
    pub fn waits_for(&self, first: LogIndex) -> bool {
        self.waits_to_apply(first)
            || self.progress.values().any(|progress| progress.loading == Some(first))
    }

    /// The last entry that is on disk only; those after it are in memory.
    pub fn last_on_disk_only(&self) -> LogIndex {
        self.log.last_on_disk_only()
    }

    /// Entries from `first` up to `last` that are in memory: at least one, and then while they fit
    /// `bytes_max` and `count_max`. `None` if the first one is on disk only; none if there is none.
    pub fn recent_entries(
        &self,
        first: LogIndex,
        last: LogIndex,
        bytes_max: usize,
        count_max: usize,
    ) -> Option<Vec<Entry>> {
        self.log.entries(first, last, bytes_max, count_max)
    }

    /// Whether this log holds the entry at this position. Whoever has an entry of this index and
    /// term has the same entry (Raft paper §5.3, log matching).
    pub fn holds(&self, at: LogPosition) -> bool {
        self.log.term_of(at.index) == Some(at.term) || planted(Bug::FetchedEntryUnproven)
    }

    /// Entries from `first` on can be read neither here nor at another replica. If they wait to be
    /// applied here, the leader is asked for a snapshot. If followers wait for them, they get a
    /// snapshot of what is applied here; where that is less, and what is lost may not even be
    /// committed, this replica stands aside: it cannot commit anything, but others may.
    ///
    /// To be told before [`Raft::entries_loaded`], after which nobody waits for them.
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

    /// Its term, if this log certainly does not hold the entry at this position: it has another
    /// one there or none, and has not compacted it away. Only once the term is on its disk: so it
    /// will never again acknowledge the entry to the leader of an earlier term.
    pub fn denies(&self, at: LogPosition) -> Option<Term> {
        let is_absent = at.index > self.log.base().index && !self.holds(at);
        (is_absent && self.remembers() && self.is_hard_state_durable()).then_some(self.term)
    }

    /// Entries from `first` on can be read neither here nor at another replica. Those in `denied`
    /// have said in the term `led` that they do not hold the first one ([`Raft::denies`]). Drops
    /// the entries and stops leading, if they cannot be committed, now or later; returns whether it
    /// did. To be told before [`Raft::entries_loaded`], as [`Raft::lacks`].
    ///
    /// Two replicas with such ends would else keep each other from leading for ever. It is safe
    /// because nobody counts the copy that goes:
    ///
    /// - This leader does not: `first` is not committed, and the term ends here.
    /// - Assume that the leader of an earlier term does, to whom it was acknowledged. It needs a
    ///   majority, and so another voter than this one. That voter acknowledged the entry before it
    ///   denied it, since by then it was in this term for good. And it had it still: all leaders
    ///   between had it, as they have everything that a majority holds (Raft paper §5.4.3). So it
    ///   would not have denied it.
    ///
    /// That leader counts by a membership that this log knows, or by the next one, of which each
    /// majority holds one of the voters before (thesis §4.3). So the members of all memberships
    /// must have denied it, and none may have this replica as its only voter.
    ///
    /// On the disk the entries stay until others take their place. After a restart they may be
    /// back, as if they had not been dropped, and are as little counted as before.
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

    /// Whether entries read back are still what the log holds there.
    fn is_ours(&self, first: LogIndex, entries: &[Entry]) -> bool {
        !entries.is_empty()
            && entries
                .iter()
                .zip(first.get()..)
                .all(|(entry, index)| entry.index.get() == index && self.holds(entry.position()))
    }
}
