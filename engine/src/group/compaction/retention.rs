//! Log retention for lagging followers.

use std::collections::VecDeque;

use coracle_raft::{Entry, LogIndex, NodeId};

use crate::CoreConfig;
use crate::sorted::SortedMap;

/// Entries between two marks at most, and their bytes unless one entry has more.
const MARKED_ENTRIES: u64 = 1024;
const MARKED_BYTES: u64 = 4 << 20;

/// For each so many keys, a group may keep [`CoreConfig::kept_entries_max`] once more. One with a
/// colocated database has the writes of many others, and a snapshot that takes as much longer.
const USUAL_KEYS: u64 = 1 << 18;

/// The limits on the log that is kept for a lagging follower.
pub(crate) struct Limits<'a> {
    /// The last entry that is applied.
    pub(super) applied: LogIndex,
    /// An estimate of the bytes of a snapshot, which could be sent instead.
    pub(super) snapshot_bytes: u64,
    /// The keys of the group.
    pub(super) keys: u64,
    pub(super) config: &'a CoreConfig,
}

/// The followers for which the log of one group is kept.
#[derive(Debug, Default)]
pub(crate) struct LogRetention {
    /// The bytes of the entries that were committed since the start of the process.
    total: u64,
    /// The same as it was after these entries.
    marks: VecDeque<(LogIndex, u64)>,
    /// That of the last mark.
    marked: u64,
    /// Followers that have got a snapshot and not caught up since, with how many entries they were
    /// behind.
    catching_up: SortedMap<NodeId, u64>,
}

impl LogRetention {
    /// Counts a committed entry.
    #[inline(always)]
    pub(crate) fn committed(&mut self, entry: &Entry) {
        self.total += entry.size_bytes() as u64;
        if entry.index.get().is_multiple_of(MARKED_ENTRIES)
            || self.total - self.marked > MARKED_BYTES
        {
            self.marks.push_back((entry.index, self.total));
            self.marked = self.total;
        }
    }

    /// Records that the log was compacted up to `base`.
    pub(crate) fn compacted(&mut self, base: LogIndex) {
        while self.marks.get(1).is_some_and(|(mark, _)| *mark <= base) {
            self.marks.pop_front();
        }
    }

    /// Whether the log is kept for a follower that has it up to `matched`: not for more than
    /// [`CoreConfig::kept_entries_max`], nor for more bytes than a snapshot has, or
    /// [`CoreConfig::kept_bytes_min`].
    pub(crate) fn may_lag(&self, matched: LogIndex, limits: &Limits<'_>) -> bool {
        let (bytes, config) = (self.bytes_since(matched), limits.config);
        let entries_max = config.kept_entries_max.saturating_mul(1 + limits.keys / USUAL_KEYS);
        limits.applied.since(matched) <= entries_max
            && (bytes <= config.kept_bytes_min || bytes <= limits.snapshot_bytes)
    }

    /// Bytes behind the entry at `index`, and of up to a thousand before it.
    fn bytes_since(&self, index: LogIndex) -> u64 {
        let after = self.marks.partition_point(|(mark, _)| *mark <= index);
        self.total - after.checked_sub(1).map_or(0, |at| self.marks[at].1)
    }

    /// How far behind a follower may be that has got a snapshot: what came while it was sent, and
    /// as much again while it gains on that. Without this log it would need the next snapshot at
    /// once, and so on for as long as the load lasts.
    pub(crate) fn left_behind(&self, follower: NodeId) -> u64 {
        self.catching_up.get(&follower).map_or(0, |behind| behind.saturating_mul(2))
    }

    /// Records that a follower has installed its snapshot, and lags by `behind` entries.
    pub(crate) fn snapshot_ended(&mut self, follower: NodeId, behind: u64) {
        self.catching_up.insert(follower, behind);
    }

    /// Forgets followers that have caught up, or do not gain on the log. `matched` says up to where
    /// a follower has it.
    pub(crate) fn forget_caught_up(
        &mut self,
        matched: impl Fn(NodeId) -> LogIndex,
        limits: &Limits<'_>,
    ) {
        let mut catching_up = std::mem::take(&mut self.catching_up);
        catching_up.retain(|&id, behind| {
            let matched = matched(id);
            let is_gaining = limits.applied.since(matched) <= behind.saturating_mul(2);
            is_gaining && !self.may_lag(matched, limits)
        });
        self.catching_up = catching_up;
    }

    /// Forgets all followers, when this replica loses leadership.
    pub(crate) fn forget_followers(&mut self) {
        self.catching_up.clear();
    }
}

#[cfg(test)]
mod tests {
    use coracle_raft::{EntryKind, Payload, Term};

    use super::*;

    #[test]
    fn bytes_are_known_to_within_a_thousand_entries() {
        let mut log = LogRetention::default();
        let mut sizes = Vec::new();
        for index in 1..=10_000 {
            // Long ones first.
            let payload = Payload::new(vec![0; if index <= 5000 { 1000 } else { 10 }], 0);
            let (term, kind) = (Term::new(1), EntryKind::Command);
            let entry = Entry { term, index: LogIndex::new(index), kind, payload };
            log.committed(&entry);
            sizes.push(entry.size_bytes() as u64);
        }
        for forgotten in [0, 3000, 9000] {
            log.compacted(LogIndex::new(forgotten));
            for index in [forgotten, forgotten + 100, 9500, 10_000] {
                let exact: u64 = sizes[index as usize..].iter().sum();
                let more: u64 = sizes[..index as usize].iter().rev().take(1024).sum();
                let told = log.bytes_since(LogIndex::new(index));
                assert!((exact..=exact + more).contains(&told), "{index}: {told}, not {exact}");
            }
        }
    }
}
