//! A compact cache of the record headers of undamaged batches, so that the later steps of recovery
//! need not read them from disk again.
//!
//! Nearly all records are consecutive entries. Of such a run, the cache holds the header of the
//! first one, and of the others only what does not follow from the one before.

use coracle_raft::LogPosition;

use crate::format::{RecordHeader, RecordKind};

/// Number of followers that take as much memory as a full header.
const FOLLOWERS_PER_HEADER: usize = size_of::<Run>() / size_of::<Follower>();

/// The record headers of the undamaged batches of one segment.
#[derive(Clone, Debug, Default)]
pub(super) struct HeaderCache {
    runs: Vec<Run>,
    followers: Vec<Follower>,
    /// Offset of each batch in the segment, and the index of its first run.
    batches: Vec<(u64, usize)>,
}

#[derive(Clone, Copy, Debug)]
struct Run {
    first: RecordHeader,
    /// Index of its first follower; its followers end where those of the next run start.
    followers: usize,
}

/// What the cache holds of an entry that follows another one.
#[derive(Clone, Copy, Debug)]
struct Follower {
    payload_len: u32,
    payload_crc: u32,
}

/// Consecutive records of one batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct CachedRun<'a> {
    pub(super) first: RecordHeader,
    followers: &'a [Follower],
}

impl HeaderCache {
    /// Memory use, in units of full headers.
    pub(super) const fn len(&self) -> usize {
        self.runs.len() + self.followers.len().div_ceil(FOLLOWERS_PER_HEADER)
    }

    /// Adds the headers of the batch at `offset`. Batches must be added in order.
    pub(super) fn add(&mut self, offset: u64, headers: &[RecordHeader]) {
        self.batches.push((offset, self.runs.len()));
        let mut before = None;
        for header in headers {
            let RecordHeader { payload_len, payload_crc, .. } = *header;
            let follower = Follower { payload_len, payload_crc };
            if before.and_then(|before| follower.after(before)) == Some(*header) {
                self.followers.push(follower);
            } else {
                self.runs.push(Run { first: *header, followers: self.followers.len() });
            }
            before = Some(header);
        }
    }

    /// The headers of the batch at `offset`, run by run.
    pub(super) fn batch(&self, offset: u64) -> Option<impl Iterator<Item = CachedRun<'_>>> {
        let at = self.batches.binary_search_by_key(&offset, |(start, _)| *start).ok()?;
        let end = self.batches.get(at + 1).map_or(self.runs.len(), |(_, first)| *first);
        let runs = self.batches[at].1..end;
        Some(runs.map(|at| {
            let Run { first, followers } = self.runs[at];
            let end = self.runs.get(at + 1).map_or(self.followers.len(), |next| next.followers);
            CachedRun { first, followers: &self.followers[followers..end] }
        }))
    }
}

impl Follower {
    /// The full header, if the record before it is an entry.
    fn after(self, before: &RecordHeader) -> Option<RecordHeader> {
        let RecordKind::Entry { kind, position: LogPosition { term, index } } = before.kind else {
            return None;
        };
        let Self { payload_len, payload_crc } = self;
        Some(RecordHeader {
            group: before.group,
            seq: before.seq + 1,
            kind: RecordKind::Entry { kind, position: LogPosition { term, index: index.next() } },
            payload_len,
            payload_crc,
            offset: before.offset + before.record_bytes() as u32,
        })
    }
}

impl<'a> CachedRun<'a> {
    /// Number of records after the first one.
    pub(super) const fn follower_count(self) -> u64 {
        self.followers.len() as u64
    }

    /// All headers of the run.
    pub(super) fn headers(self) -> impl Iterator<Item = RecordHeader> + use<'a> {
        let followers = self.followers.iter().scan(self.first, |before, follower| {
            *before = follower.after(before).expect("only entries have followers");
            Some(*before)
        });
        std::iter::once(self.first).chain(followers)
    }

    /// Offset of the last record in its batch.
    pub(super) fn last_offset(self) -> u32 {
        self.headers().last().map_or(self.first.offset, |last| last.offset)
    }
}

#[cfg(test)]
mod tests {
    use coracle_raft::{EntryKind, GroupId, HardState, Incarnation, LogIndex, Term};

    use super::*;

    fn header(group: u32, seq: u64, index: u64, offset: u32) -> RecordHeader {
        let position = LogPosition { term: Term::new(3), index: LogIndex::new(index) };
        RecordHeader {
            group: GroupId::new(group),
            seq,
            kind: RecordKind::Entry { kind: EntryKind::Command, position },
            payload_len: 9 + group,
            payload_crc: offset,
            offset,
        }
    }

    /// The cache returns exactly the headers that were added, and consecutive entries take little
    /// memory.
    #[test]
    fn the_cache_returns_every_header() {
        let mut cache = HeaderCache::default();
        let run = |group, from: u32, count: u32| {
            let entry = move |n: u32| header(group, n.into(), (n + 7).into(), from + n * 64);
            (0..count).map(entry)
        };
        let hard_state = RecordHeader {
            kind: RecordKind::HardState(HardState::default(), Incarnation::new(4)),
            ..header(2, 100, 0, 64 * 100)
        };
        let second_vote = RecordHeader { seq: 101, offset: 64 * 101, ..hard_state };
        let first: Vec<_> =
            run(1, 0, 100).chain([hard_state, second_vote]).chain(run(2, 64 * 102, 100)).collect();
        let second: Vec<_> =
            [header(2, 5, 5, 64), header(2, 6, 7, 128), header(2, 8, 8, 192)].into();
        cache.add(4096, &first);
        cache.add(16_384, &second);
        for (offset, want) in [(4096, &first), (16_384, &second)] {
            let runs: Vec<_> = cache.batch(offset).expect("it was added").collect();
            let headers: Vec<_> = runs.iter().copied().flat_map(CachedRun::headers).collect();
            assert_eq!(headers, *want);
            let counted = runs.iter().map(|run| 1 + run.follower_count()).sum::<u64>();
            assert_eq!(counted, want.len() as u64);
            assert_eq!(
                runs.last().copied().map(CachedRun::last_offset),
                want.last().map(|it| it.offset)
            );
        }
        assert!(cache.batch(8192).is_none());
        assert!(cache.len() < 50, "{} for {} records", cache.len(), first.len() + second.len());
    }
}
