//! The leader keeps writes out of the log that may meet a limit when they are applied, or be more
//! than a step (`docs/internals/large-commands.md`). Their coordinators take them.
//!
//! It goes by the store, and by a bound on what the entries on their way can add to a key. It has
//! appended all of those itself: a new leader holds writes until it has applied what it inherits.

use std::collections::BTreeMap;

use crate::command::encoding::CommandView;
use crate::command::tiny_limits::effective;
use crate::execute::bounds;
use crate::execute::collections::decimal_range;
use crate::execute::growth::Growth;
use crate::group::Group;
use crate::group::backlog::leaps::Survey;
use crate::group::time::clocks::Clocks;
use crate::group::turn::Tally;
use crate::planted::{Bug, planted};
use crate::request::Outbox;
use crate::store::Bucket;

/// Unapplied entries of up to so many bytes need not be looked through. They make a long string
/// only of a split one that is nearly as long.
const BACKLOG_BYTES: usize = 256 << 10;
/// Unapplied entries that are looked through for one write. With more its coordinator takes it.
const SEARCHED_MAX: u64 = 1024;

impl Group {
    /// Whether a write that would be appended now may meet a limit, or exceed a step.
    pub(crate) fn is_too_large(
        &mut self,
        (write, survey): (&CommandView<'_>, Survey),
        clocks: &Clocks,
        out: &mut Outbox,
        tally: &mut Tally,
    ) -> bool {
        // Entries that were committed since the last turn are in no count of bytes until then.
        if self.has_untaken_entries() {
            self.take_committed(out, tally);
        }
        survey.is_excessive
            || (survey.adds_decimal && !self.sums_fit(write))
            || (survey.depends_on_data && self.outgrows_keys(write, clocks))
    }

    fn sums_fit(&mut self, write: &CommandView<'_>) -> bool {
        let is_moderate =
            !self.backlog.may_store_extreme(&self.raft) && self.awaits_only_log(write);
        let Some(bucket) = self.store.bucket(write.slot) else { return true };
        let earlier = if is_moderate { Some(Vec::new()) } else { self.earlier_commands(bucket) };
        earlier.is_some_and(|earlier| decimal_range::fits(bucket, write, &earlier))
    }

    fn outgrows_keys(&self, write: &CommandView<'_>, clocks: &Clocks) -> bool {
        let Some(bucket) = self.store.bucket(write.slot) else { return false };
        let fits_after = |growth| bounds::fits(bucket, write, &|_| growth);
        !(self.rough_growth(bucket, write).is_some_and(fits_after)
            || self.fits_after_each_entry(bucket, write))
            || bounds::exceeds_step(bucket, write, self.now(clocks))
    }

    /// Records the leaps of the write that was appended last.
    #[inline]
    pub(crate) fn note_leaps(&mut self, survey: Survey) {
        self.backlog.appended(self.raft.last_index(), survey);
    }

    /// One bound for all keys of a write, if there is one without a look at the entries.
    fn rough_growth(&self, bucket: &Bucket, write: &CommandView<'_>) -> Option<Growth> {
        if planted(Bug::JudgedByStoreAlone) {
            return Some(Growth::default());
        }
        let bytes = self.raft.uncommitted_bytes() + self.backlog.queue_bytes();
        let is_bounded = bytes <= effective(BACKLOG_BYTES)
            && !self.has_untaken_entries()
            && self.awaits_only_log(write);
        // A moved element is in the bucket, in a prepared transaction, or in those entries.
        let movable = || bucket.totals().collections + bucket.transactions().bytes();
        is_bounded.then(|| self.backlog.leaps().growth_after(self.applied(), bytes, movable))
    }

    fn fits_after_each_entry(&self, bucket: &Bucket, write: &CommandView<'_>) -> bool {
        let growth = write.keys().map(|key| Some((key, self.growth_of(bucket, key)?)));
        let growth: Option<BTreeMap<_, _>> = growth.collect();
        growth.is_some_and(|growth| bounds::fits(bucket, write, &|key| growth[key]))
    }

    /// What the entries on their way add to a key, and the transaction that has locked it.
    fn growth_of(&self, bucket: &Bucket, key: &[u8]) -> Option<Growth> {
        let mut growth = self.backlog.changes_of(key, &self.raft, &self.blocked)?.growth;
        let table = bucket.transactions();
        if let Some(prepared) = table.lock(key).and_then(|it| table.prepared().get(&it.txn_id)) {
            let parts = prepared.command.view().parts();
            parts.filter(|part| part.key() == key).for_each(|part| growth.add(&part, 0));
        }
        Some(growth)
    }

    /// All that may change a bucket before the next entry, if that is little and in memory.
    fn earlier_commands<'a>(&'a self, bucket: &'a Bucket) -> Option<Vec<CommandView<'a>>> {
        if self.raft.last_index().since(self.applied()) > SEARCHED_MAX {
            return None;
        }
        let mut earlier =
            self.unapplied_commands(|op, slot| op.is_two_phase() || bucket.has_slot(slot))?;
        earlier.extend(bucket.transactions().prepared().values().map(|it| it.command.view()));
        Some(earlier)
    }

    /// Whether no blocked entry and no prepared transaction changes the keys of a write before it.
    fn awaits_only_log(&self, write: &CommandView<'_>) -> bool {
        self.blocked.is_empty()
            && !(self.locks.has_releases() && write.keys().any(|it| self.newest_lock(it).is_some()))
    }

    fn has_untaken_entries(&self) -> bool {
        self.applied().get() + (self.backlog.queue().len() as u64) < self.raft.commit().get()
    }
}
