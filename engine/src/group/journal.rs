//! The recent key events of one replica, by log index (`docs/internals/key-events.md`).
//!
//! Every replica records the same events for an entry, so a cursor fits the next leader too. The
//! journal is only in memory, and no part of digests or checkpoints.

use std::collections::VecDeque;

use coracle_raft::{LogIndex, LogPosition, Term};

use crate::command::events::{JournalEnd, Page};
use crate::events::EventList;
use crate::planted::{Bug, planted};
use crate::store::prefetch_line;
use crate::{EventFilter, EventReader};

/// The capacity of a chunk, unless one record needs more.
const CHUNK_BYTES: usize = 2048;
/// A record begins with its log index, its place in that entry, and the length of its events.
const HEADER_BYTES: usize = 8 + 2 + 4;
/// A page ends with the entry that brings the chunks that it has gone through to this size.
const PAGE_BYTES: usize = 64 << 10;
/// More would not fit into a peer frame.
const PAGE_BYTES_MAX: usize = 14 << 20;
/// The terms that a journal reaches back at most.
pub(crate) const TERMS_MAX: usize = 32;

/// Records in the order in which they were applied. That is the order of the log within a bucket,
/// but a bucket that waits for a value applies its entries late.
#[derive(Debug, Default)]
struct Chunk {
    bytes: Vec<u8>,
    /// The lowest index in this chunk.
    first: LogIndex,
    /// The highest index in this chunk and all before it.
    last: LogIndex,
    /// The tick of its newest record.
    tick: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// The chunk that is being filled.
    open: Chunk,
    full: VecDeque<Chunk>,
    /// Events of the entries up to here may be missing.
    floor: LogIndex,
    /// The term of the newest entry.
    term: Term,
    /// The last entry of each earlier term above the floor.
    term_ends: VecDeque<LogPosition>,
    bytes: usize,
}

impl Journal {
    /// Records that the next entry is being applied.
    #[inline]
    pub(super) fn begin_entry(&mut self, LogPosition { term, index }: LogPosition) {
        if term != self.term {
            self.term_ends.push_back(LogPosition { term: self.term, index: index.prev() });
            self.term = term;
            if self.term_ends.len() > TERMS_MAX {
                self.raise_floor(self.term_ends[0].index);
            }
        }
    }

    /// Adds events of the entry at `index`. They will follow those with a lower `place`.
    #[inline(always)]
    pub(super) fn record(&mut self, index: LogIndex, place: u16, events: &[u8], tick: u64) {
        let size = HEADER_BYTES + events.len();
        if self.open.bytes.spare_capacity_mut().len() < size {
            self.begin_chunk(index, size.max(CHUNK_BYTES));
        }
        let (chunk, len) = (&mut self.open, u32::try_from(events.len()).unwrap_or(u32::MAX));
        let mut header = [0; HEADER_BYTES];
        header[..8].copy_from_slice(&index.get().to_le_bytes());
        header[8..10].copy_from_slice(&place.to_le_bytes());
        header[10..].copy_from_slice(&len.to_le_bytes());
        chunk.bytes.extend_from_slice(&header);
        chunk.bytes.extend_from_slice(events);
        (chunk.first, chunk.last, chunk.tick) =
            (chunk.first.min(index), chunk.last.max(index), tick);
    }

    /// Adds events that have places.
    #[inline(never)]
    pub(super) fn record_parts(&mut self, index: LogIndex, events: &EventList, tick: u64) {
        events.for_each_part(|place, part| self.record(index, place, part, tick));
    }

    /// Records that this replica has the effects of entries up to `index` without their events.
    pub(super) fn skip_to(&mut self, index: LogIndex) {
        if !planted(Bug::FloorIgnoresSnapshots) {
            self.raise_floor(index);
        }
    }

    /// Drops the oldest events while it has more than `bytes_max`, and those from before `tick`.
    pub(crate) fn trim(&mut self, bytes_max: usize, tick: u64) {
        while self.bytes > bytes_max || self.has_events_before(tick) {
            if self.full.is_empty() {
                self.begin_chunk(self.open.last, 0);
            }
            let oldest = self.full.pop_front().expect("a chunk has the bytes");
            self.bytes -= oldest.bytes.capacity();
            self.raise_floor(oldest.last);
        }
    }

    pub(crate) fn has_events_before(&self, tick: u64) -> bool {
        self.bytes > 0 && self.full.front().unwrap_or(&self.open).tick < tick
    }

    /// Its memory.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// All buckets have applied the entries up to `settled`.
    pub(super) fn end(&self, settled: LogIndex) -> JournalEnd {
        JournalEnd { cursor: settled.max(self.floor), last_event: self.open.last.max(self.floor) }
    }

    /// The first events after `cursor`, up to `settled`, in the order of the log. `None` if some
    /// are missing.
    pub(crate) fn page(
        &self,
        cursor: LogIndex,
        settled: LogIndex,
        filter: EventFilter,
    ) -> Option<Page> {
        if cursor.get() + u64::from(planted(Bug::FloorOffByOne)) < self.floor.get() {
            return None;
        }
        let ended = self.term_ends.iter().find(|end| end.index > cursor);
        let term = ended.map_or(self.term, |end| end.term);
        let mut last = ended.map_or(settled, |end| end.index.min(settled)).max(cursor);
        let is_recent = self.full.back().is_none_or(|it| it.last <= cursor);
        let start = match is_recent {
            true => self.full.len(),
            false => self.full.partition_point(|it| it.last <= cursor),
        };
        let chunks = self.full.range(start..).chain([&self.open]).filter(|it| it.last > cursor);
        let (mut records, mut seen_bytes) = (Vec::new(), 0);
        for chunk in chunks {
            if chunk.first > last {
                continue;
            }
            records.extend(chunk.records().filter(|it| cursor < it.0 && it.0 <= last));
            seen_bytes += chunk.bytes.len();
            if seen_bytes >= PAGE_BYTES {
                last = last.min(chunk.last);
            }
        }
        records.sort_by_key(|&(index, place, _)| (index, place));
        let (mut all, mut some) = (Vec::new(), EventList::recording());
        for (.., events) in records {
            match filter {
                EventFilter::All => all.extend_from_slice(events),
                EventFilter::Classes(_) => select(events, filter, &mut some),
            }
        }
        all.extend_from_slice(some.bytes());
        let page = Page { cursor: last, term, has_more: last < settled, events: all };
        (page.events.len() <= PAGE_BYTES_MAX).then_some(page)
    }

    /// Prefetches the place of the next record.
    #[inline]
    pub(super) fn prefetch(&self) {
        let end = self.open.bytes.as_ptr_range().end;
        [end, end.wrapping_add(64)].into_iter().for_each(prefetch_line);
    }

    fn begin_chunk(&mut self, first: LogIndex, capacity: usize) {
        let next = Chunk { bytes: Vec::with_capacity(capacity), first, ..self.open };
        self.bytes += next.bytes.capacity();
        let closed = std::mem::replace(&mut self.open, next);
        self.full.extend(Some(closed).filter(|it| !it.bytes.is_empty()));
    }

    fn raise_floor(&mut self, index: LogIndex) {
        self.floor = self.floor.max(index);
        self.term_ends.retain(|end| end.index > index);
    }
}

impl Chunk {
    fn records(&self) -> impl Iterator<Item = (LogIndex, u16, &[u8])> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || {
            let (index, tail) = rest.split_first_chunk()?;
            let (place, tail) = tail.split_first_chunk()?;
            let (len, tail) = tail.split_first_chunk()?;
            let events;
            (events, rest) = tail.split_at(u32::from_le_bytes(*len) as usize);
            Some((LogIndex::new(u64::from_le_bytes(*index)), u16::from_le_bytes(*place), events))
        })
    }
}

fn select(events: &[u8], filter: EventFilter, selected: &mut EventList) {
    let mut reader = EventReader::new(events);
    while let Some(event) = reader.next_event() {
        if filter.admits(event.name) {
            selected.push(event.name, event.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EventClasses, EventName};

    /// Each event has its index as its key. Every seventh is applied 500 entries late.
    fn journal(count: u64) -> Journal {
        let mut journal = Journal::default();
        for number in 1..=count + 500 {
            let term = Term::new(1 + number / 4000);
            journal.begin_entry(LogPosition { term, index: LogIndex::new(number) });
            let late = number.checked_sub(500).filter(|it| it % 7 == 1);
            for index in late.into_iter().chain((number % 7 != 1).then_some(number)) {
                let mut list = EventList::recording();
                list.push(
                    [EventName::Set, EventName::Del][index as usize % 2],
                    &index.to_le_bytes(),
                );
                journal.record(LogIndex::new(index), 0, list.bytes(), number);
            }
        }
        journal
    }

    fn read(journal: &Journal, mut cursor: u64, end: u64, filter: EventFilter) -> Option<Vec<u64>> {
        let mut indexes = Vec::new();
        while cursor < end {
            let page = journal.page(LogIndex::new(cursor), LogIndex::new(end), filter)?;
            assert!(page.events.len() < PAGE_BYTES && page.has_more == (page.cursor.get() < end));
            let mut reader = EventReader::new(page.events);
            while let Some(event) = reader.next_event() {
                let index = u64::from_le_bytes(event.key.try_into().unwrap());
                assert_eq!(page.term.get(), 1 + index / 4000);
                indexes.push(index);
            }
            cursor = page.cursor.get();
        }
        Some(indexes)
    }

    #[test]
    fn pages_have_each_event_once_and_in_order_although_some_are_applied_late() {
        let (journal, strings) = (journal(10_000), EventFilter::Classes(EventClasses::STRING));
        assert_eq!(read(&journal, 0, 10_000, EventFilter::All), Some((1..=10_000).collect()));
        assert_eq!(read(&journal, 99, 9000, strings), Some((100..=9000).step_by(2).collect()));
    }

    #[test]
    fn a_cursor_gets_all_later_events_or_a_gap() {
        let mut journal = journal(10_000);
        for (bytes_max, tick) in [(200_000, 0), (usize::MAX, 7000)] {
            journal.trim(bytes_max, tick);
            let (floor, all) = (journal.floor.get(), EventFilter::All);
            assert!(journal.bytes() <= bytes_max && floor + 100 > tick && floor < 7000);
            assert_eq!(read(&journal, floor, 10_000, all), Some((floor + 1..=10_000).collect()));
            assert_eq!(read(&journal, floor - 1, 10_000, all), None);
        }
        journal.trim(0, 0);
        assert_eq!((journal.bytes(), journal.floor.get()), (0, 10_500));
    }
}
