//! Copies of record headers: each batch repeats those of the batch before it, and of earlier ones
//! as long as they are small.
//!
//! When a few blocks are damaged, recovery therefore knows which records of which groups were lost.
//! It restores terms, votes and bases from the copies. Of entries it knows that they existed, so
//! that only their contents must be fetched from other replicas. This follows Alagappan et al.,
//! "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018, §3.3: what identifies an entry
//! is stored apart from it.

use std::collections::VecDeque;

use coracle_raft::GroupId;

use super::part_list::{COUNT_AT, GROUP_AT, INDEX_AT, PartBytes, PartList, SEQ_AT, TERM_AT};
use crate::format::{
    COPIES_PART_BYTES, Lsn, RecordHeader, RecordKind, SegmentId, put_u32, put_u64, u32_at, u64_at,
};

/// Maximum length of log whose headers a batch repeats, unless the batch before it alone is longer.
pub(crate) const WINDOW_BYTES: u64 = 1 << 20;
/// Maximum number of parts in a batch, unless the batch before it alone has more. This is about
/// what small batches leave free in their last block, and enough for the start of a segment with
/// eight groups.
const WINDOW_PARTS: usize = 32;

/// The headers of consecutive records of one group that differ in sequence number and index only;
/// or a mark for the start of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    group: GroupId,
    /// Sequence number of the first record.
    seq: u64,
    /// Kind of the first record.
    kind: RecordKind,
    /// Number of records.
    count: u32,
}

impl Part {
    fn of(header: &RecordHeader) -> Self {
        Self { group: header.group, seq: header.seq, kind: header.kind, count: 1 }
    }

    /// The mark between the records of two segments.
    const fn start_of(segment: SegmentId) -> Self {
        let kind = RecordKind::LogStart { segment: segment.number() };
        Self { group: GroupId::new(0), seq: 0, kind, count: 0 }
    }

    /// Kind of the record `n` places after the first one.
    fn kind_at(&self, n: u32) -> RecordKind {
        let mut kind = self.kind;
        if let RecordKind::Entry { position, .. } = &mut kind {
            position.index = position.index.plus(u64::from(n));
        }
        kind
    }

    #[inline]
    fn encode(&self) -> PartBytes {
        let (kind, detail, term, index) = self.kind.to_raw();
        let mut bytes = [0; COPIES_PART_BYTES];
        (bytes[0], bytes[1]) = (kind, detail);
        put_u32(&mut bytes, GROUP_AT, self.group.get());
        put_u64(&mut bytes, SEQ_AT, self.seq);
        put_u64(&mut bytes, TERM_AT, term);
        put_u64(&mut bytes, INDEX_AT, index);
        put_u32(&mut bytes, COUNT_AT, self.count);
        bytes
    }

    /// The headers, without payload.
    pub(crate) fn headers(self) -> impl Iterator<Item = RecordHeader> {
        (0..self.count).map(move |n| RecordHeader {
            group: self.group,
            seq: self.seq + u64::from(n),
            kind: self.kind_at(n),
            payload_len: 0,
            payload_crc: 0,
            offset: 0,
        })
    }
}

/// The record headers of the newest batches, to be repeated in the next one.
#[derive(Clone, Debug)]
pub(crate) struct HeaderCopies {
    parts_max: usize,
    /// The batches that the next one repeats, oldest first, each with the number of its parts.
    batches: VecDeque<(Lsn, usize)>,
    /// Their parts, batch by batch.
    parts: VecDeque<PartBytes>,
    /// The same headers in a list where a part can span several batches.
    merged: PartList,
    /// Whether the headers of the last batch are known. If not, it is the only batch in the list,
    /// and has no parts.
    is_last_whole: bool,
    /// The headers of the batch that is being filled, and whether they are complete.
    open: PartList,
    is_whole: bool,
}

impl HeaderCopies {
    /// Starts without batches. A batch will repeat at most `parts_max` parts.
    pub(crate) const fn new(parts_max: usize) -> Self {
        Self {
            parts_max,
            batches: VecDeque::new(),
            parts: VecDeque::new(),
            merged: PartList::new(),
            is_last_whole: true,
            open: PartList::new(),
            is_whole: true,
        }
    }

    /// Marks the batch that is being filled as the first one of this segment.
    pub(crate) fn start_segment(&mut self, segment: SegmentId) {
        assert!(self.open.len() == 0, "a segment starts with a batch of its own");
        self.open.put(&Part::start_of(segment).encode());
    }

    /// Adds the header of the next record of the batch that is being filled.
    #[inline(always)]
    pub(crate) fn push(&mut self, header: &RecordHeader) {
        if header.kind.is_internal() || !self.is_whole {
            return;
        }
        self.open.put(&Part::of(header).encode());
        if self.open.len() > self.parts_max {
            self.give_up();
        }
    }

    /// Drops the headers of the batch that is being filled: they are unknown or too many.
    pub(crate) fn give_up(&mut self) {
        self.open.clear();
        self.is_whole = false;
    }

    /// Ends the batch that is being filled. It lies at `lsn..end`.
    pub(crate) fn close(&mut self, lsn: Lsn, end: Lsn) {
        let is_whole = std::mem::replace(&mut self.is_whole, true);
        let parts_max = WINDOW_PARTS.min(self.parts_max);
        // A batch with too many parts shares the list neither with earlier nor with later ones.
        if !is_whole || !self.is_last_whole || self.open.len().max(self.merged.len()) > parts_max {
            self.batches.clear();
            self.parts.clear();
            self.merged.clear();
        }
        self.is_last_whole = is_whole;
        self.batches.push_back((lsn, self.open.len()));
        self.parts.extend(self.open.parts());
        if self.merged.len() == 0 {
            std::mem::swap(&mut self.merged, &mut self.open);
        } else {
            self.open.parts().iter().for_each(|part| self.merged.put(part));
            self.open.clear();
        }
        let is_far = |start: Lsn| end.get().saturating_sub(start.get()) > WINDOW_BYTES;
        while self.batches.len() > 1 && (self.merged.len() > parts_max || is_far(self.batches[0].0))
        {
            self.drop_oldest();
        }
    }

    /// Removes the headers of the oldest batch. For each group, they are the first ones in
    /// `merged`.
    fn drop_oldest(&mut self) {
        let Some((_, count)) = self.batches.pop_front() else { return };
        for _ in 0..count {
            self.merged.remove(&self.parts.pop_front().expect("`close` added them"));
        }
    }

    /// Kind and payload of the record that ends the batch that is being filled.
    #[inline]
    pub(crate) fn record(&self) -> (RecordKind, &[u8]) {
        let from = self.batches.front().map_or(Lsn::ZERO, |&(lsn, _)| lsn);
        let kind = RecordKind::HeaderCopies { from, whole: self.is_last_whole };
        (kind, self.merged.parts().as_flattened())
    }
}

/// The parts of this segment and of later ones.
pub(crate) fn from_segment(parts: &[Part], segment: SegmentId) -> &[Part] {
    let start = parts.iter().position(|part| *part == Part::start_of(segment));
    start.map_or(parts, |start| &parts[start + 1..])
}

/// Decodes the payload of a [`RecordKind::HeaderCopies`] record; `None` if it is invalid or has
/// more than `records_max` headers.
pub(crate) fn decode(payload: &[u8], records_max: usize) -> Option<Vec<Part>> {
    let (chunks, rest) = payload.as_chunks::<COPIES_PART_BYTES>();
    let mut left = records_max;
    let mut parts = Vec::with_capacity(chunks.len());
    for bytes in chunks {
        let raw = (bytes[0], bytes[1], u64_at(bytes, TERM_AT), u64_at(bytes, INDEX_AT));
        let kind = RecordKind::from_raw(raw)?;
        if matches!(kind, RecordKind::HeaderCopies { .. }) {
            return None;
        }
        let (group, seq) = (GroupId::new(u32_at(bytes, GROUP_AT)), u64_at(bytes, SEQ_AT));
        let count = u32_at(bytes, COUNT_AT);
        left = left.checked_sub(count as usize)?;
        seq.checked_add(u64::from(count))?;
        if let RecordKind::Entry { position, .. } = kind {
            position.index.get().checked_add(u64::from(count))?;
        }
        parts.push(Part { group, seq, kind, count });
    }
    rest.is_empty().then_some(parts)
}

#[cfg(test)]
mod tests {
    use coracle_raft::{EntryKind, HardState, Incarnation, LogIndex, LogPosition, NodeId, Term};
    use proptest::prelude::*;

    use super::*;

    fn header(group: u32, seq: u64, kind: RecordKind) -> RecordHeader {
        let group = GroupId::new(group);
        RecordHeader { group, seq, kind, payload_len: 0, payload_crc: 0, offset: 0 }
    }

    fn entry(term: u64, index: u64) -> RecordKind {
        let position = LogPosition { term: Term::new(term), index: LogIndex::new(index) };
        RecordKind::Entry { kind: EntryKind::Command, position }
    }

    fn decoded(copies: &mut HeaderCopies) -> (RecordKind, Vec<RecordHeader>) {
        let (kind, bytes) = copies.record();
        let parts = decode(bytes, 1000).unwrap();
        (kind, parts.into_iter().flat_map(Part::headers).collect())
    }

    fn whole(from: u64) -> RecordKind {
        RecordKind::HeaderCopies { from: Lsn::new(from), whole: true }
    }

    /// Runs become one part each. Decoding returns all headers, those of each group in order.
    #[test]
    fn consecutive_records_become_one_part() {
        let vote = HardState { term: Term::new(4), vote: Some(NodeId::new(2)) };
        let base = LogPosition { term: Term::new(3), index: LogIndex::new(9) };
        let records = [
            header(1, 7, RecordKind::HardState(vote, Incarnation::new(4))),
            header(1, 8, entry(4, 10)),
            header(1, 9, entry(4, 11)),
            header(2, 1, entry(4, 12)),
            header(1, 10, entry(4, 12)),
            header(1, 11, entry(5, 13)),
            header(1, 12, entry(5, 13)),
            header(1, 13, RecordKind::Value),
            header(1, 14, RecordKind::Value),
            header(1, 15, RecordKind::State),
            header(3, 4, RecordKind::Purge { base, restart: true }),
            header(3, 5, RecordKind::Reset(HardState::FORGOTTEN, Incarnation::new(4))),
        ];
        let mut copies = HeaderCopies::new(100);
        assert_eq!(decoded(&mut copies), (whole(0), vec![]));
        records.iter().for_each(|record| copies.push(record));
        assert_eq!(copies.open.len(), 9);
        copies.close(Lsn::new(4096), Lsn::new(8192));
        let (kind, mut found) = decoded(&mut copies);
        assert_eq!(kind, whole(4096));
        found.sort_by_key(|header| (header.group, header.seq));
        let mut wanted = records;
        wanted.sort_by_key(|header| (header.group, header.seq));
        assert_eq!(found, wanted);
    }

    /// Headers of small batches are repeated over 1 MiB, as long as there are few parts.
    #[test]
    fn copies_reach_back_over_small_batches() {
        let mut copies = HeaderCopies::new(100);
        let mut seq = 0;
        let mut next = |copies: &mut HeaderCopies, at: u64, blocks: u64, groups: u32| {
            seq += 1;
            (0..groups).for_each(|group| copies.push(&header(group, seq, entry(1, seq))));
            copies.close(Lsn::new(at * 4096), Lsn::new((at + blocks) * 4096));
            let (kind, found) = decoded(copies);
            (kind, found.len())
        };
        for at in 1..=256 {
            assert_eq!(next(&mut copies, at, 1, 2), (whole(4096), 2 * at as usize));
        }
        assert_eq!(next(&mut copies, 257, 1, 2), (whole(8192), 512), "1 MiB is full");
        assert_eq!(next(&mut copies, 258, 1, 40), (whole(258 * 4096), 40), "too many parts");
        assert_eq!(next(&mut copies, 259, 1, 1), (whole(259 * 4096), 1), "with those before it");
        assert_eq!(next(&mut copies, 260, 300, 3), (whole(260 * 4096), 3), "it is large");
        assert_eq!(next(&mut copies, 560, 1, 3), (whole(560 * 4096), 3));
        assert_eq!(next(&mut copies, 561, 1, 3), (whole(560 * 4096), 6));
    }

    /// Parts never span the start of a segment, so that its records can be separated from older
    /// ones.
    #[test]
    fn records_before_a_segment_are_kept_apart() {
        let mut copies = HeaderCopies::new(100);
        for segment in 1..=3 {
            copies.start_segment(SegmentId::new(segment));
            copies.push(&header(0, segment, entry(1, segment)));
            copies.close(Lsn::new(segment * 4096), Lsn::new((segment + 1) * 4096));
        }
        let (kind, bytes) = copies.record();
        assert_eq!(kind, whole(4096));
        let parts = decode(bytes, 1000).unwrap();
        let from = |segment| {
            let parts = from_segment(&parts, SegmentId::new(segment)).iter();
            parts.flat_map(|part| part.headers()).map(|header| header.seq).collect::<Vec<_>>()
        };
        assert_eq!([1, 2, 3, 4].map(from), [vec![1, 2, 3], vec![2, 3], vec![3], vec![1, 2, 3]]);
    }

    /// The copies are exactly the headers in the batches from the named one on.
    #[test]
    fn copies_match_what_was_written() {
        let mut copies = HeaderCopies::new(100);
        let mut batches = Vec::new();
        let mut seqs = [0; 3];
        for at in 1..=3000_u64 {
            let lsn = Lsn::new(at * 8192);
            let mut records = Vec::new();
            for n in 0..at * at % 5 {
                let group = (at * 7 + n * n) as usize % 3;
                seqs[group] += 1;
                let kind = match (at / 40 + n) % 9 {
                    0 => RecordKind::Value,
                    1 if n == 3 => RecordKind::Reset(HardState::FORGOTTEN, Incarnation::new(4)),
                    _ => entry(1, seqs[group]),
                };
                records.push(header(group as u32, seqs[group], kind));
            }
            records.iter().for_each(|record| copies.push(record));
            copies.close(lsn, lsn.plus(8192));
            batches.push((lsn, records));
            let (RecordKind::HeaderCopies { from, whole: true }, mut found) = decoded(&mut copies)
            else {
                panic!("all headers are known");
            };
            let from = batches.partition_point(|&(lsn, _)| lsn < from);
            let mut wanted: Vec<_> =
                batches[from..].iter().flat_map(|(_, records)| records).copied().collect();
            found.sort_by_key(|header| (header.group, header.seq));
            wanted.sort_by_key(|header| (header.group, header.seq));
            assert_eq!(found, wanted, "{at}");
            assert!(batches.len() - from < 129 && (from == 0 || batches.len() - from > 3), "{at}");
        }
    }

    /// Groups 1 and 129 share a cell of the filter.
    #[test]
    fn groups_that_the_filter_confuses_keep_their_own_parts() {
        let mut copies = HeaderCopies::new(100);
        for seq in 1..=600 {
            let groups = if seq <= 300 { &[1, 129][..] } else { &[129] };
            groups.iter().for_each(|&group| copies.push(&header(group, seq, entry(1, seq))));
            copies.close(Lsn::new(seq * 4096), Lsn::new((seq + 1) * 4096));
            assert_eq!(copies.merged.len(), if seq < 300 + 256 { 2 } else { 1 }, "{seq}");
        }
        let wanted: Vec<_> = (345..=600).map(|seq| header(129, seq, entry(1, seq))).collect();
        assert_eq!(decoded(&mut copies), (whole(345 * 4096), wanted));
    }

    #[test]
    fn too_many_parts_are_not_repeated() {
        let mut copies = HeaderCopies::new(2);
        (0..5).for_each(|n| copies.push(&header(1, n, entry(1, n))));
        (1..4).for_each(|group| {
            copies.push(&header(
                group,
                9,
                RecordKind::Reset(HardState::FORGOTTEN, Incarnation::new(4)),
            ));
        });
        copies.close(Lsn::new(4096), Lsn::new(8192));
        let nothing = RecordKind::HeaderCopies { from: Lsn::new(4096), whole: false };
        assert_eq!(decoded(&mut copies), (nothing, vec![]));
        copies.push(&header(1, 10, entry(1, 5)));
        copies.close(Lsn::new(8192), Lsn::new(12288));
        assert_eq!(decoded(&mut copies).0, whole(8192), "not the batch before it");
    }

    proptest! {
        #[test]
        fn any_bytes_can_be_decoded(bytes: Vec<u8>, fixed: bool) {
            let mut bytes = bytes;
            if fixed {
                bytes.iter_mut().step_by(COPIES_PART_BYTES).for_each(|kind| *kind %= 9);
                bytes.truncate(bytes.len() / COPIES_PART_BYTES * COPIES_PART_BYTES);
            }
            if let Some(parts) = decode(&bytes, 100) {
                prop_assert!(parts.into_iter().flat_map(Part::headers).count() <= 100);
            }
        }
    }
}
