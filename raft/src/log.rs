//! The in-memory Raft log of one group: the terms of all entries, a cache of the recent entries,
//! and the indexes up to which it is handed out, durable, committed, delivered and applied.
//!
//! Not here: storage. The driver loads entries that are older than the cache.

use std::collections::VecDeque;

use crate::short_list::ShortList;
use crate::{BatchSeq, Config, Entry, LogIndex, LogPosition, Recovered, Term};

/// The log of one replica. Always
/// `base <= applied <= delivered <= commit <= last` and `durable <= handed <= last`.
#[derive(Debug)]
pub(crate) struct Log {
    base: LogPosition,
    /// First entry of each run of equal terms after `base`, ascending.
    runs: ShortList<LogPosition, 2>,
    last: LogIndex,
    /// The entries up to `last`; older ones are on disk only.
    cache: VecDeque<Entry>,
    cache_bytes: usize,
    cache_bytes_max: usize,
    recent_bytes_max: usize,
    /// Entries up to here were given to the driver for writing.
    handed: LogIndex,
    /// Entries up to here are on disk.
    durable: LogIndex,
    /// Writes in flight: each batch, with the last of its entries that is still in the log.
    writing: ShortList<(BatchSeq, LogIndex), 4>,
    commit: LogIndex,
    delivered: LogIndex,
    applied: LogIndex,
}

impl Log {
    pub(crate) fn new(recovered: &mut Recovered, config: &Config) -> Self {
        let base = recovered.base;
        let cache: VecDeque<_> = std::mem::take(&mut recovered.tail).into();
        let applied = base.index.max(recovered.applied);
        let log = Self {
            base,
            runs: recovered.runs.drain(..).collect(),
            last: recovered.last,
            cache_bytes: cache.iter().map(Entry::size_bytes).sum(),
            cache,
            cache_bytes_max: config.cache_bytes_max,
            recent_bytes_max: config.recent_bytes_max.min(config.cache_bytes_max),
            handed: recovered.last,
            durable: recovered.last,
            writing: ShortList::default(),
            commit: applied.max(recovered.commit),
            delivered: applied,
            applied,
        };
        log.check();
        log
    }

    pub(crate) fn limit_cache(&mut self, config: &Config) {
        self.cache_bytes_max = config.cache_bytes_max;
        self.recent_bytes_max = config.recent_bytes_max.min(config.cache_bytes_max);
    }

    pub(crate) const fn base(&self) -> LogPosition {
        self.base
    }

    pub(crate) const fn last(&self) -> LogIndex {
        self.last
    }

    pub(crate) const fn durable(&self) -> LogIndex {
        self.durable
    }

    pub(crate) const fn commit(&self) -> LogIndex {
        self.commit
    }

    pub(crate) const fn applied(&self) -> LogIndex {
        self.applied
    }

    pub(crate) const fn delivered(&self) -> LogIndex {
        self.delivered
    }

    /// Position of the last entry; the base if the log is empty.
    pub(crate) fn last_position(&self) -> LogPosition {
        let term = self.runs.last().map_or(self.base.term, |run| run.term);
        LogPosition { term, index: self.last }
    }

    /// Term of an entry; `None` if it is compacted or does not exist.
    pub(crate) fn term_of(&self, index: LogIndex) -> Option<Term> {
        if index < self.base.index || index > self.last {
            return None;
        }
        if let Some(newest) = self.runs.last().filter(|run| run.index <= index) {
            return Some(newest.term);
        }
        let after = self.runs.partition_point(|run| run.index <= index);
        Some(after.checked_sub(1).map_or(self.base.term, |run| self.runs[run].term))
    }

    /// Whether an entry of this term is committed. No entry may have a later one.
    #[inline]
    pub(crate) fn has_commit_in(&self, term: Term) -> bool {
        let newest = self.runs.last().unwrap_or(&self.base);
        let has_commit =
            self.base.term == term || (newest.term == term && newest.index <= self.commit());
        debug_assert_eq!(has_commit, self.term_of(self.commit()) == Some(term));
        has_commit
    }

    /// The largest position at or before `at.index` whose term is at most `at.term`; the base if
    /// there is none. Skips whole terms (Raft paper §5.3, end).
    pub(crate) fn last_at_most(&self, at: LogPosition) -> LogPosition {
        let mut end = at.index.min(self.last);
        for run in self.runs.iter().rev() {
            if run.index > end {
                continue;
            }
            if run.term <= at.term {
                return LogPosition { term: run.term, index: end };
            }
            end = run.index.prev();
        }
        self.base
    }

    /// Adds an entry at the end.
    #[inline(always)]
    pub(crate) fn append(&mut self, entry: Entry) {
        let position = entry.position();
        let last = self.last_position();
        assert!(position.index == self.last.next(), "entry {} after {}", position.index, self.last);
        assert!(position.term >= last.term, "term {} after {}", position.term, last.term);
        if position.term > last.term || self.runs.is_empty() {
            self.runs.push(position);
        }
        self.last = position.index;
        self.cache_bytes += entry.size_bytes();
        self.cache.push_back(entry);
    }

    /// Truncates the log from `from` on. Writes in flight no longer count for the dropped entries.
    pub(crate) fn truncate(&mut self, from: LogIndex) {
        assert!(from > self.commit, "truncation at {from} of what is committed to {}", self.commit);
        while self.cache.back().is_some_and(|entry| entry.index >= from) {
            let entry = self.cache.pop_back().expect("just seen");
            self.cache_bytes -= entry.size_bytes();
        }
        self.last = self.last.min(from.prev());
        self.runs = self.runs.iter().copied().take_while(|run| run.index < from).collect();
        self.handed = self.handed.min(self.last);
        self.durable = self.durable.min(self.last);
        for (_, last) in self.writing.iter_mut() {
            *last = (*last).min(from.prev());
        }
    }

    /// First entry in memory; one past the end if there is none.
    fn cache_first(&self) -> LogIndex {
        LogIndex::new(self.last.next().get() - self.cache.len() as u64)
    }

    /// Entries from `first` up to `last`, at least one and then while they fit `bytes_max` and
    /// `count_max`. `None` if `first` is not in memory.
    pub(crate) fn entries(
        &self,
        first: LogIndex,
        last: LogIndex,
        bytes_max: usize,
        count_max: usize,
    ) -> Option<Vec<Entry>> {
        if first < self.cache_first() {
            return None;
        }
        let last = last.min(self.last);
        let start = first.since(self.cache_first()) as usize;
        let count = (last.next().since(first) as usize).min(count_max);
        let mut bytes = 0;
        let is_over = |entry: &Entry| {
            bytes += entry.size_bytes();
            bytes > bytes_max
        };
        let count = self.cached(start, count).position(is_over).map_or(count, |it| it.max(1));
        Some(self.cached(start, count).cloned().collect())
    }

    /// An entry, if it is in memory.
    pub(crate) fn entry(&self, index: LogIndex) -> Option<&Entry> {
        let offset = index.get().checked_sub(self.cache_first().get())?;
        self.cache.get(usize::try_from(offset).ok()?)
    }

    /// First entry of each run of equal terms after the base, ascending.
    pub(crate) fn runs(&self) -> &[LogPosition] {
        &self.runs
    }

    /// Bytes of the entries in memory.
    pub(crate) const fn cache_bytes(&self) -> usize {
        self.cache_bytes
    }

    /// Bytes of the entries `first..=last` that are in memory.
    pub(crate) fn bytes_between(&self, first: LogIndex, last: LogIndex) -> usize {
        let start = first.since(self.cache_first()) as usize;
        let count = last.next().since(first.max(self.cache_first())) as usize;
        self.cached(start, count).map(Entry::size_bytes).sum()
    }

    /// Up to `count` cached entries, skipping the first `start`.
    #[inline]
    fn cached(&self, start: usize, count: usize) -> impl Iterator<Item = &Entry> {
        let end = self.cache.len().min(start + count);
        self.cache.range(start.min(end)..end)
    }

    /// Last entry that is on disk only; those after it are cached.
    pub(crate) fn last_on_disk_only(&self) -> LogIndex {
        self.cache_first().prev()
    }

    /// Whether entries wait to be handed out for writing.
    pub(crate) fn has_unhanded(&self) -> bool {
        self.handed < self.last
    }

    /// Hands out the unwritten entries, to be persisted as part of `batch`.
    pub(crate) fn hand_out(&mut self, batch: BatchSeq, into: &mut Vec<Entry>) {
        if !self.has_unhanded() {
            return;
        }
        let first = self.handed.next();
        assert!(first >= self.cache_first(), "unwritten entries are never evicted");
        let start = first.since(self.cache_first()) as usize;
        into.extend(self.cached(start, self.cache.len()).cloned());
        self.handed = self.last;
        self.writing.push((batch, self.last));
    }

    /// Marks everything handed out up to and including `batch` as durable.
    pub(crate) fn persisted(&mut self, batch: BatchSeq) {
        while let Some((_, last)) = self.writing.pop_front_if(|&(written, _)| written <= batch) {
            self.durable = self.durable.max(last.min(self.handed));
        }
    }

    /// Moves the commit index forward; never back.
    pub(crate) fn commit_to(&mut self, index: LogIndex) {
        assert!(
            index >= self.commit,
            "commit index must not move back: {} -> {index}",
            self.commit
        );
        assert!(index <= self.last, "commit {index} past the last entry {}", self.last);
        self.commit = index;
    }

    /// Takes committed entries not yet delivered to the state machine. `None` if on disk only.
    pub(crate) fn deliver(&mut self, bytes_max: usize) -> Option<Vec<Entry>> {
        if self.delivered == self.commit {
            return Some(Vec::new());
        }
        let entries = self.entries(self.delivered.next(), self.commit, bytes_max, usize::MAX)?;
        self.delivered = entries.last().map_or(self.delivered, |entry| entry.index);
        Some(entries)
    }

    /// Advances the delivered index to `index`.
    pub(crate) fn delivered_to(&mut self, index: LogIndex) {
        assert!(index >= self.delivered, "delivery went back: {} -> {index}", self.delivered);
        assert!(index <= self.commit, "delivery of {index} past commit {}", self.commit);
        self.delivered = index;
    }

    /// Advances the applied index to `index`.
    pub(crate) fn applied_to(&mut self, index: LogIndex) {
        assert!(index <= self.delivered, "{index} applied, {} delivered", self.delivered);
        self.applied = self.applied.max(index);
    }

    /// Evicts applied, durable entries from the cache. Those after `common` are still needed by a
    /// follower and stay while there is room; of the others only a few stay.
    pub(crate) fn evict(&mut self, common: LogIndex) {
        let settled = self.applied.min(self.durable);
        while let Some(entry) = self.cache.front().filter(|entry| entry.index <= settled) {
            let is_lacked = entry.index > common;
            let bytes_max = if is_lacked { self.cache_bytes_max } else { self.recent_bytes_max };
            if self.cache_bytes <= bytes_max {
                break;
            }
            self.cache_bytes -= entry.size_bytes();
            self.cache.pop_front();
        }
    }

    /// Log compaction: discards everything up to `index`, which must be applied.
    pub(crate) fn compact(&mut self, index: LogIndex) {
        if index <= self.base.index {
            return;
        }
        assert!(index <= self.applied, "compaction to {index}, applied {}", self.applied);
        let term = self.term_of(index).expect("base < index <= applied <= last");
        self.forget(LogPosition { term, index });
    }

    fn forget(&mut self, base: LogPosition) {
        let kept_from = self.runs.partition_point(|run| run.index <= base.index);
        // The run that contains `base` may continue after it.
        let cut = kept_from.checked_sub(1).map_or(self.base.term, |run| self.runs[run].term);
        let next_run = self.runs.get(kept_from).map_or(self.last.next(), |run| run.index);
        let goes_on = next_run > base.index.next() && self.last > base.index;
        let rest = goes_on.then_some(LogPosition { term: cut, index: base.index.next() });
        self.runs = rest.into_iter().chain(self.runs[kept_from..].iter().copied()).collect();
        while self.cache.front().is_some_and(|entry| entry.index <= base.index) {
            let entry = self.cache.pop_front().expect("just seen");
            self.cache_bytes -= entry.size_bytes();
        }
        self.base = base;
        // Compacted entries need not be written any more.
        self.handed = self.handed.max(base.index);
        self.durable = self.durable.max(base.index);
    }

    /// Installs a snapshot that covers everything up to `base`. Later entries are kept if the log
    /// matches at `base`; otherwise the whole log is discarded. Returns whether they were kept.
    pub(crate) fn restore(&mut self, base: LogPosition) -> bool {
        let (index, delivered, commit) = (base.index, self.delivered, self.commit);
        let agrees = self.term_of(index) == Some(base.term);
        assert!(index > delivered, "snapshot at {index}, delivered {delivered}");
        assert!(agrees || index > commit, "snapshot at {index} differs, committed {commit}");
        if agrees {
            self.forget(base);
        } else {
            self.runs.clear();
            self.cache.clear();
            self.cache_bytes = 0;
            self.writing.clear();
            self.base = base;
            self.last = base.index;
            self.handed = base.index;
            self.durable = base.index;
        }
        self.commit = commit.max(index);
        self.delivered = base.index;
        self.applied = base.index;
        agrees
    }

    /// See [`crate::Raft::prefetch`].
    #[inline]
    pub(crate) fn prefetch(&self, visit: &mut impl FnMut(*const u8)) {
        if let (Some(oldest), Some(newest)) = (self.cache.front(), self.cache.back()) {
            let (oldest, newest) = (std::ptr::from_ref(oldest), std::ptr::from_ref(newest));
            [oldest, newest, newest.wrapping_add(1)].into_iter().for_each(|it| visit(it.cast()));
        }
    }

    /// Visits the entries that are next to be evicted, delivered and handed out.
    #[inline]
    pub(crate) fn next_touched(&self, mut visit: impl FnMut(&Entry)) {
        const EACH: u64 = 2;
        let after = |index: LogIndex| index.next().since(self.cache_first()) as usize;
        let delivers = self.commit.since(self.delivered).min(EACH) as usize;
        self.cached(0, delivers).for_each(&mut visit);
        self.cached(after(self.delivered), delivers).for_each(&mut visit);
        self.cached(after(self.handed), EACH as usize).for_each(visit);
    }

    /// Checks the log's invariants; O(n) over the cache and runs.
    pub(crate) fn check(&self) {
        assert!(self.base.index <= self.applied, "{} > {}", self.base.index, self.applied);
        assert!(self.applied <= self.delivered, "{} > {}", self.applied, self.delivered);
        assert!(self.delivered <= self.commit, "{} > {}", self.delivered, self.commit);
        assert!(self.commit <= self.last, "{} > {}", self.commit, self.last);
        assert!(self.durable <= self.handed, "{} > {}", self.durable, self.handed);
        assert!(self.handed <= self.last, "{} > {}", self.handed, self.last);
        assert!(self.handed >= self.last_on_disk_only(), "an unwritten entry left memory");
        let mut before = self.base;
        for run in self.runs.iter() {
            assert!(run.index > before.index, "run at {} after {}", run.index, before.index);
            assert!(run.term >= before.term, "run of {} after {}", run.term, before.term);
            before = *run;
        }
        assert!(before.index <= self.last.max(self.base.index), "a run starts past the end");
        assert!(
            self.last == self.base.index
                || self.runs.first().map(|run| run.index) == Some(self.base.index.next()),
            "the first run starts right after the base"
        );
        for (offset, entry) in self.cache.iter().rev().enumerate() {
            let index = LogIndex::new(self.last.get() - offset as u64);
            assert!(entry.index == index, "entry {} in the place of {index}", entry.index);
            assert!(self.term_of(index) == Some(entry.term), "term of {index} differs");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;
    use crate::{EntryKind, NodeId, Payload};

    fn at(term: u64, index: u64) -> LogPosition {
        LogPosition { term: Term::new(term), index: LogIndex::new(index) }
    }

    fn entry(term: u64, index: u64) -> Entry {
        let LogPosition { term, index } = at(term, index);
        let payload = Payload::new(vec![0; 52], 0);
        Entry { term, index, kind: EntryKind::Command, payload }
    }

    fn log_of(terms: &[u64], cache_bytes_max: usize) -> Log {
        let config = Config { cache_bytes_max, ..Config::new(NodeId::new(1), 0) };
        let mut log = Log::new(&mut Recovered::default(), &config);
        for (&term, index) in terms.iter().zip(1..) {
            log.append(entry(term, index));
        }
        log
    }

    fn hand_out(log: &mut Log, batch: u64) -> Vec<u64> {
        let mut entries = Vec::new();
        log.hand_out(BatchSeq::new(batch), &mut entries);
        entries.iter().map(|entry| entry.index.get()).collect()
    }

    /// What the state machine holds at the start is not delivered again.
    #[test]
    fn delivery_goes_on_after_what_is_applied() {
        for (applied, base, want) in [(0, 0, 1), (3, 0, 4), (2, 3, 4), (5, 0, 6)] {
            let mut recovered = Recovered {
                base: if base == 0 { LogPosition::default() } else { at(1, base) },
                runs: vec![at(1, base + 1)],
                last: LogIndex::new(5),
                applied: LogIndex::new(applied),
                tail: (base + 1..=5).map(|index| entry(1, index)).collect(),
                ..Recovered::default()
            };
            let mut log = Log::new(&mut recovered, &Config::new(NodeId::new(1), 0));
            assert_eq!(log.commit(), LogIndex::new(want - 1), "all of it is committed");
            log.commit_to(LogIndex::new(5));
            let first = log.deliver(1 << 20).and_then(|entries| Some(entries.first()?.index.get()));
            assert_eq!(first, (want < 6).then_some(want), "{applied} applied, base {base}");
        }
    }

    /// Backing off skips whole terms (Raft paper §5.3, end).
    #[test]
    fn back_off_finds_the_last_entry_of_at_most_a_term() {
        let mut log = log_of(&[1, 1, 4, 4, 5, 5, 6, 6, 6], 1 << 20);
        let cases = [
            ((6, 9), (6, 9)),
            ((6, 99), (6, 9)),
            ((5, 9), (5, 6)),
            ((4, 9), (4, 4)),
            ((3, 9), (1, 2)),
            ((4, 1), (1, 1)),
            ((0, 9), (0, 0)),
        ];
        for (asked, want) in cases {
            assert_eq!(log.last_at_most(at(asked.0, asked.1)), at(want.0, want.1), "{asked:?}");
        }
        log.commit_to(LogIndex::new(4));
        log.deliver(usize::MAX).expect("in memory");
        log.applied_to(LogIndex::new(4));
        log.compact(LogIndex::new(3));
        assert_eq!(log.last_at_most(at(4, 9)), at(4, 4));
        assert_eq!(log.last_at_most(at(1, 9)), at(4, 3), "the base, when older is forgotten");
    }

    /// Only what is applied and on disk may leave memory.
    #[test]
    fn eviction_spares_what_is_unwritten_or_unapplied() {
        let mut log = log_of(&[1, 1, 1, 1], 0);
        assert_eq!(hand_out(&mut log, 1), [1, 2, 3, 4]);
        log.commit_to(LogIndex::new(3));
        assert_eq!(log.deliver(250).expect("in memory").len(), 2, "as many as fit");
        log.applied_to(LogIndex::new(2));
        log.evict(log.last());
        assert_eq!(log.cache_first(), LogIndex::new(1), "nothing is on disk");
        log.persisted(BatchSeq::new(1));
        log.evict(log.last());
        assert_eq!(log.cache_first(), LogIndex::new(3), "3 is not applied");
        assert_eq!(log.entries(LogIndex::new(2), LogIndex::new(4), 999, 9), None);
        let rest = log.entries(LogIndex::new(3), LogIndex::new(4), 1, 9).expect("in memory");
        assert_eq!(rest.len(), 1, "at least one, however large");
        log.check();
    }

    /// What no follower lacks leaves memory long before what one of them does.
    #[test]
    fn eviction_spares_what_a_follower_lacks() {
        let mut log = log_of(&[1; 8], 600);
        log.recent_bytes_max = 200;
        hand_out(&mut log, 1);
        log.persisted(BatchSeq::new(1));
        log.commit_to(log.last());
        log.deliver(usize::MAX).expect("in memory");
        log.applied_to(log.last());
        for (common, first) in [(0, 3), (4, 5), (5, 6), (8, 7)] {
            log.evict(LogIndex::new(common));
            assert_eq!(log.cache_first(), LogIndex::new(first), "all have {common} entries");
        }
        log.check();
    }

    /// What a snapshot of the state machine covers is not written any more, and needs not be.
    #[test]
    fn compaction_may_overtake_the_disk() {
        let mut log = log_of(&[1, 1, 1], 1 << 20);
        log.commit_to(LogIndex::new(2));
        log.deliver(usize::MAX).expect("in memory");
        log.applied_to(LogIndex::new(2));
        log.compact(LogIndex::new(2));
        log.check();
        assert_eq!(log.durable(), LogIndex::new(2));
        assert_eq!(hand_out(&mut log, 1), [3]);
    }

    /// A batch counts only for what is still part of the log when it completes.
    #[test]
    fn truncation_takes_its_part_out_of_writes_under_way() {
        let mut log = log_of(&[1, 1, 1], 1 << 20);
        hand_out(&mut log, 1);
        log.truncate(LogIndex::new(2));
        log.append(entry(2, 2));
        assert_eq!(hand_out(&mut log, 2), [2]);
        log.persisted(BatchSeq::new(1));
        assert_eq!(log.durable(), LogIndex::new(1));
        log.persisted(BatchSeq::new(2));
        assert_eq!(log.durable(), LogIndex::new(2));
        log.check();
    }

    /// The runs tell every term, through appends, truncations, compactions and snapshots.
    #[test]
    fn terms_equal_those_of_a_plain_list() {
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let mut log = log_of(&[], 200);
            // Term by index; 0 at what is forgotten. `plain[0]` is before the log.
            let (mut plain, mut batch) = (vec![0_u64], 0);
            for _ in 0..200 {
                let last = plain.len() as u64 - 1;
                let commit = log.commit().get();
                match rng.below(8) {
                    0..3 => {
                        let term = plain[last as usize].max(1) + u64::from(rng.below(4) / 3);
                        log.append(entry(term, last + 1));
                        plain.push(term);
                    }
                    3 if last > commit => {
                        let from = commit + 1 + u64::from(rng.below((last - commit) as u32));
                        log.truncate(LogIndex::new(from));
                        plain.truncate(from as usize);
                    }
                    4 => {
                        let to = commit + u64::from(rng.below((last - commit) as u32 + 1));
                        log.commit_to(LogIndex::new(to));
                        if log.deliver(usize::MAX).is_some() {
                            log.applied_to(log.delivered());
                            log.evict(LogIndex::new(u64::from(rng.below(last as u32 + 1))));
                        }
                    }
                    5 => {
                        batch += 1;
                        hand_out(&mut log, batch);
                        log.persisted(BatchSeq::new(batch - u64::from(rng.below(2))));
                    }
                    6 => log.compact(LogIndex::new(
                        log.applied().get().saturating_sub(u64::from(rng.below(3))),
                    )),
                    7 if rng.below(5) == 0 => {
                        let index = commit + 1 + u64::from(rng.below(4));
                        let term = plain[last.min(index) as usize] + u64::from(rng.below(2));
                        let base = at(term.max(1), index);
                        let kept = log.restore(base);
                        assert_eq!(kept, plain.get(index as usize) == Some(&base.term.get()));
                        if !kept {
                            plain.resize(index as usize + 1, 0);
                            plain.truncate(index as usize + 1);
                            plain[index as usize] = base.term.get();
                        }
                    }
                    _ => {}
                }
                log.check();
                for index in log.base().index.get()..plain.len() as u64 {
                    let want = Some(Term::new(plain[index as usize]));
                    assert_eq!(log.term_of(LogIndex::new(index)), want, "seed {seed}: {index}");
                }
                assert_eq!(log.last().get() + 1, plain.len() as u64, "seed {seed}");
            }
        }
    }
}
