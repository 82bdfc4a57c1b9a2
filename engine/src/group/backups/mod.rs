//! What a leader keeps for backups: its pause and its views.

mod steps;

use ahash::RandomState;
use coracle_raft::{LogIndex, Term};

use crate::backup::bucket_view::{BucketView, Reading};
use crate::command::transaction_id::TransactionId;
use crate::store::{Bucket, LiveBytes, LogClock};

/// The state that backups have in a group.
#[derive(Debug)]
pub(crate) struct Backups {
    /// The newest applied entry that a client may have heard of. Clock entries and checks are none.
    /// It is complete from this replica's first term as leader on, and only compared within a term.
    last_write: LogIndex,
    /// Writes wait. Has the tick at which that began, and the boot time at which it ends.
    pause: Option<(u64, u64)>,
    views: Vec<View>,
    /// Views that this replica has opened.
    opened: u64,
    hasher: RandomState,
}

/// Some or all buckets of the group, as of one entry.
#[derive(Debug)]
struct View {
    name: (Term, u64),
    at: (LogIndex, LogClock),
    /// The buckets that have not been begun, by their index in the store.
    buckets: Vec<(usize, BucketView)>,
    reading: Option<Reading>,
    live: LiveBytes,
    /// The transactions that it is to decide after final prepares, and whether each has been
    /// committed since, once that is known.
    outcomes: Vec<(TransactionId, Option<bool>)>,
    /// By the boot clock.
    used_at_ms: u64,
}

impl View {
    fn all_buckets(&self) -> impl Iterator<Item = (usize, &BucketView)> {
        let reading = self.reading.iter().map(|it| (it.bucket_index, it.view()));
        self.buckets.iter().map(|(bucket_index, view)| (*bucket_index, view)).chain(reading)
    }
}

impl Backups {
    pub(super) const fn new(hasher: RandomState) -> Self {
        Self { last_write: LogIndex::ZERO, pause: None, views: Vec::new(), opened: 0, hasher }
    }

    pub(super) const fn note_write(&mut self, index: LogIndex) {
        self.last_write = index;
    }

    /// Notes what an entry of a transaction has done in a bucket. Its decision is soon forgotten.
    #[inline]
    pub(super) fn note_outcomes(&mut self, bucket: &Bucket) {
        let table = bucket.transactions();
        for (txn_id, outcome) in self.views.iter_mut().flat_map(|view| &mut view.outcomes) {
            if outcome.is_none()
                && bucket.has_slot(txn_id.decider)
                && !table.prepared().contains_key(txn_id)
            {
                *outcome = Some(table.decided().contains_key(txn_id));
            }
        }
    }

    pub(crate) const fn is_paused(&self) -> bool {
        self.pause.is_some()
    }

    pub(crate) const fn is_idle(&self) -> bool {
        self.pause.is_none() && self.views.is_empty()
    }

    /// The segments that each view refers to.
    pub(crate) fn live(&self) -> impl Iterator<Item = &LiveBytes> {
        self.views.iter().map(|view| &view.live)
    }
}
