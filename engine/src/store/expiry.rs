//! The expiry index: keys by expiry, in an order that is the same on every replica.

use std::collections::BTreeSet;

use crate::store::clock::{LOG_TIME, LogClock};

/// Keys with an expiry, ordered by (time, key).
///
/// Time here is the group's log clock, never that of a node. Unix times come before moments of log
/// time, see [`LogClock`].
#[derive(Debug, Default)]
pub(crate) struct ExpiryIndex {
    due: BTreeSet<(u64, Box<[u8]>)>,
}

impl ExpiryIndex {
    /// Moves a key from one expiry to another; 0 stands for none.
    #[inline]
    pub(crate) fn change(&mut self, key: &[u8], from: u64, to: u64) {
        if from != to {
            self.replace(key, from, to);
        }
    }

    fn replace(&mut self, key: &[u8], from: u64, to: u64) {
        let mut probe = (from, Box::from(key));
        if from != 0 {
            assert!(self.due.remove(&probe), "a key with expiry {from} was not in the index");
        }
        if to != 0 {
            probe.0 = to;
            assert!(self.due.insert(probe), "a key with expiry {to} was in the index already");
        }
    }

    /// Adds a key that had no expiry.
    pub(crate) fn add(&mut self, key: Box<[u8]>, at: u64) {
        assert!(self.due.insert((at, key)), "a key with expiry {at} was in the index already");
    }

    /// Forgets up to `max` keys; returns how many.
    pub(crate) fn drop_some(&mut self, max: usize) -> usize {
        (0..max).take_while(|_| self.due.pop_first().is_some()).count()
    }

    /// The first key that is due at `clock`, without removing it.
    pub(crate) fn first_due(&self, clock: LogClock) -> Option<&[u8]> {
        let mut first = self.due.first()?;
        if first.0 < LOG_TIME && !clock.is_past(first.0) {
            first = self.first_from(LOG_TIME)?;
        }
        clock.is_past(first.0).then_some(&first.1)
    }

    /// All keys that are due at `clock`, in the order of [`Self::first_due`].
    pub(crate) fn all_due(&self, clock: LogClock) -> impl Iterator<Item = &[u8]> {
        let due = move |from: u64| {
            let later = self.due.range((from, Box::default())..);
            later.take_while(move |(at, _)| at & LOG_TIME == from && clock.is_past(*at))
        };
        due(0).chain(due(LOG_TIME)).map(|(_, key)| &**key)
    }

    /// Whether any key is due at `to` that was not at `from`.
    pub(crate) fn has_due_between(&self, from: LogClock, to: LogClock) -> bool {
        let is_due = |(from, to): (u64, u64)| {
            from < to && self.first_from(from + 1).is_some_and(|(at, _)| *at <= to)
        };
        !self.is_empty() && from.past().into_iter().zip(to.past()).any(is_due)
    }

    fn first_from(&self, at: u64) -> Option<&(u64, Box<[u8]>)> {
        self.due.range((at, Box::default())..).next()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.due.is_empty()
    }

    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn len(&self) -> usize {
        self.due.len()
    }
}
