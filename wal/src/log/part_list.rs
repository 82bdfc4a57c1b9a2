//! A list of the parts of header copies, in the bytes that they have on disk. A batch repeats the
//! whole list and changes little of it, so each part is encoded only once.

use crate::format::{
    COPIES_PART_BYTES, KIND_ENTRY, KIND_LOG_START, KIND_STATE, KIND_VALUE, put_u32, put_u64,
    u32_at, u64_at,
};

/// One part, as `docs/internals/wal-format.md` describes it.
pub(super) type PartBytes = [u8; COPIES_PART_BYTES];

pub(super) const GROUP_AT: usize = 4;
pub(super) const SEQ_AT: usize = 8;
pub(super) const TERM_AT: usize = 16;
pub(super) const INDEX_AT: usize = 24;
pub(super) const COUNT_AT: usize = 32;

const FILTER_CELLS: usize = 128;

/// Parts in the order of their first records.
#[derive(Clone, Debug)]
pub(super) struct PartList {
    parts: Vec<PartBytes>,
    /// The number of parts for each `group % 128`. With many groups most parts are the only one of
    /// their group, and need no search.
    filter: [u16; FILTER_CELLS],
    /// For each of those, a length of the list behind which no part of them can be continued.
    ends: [u16; FILTER_CELLS],
}

impl PartList {
    pub(super) const fn new() -> Self {
        Self { parts: Vec::new(), filter: [0; FILTER_CELLS], ends: [0; FILTER_CELLS] }
    }

    pub(super) const fn parts(&self) -> &[PartBytes] {
        self.parts.as_slice()
    }

    pub(super) const fn len(&self) -> usize {
        self.parts.len()
    }

    pub(super) fn clear(&mut self) {
        self.parts.clear();
        self.filter = [0; FILTER_CELLS];
    }

    /// Adds a part, or extends the last part of its group if it continues that one and no segment
    /// starts between them.
    #[inline(always)]
    pub(super) fn put(&mut self, part: &PartBytes) {
        let (group, cell) = (u32_at(part, GROUP_AT), cell_of(part));
        let end = self.len().min(self.ends[cell].into());
        let is_end = |it: &&mut PartBytes| u32_at(it, GROUP_AT) == group || it[0] == KIND_LOG_START;
        if self.filter[cell] > 0
            && let Some(last) = self.parts[..end].iter_mut().rfind(is_end)
            && continues(last, part)
        {
            let count = u32_at(last, COUNT_AT) + u32_at(part, COUNT_AT);
            return put_u32(last, COUNT_AT, count);
        }
        if part[0] == KIND_LOG_START {
            self.ends = [0; FILTER_CELLS];
        }
        self.parts.push(*part);
        self.filter[cell] += 1;
        self.ends[cell] = u16::try_from(self.len()).unwrap_or(u16::MAX);
    }

    /// Removes the records of a part that was put. They must be the first ones of their group.
    pub(super) fn remove(&mut self, part: &PartBytes) {
        let name = |it: &PartBytes| (u64_at(it, SEQ_AT), u32_at(it, GROUP_AT));
        let at = self.parts.iter().position(|it| name(it) == name(part)).expect("it was put");
        let (first, count) = (&mut self.parts[at], u32_at(part, COUNT_AT));
        match u32_at(first, COUNT_AT).saturating_sub(count) {
            0 => {
                self.parts.remove(at);
                self.filter[cell_of(part)] -= 1;
            }
            left => {
                let (seq, index) = position_after(first, count);
                put_u64(first, SEQ_AT, seq);
                put_u64(first, INDEX_AT, index);
                put_u32(first, COUNT_AT, left);
            }
        }
    }
}

#[inline]
fn cell_of(part: &PartBytes) -> usize {
    u32_at(part, GROUP_AT) as usize % FILTER_CELLS
}

/// Whether the records of `next` follow those of `part`, and differ in nothing else.
#[inline]
fn continues(part: &PartBytes, next: &PartBytes) -> bool {
    matches!(part[0], KIND_ENTRY | KIND_STATE | KIND_VALUE)
        // Kind, detail and group.
        && u64_at(part, 0) == u64_at(next, 0)
        && u64_at(part, TERM_AT) == u64_at(next, TERM_AT)
        && position_after(part, u32_at(part, COUNT_AT))
            == (u64_at(next, SEQ_AT), u64_at(next, INDEX_AT))
}

/// Sequence number and index of the record `count` places after the first one.
#[inline]
fn position_after(part: &PartBytes, count: u32) -> (u64, u64) {
    let entries = if part[0] == KIND_ENTRY { count } else { 0 };
    (u64_at(part, SEQ_AT) + u64::from(count), u64_at(part, INDEX_AT) + u64::from(entries))
}
