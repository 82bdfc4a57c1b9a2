//! What a leader does for transactions that outlast the deadline of a command
//! (`docs/internals/large-commands.md`). Nothing here is logged, and safety does not depend on it.

use crate::command::transaction_id::TransactionId;
use crate::group::Group;
use crate::planted::{Bug, planted};
use crate::request::{Origin, Task};
use crate::sorted::SortedMap;

/// Ticks between two renewals of a transaction.
pub(crate) const RENEWAL_TICKS: u64 = 8;
/// Ticks for which a renewal counts.
const RENEWED_TICKS: u64 = 3 * RENEWAL_TICKS;

impl Group {
    pub(crate) fn renew(&mut self, txn_id: TransactionId, now: u64) {
        self.locks.renewals.retain(|_, at| counts(*at, now));
        self.locks.renewals.insert(txn_id, now);
    }

    pub(crate) fn is_renewed(&self, txn_id: TransactionId, now: u64) -> bool {
        self.locks.renewals.get(&txn_id).is_some_and(|&at| counts(at, now))
    }

    /// While a long transaction makes progress, the commands that wait lose no time.
    /// Returns those of other cores that are half way to their deadline: their senders would give
    /// up, so they must send them again. `extended` gets the origins of this core's.
    pub(crate) fn extend_waits(
        &mut self,
        now: u64,
        timeout_ticks: u64,
        extended: &mut Vec<Origin>,
    ) -> Vec<Task> {
        let is_renewed = self.locks.renewals.values().any(|at| now - at <= RENEWED_TICKS);
        let is_finishing = self.store.totals().finishing > 0 && self.blocked.is_empty();
        let is_barred = self.guards.barrier_ticks(now) >= RENEWAL_TICKS;
        if !(is_renewed || is_finishing || is_barred) || !self.leads() {
            return Vec::new();
        }
        self.locks.extract(|task| match task.origin {
            Origin::Forwarded { .. } | Origin::Step { .. } => {
                task.deadline <= now + timeout_ticks * 2 / 3
            }
            _ => {
                task.deadline = now + timeout_ticks;
                extended.push(task.origin);
                false
            }
        })
    }

    /// Takes out the requests of an attempt that wait for locks.
    pub(crate) fn take_held_requests(&mut self, attempt: u64) -> Vec<Task> {
        self.locks
            .extract(|it| matches!(it.origin, Origin::Coordinated { id, .. } if id == attempt))
    }

    /// Whether this replica leads, and has staged transactions with an outcome.
    #[inline]
    pub(crate) fn has_pieces_to_finish(&self) -> bool {
        self.store.totals().finishing > 0 && self.leads()
    }

    /// The next piece to finish, of the transaction that has the fewest `under_way`.
    pub(crate) fn next_piece(
        &self,
        under_way: impl Fn(TransactionId) -> usize,
    ) -> Option<(TransactionId, u32)> {
        let mut numbers: SortedMap<TransactionId, Vec<u32>> = SortedMap::new();
        for (index, bucket) in self.store.buckets().iter().enumerate() {
            if bucket.totals().finishing == 0 || self.blocked.holds(index) {
                continue;
            }
            for (&txn_id, staged) in bucket.transactions().staged().iter() {
                let first = staged.numbers().take(under_way(txn_id) + 1);
                numbers.get_or_default(txn_id).extend(first.filter(|_| staged.outcome.is_some()));
            }
        }
        let next = numbers.into_iter().filter_map(|(txn_id, mut numbers)| {
            numbers.sort_unstable();
            numbers.dedup();
            Some((txn_id, *numbers.get(under_way(txn_id))?))
        });
        next.min_by_key(|&(txn_id, _)| under_way(txn_id))
    }
}

/// Whether a renewal of that tick still counts.
fn counts(at: u64, now: u64) -> bool {
    now - at <= RENEWED_TICKS || planted(Bug::HeartbeatOutlivesAttempt)
}
