//! *Latches*: keys on which a leader appends no plain write, because a batch of its own core is
//! about to write them (`docs/internals/leader-execution.md`).
//!
//! They are only in the leader's memory, and only keep such a batch from starving. Safety rests on
//! the conditions of its entry.

use std::collections::BTreeSet;

use crate::command::encoding::{CommandView, Op};
use crate::sorted::SortedMap;

/// How long an attempt keeps its latches: 200 ms, with the default tick. If that is not enough, it
/// comes to take locks, for which waiting commands are given more time.
const LATCH_TICKS: u64 = 8;

/// By attempt.
#[derive(Debug, Default)]
pub(in crate::group) struct Latches(SortedMap<u64, Latched>);

#[derive(Debug)]
struct Latched {
    /// The tick at which the latches end.
    until: u64,
    keys: BTreeSet<Box<[u8]>>,
}

impl Latches {
    /// Whether a write has to wait. A transaction with locks never does: the attempt may be waiting
    /// for those.
    #[inline(always)]
    pub(in crate::group) fn hold_up(&self, write: &CommandView<'_>) -> bool {
        !self.0.is_empty()
            && (!write.op.is_two_phase() || (write.op == Op::Apply && write.txn_id().is_none()))
            && write.keys().any(|key| self.has(key))
    }

    pub(in crate::group) fn has(&self, key: &[u8]) -> bool {
        self.0.values().any(|it| it.keys.contains(key))
    }

    pub(super) fn add<'a>(&mut self, attempt: u64, keys: impl Iterator<Item = &'a [u8]>, now: u64) {
        let new = || Latched { until: now + LATCH_TICKS, keys: BTreeSet::new() };
        self.0.get_or_insert_with(attempt, new).keys.extend(keys.map(Box::from));
    }

    pub(super) fn remove(&mut self, attempt: u64) {
        self.0.remove(&attempt);
    }

    pub(super) fn expire(&mut self, now: u64) {
        self.0.retain(|_, it| now < it.until);
    }
}
