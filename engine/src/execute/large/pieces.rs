//! Cuts the locks, conditions and changes of a large transaction into pieces.

use std::collections::VecDeque;
use std::mem;

use coracle_raft::GroupId;

use crate::command::Command;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::flags::{set, splice};
use crate::command::step::StepLimits;
use crate::command::transaction_id::TransactionId;
use crate::command::two_phase::{self, RENAMES};
use crate::execute::change::{Change, Rows};
use crate::sorted::SortedMap;
use crate::store::collection::{put_number, put_row, take_number, take_row};
use crate::{ClusterMap, SlotId, WallMillis};

/// Makes the [`Op::Stage`] entries of one transaction. Parts must come shard by shard.
pub(super) struct Cutter<'a> {
    txn_id: TransactionId,
    flags: u8,
    map: &'a ClusterMap,
    /// The pieces that each shard has got so far.
    counts: &'a mut SortedMap<GroupId, u32>,
    pieces: &'a mut VecDeque<Command>,
    limits: StepLimits,
    /// The open piece: its parts, and its keys or edits and its bytes, with those of an open part.
    parts: Vec<Command>,
    items: usize,
    bytes: usize,
}

impl<'a> Cutter<'a> {
    pub(super) fn new(
        (txn_id, flags): (TransactionId, u8),
        map: &'a ClusterMap,
        counts: &'a mut SortedMap<GroupId, u32>,
        pieces: &'a mut VecDeque<Command>,
    ) -> Self {
        let (limits, parts) = (StepLimits::current(), Vec::new());
        Self { txn_id, flags, map, counts, pieces, limits, parts, items: 0, bytes: 0 }
    }

    pub(super) fn push(&mut self, change: Change) {
        match change {
            Change::Command(part) => {
                // The renames of a bucket take effect together. The pass has bounded their bytes.
                let is_rename = |it: &Command| it.view().renames();
                let joins = is_rename(&part) && self.parts.last().is_some_and(is_rename);
                self.make_room(part.slot(), if joins { None } else { Some(part.payload().len()) });
                (self.items, self.bytes) = (self.items + 1, self.bytes + part.payload().len());
                self.parts.push(part);
            }
            Change::Splice(header, key, rows) => {
                let first_bytes = match &rows {
                    Rows::Whole(all) => all.row(0).len(),
                    Rows::Edits(edits, _) => first_row_bytes(edits),
                };
                self.make_room(header.slot, Some(first_bytes));
                let replaces = matches!(rows, Rows::Whole(_));
                let mut splice = Splice { header, key: &key, replaces, edits: Vec::new() };
                match &rows {
                    Rows::Whole(all) => self.edit(&mut splice, (0, 0), all.range(0..all.len())),
                    Rows::Edits(edits, _) => self.edits(&mut splice, edits),
                }
                self.parts.push(splice.take_part(true));
                self.bytes += CommandView::AROUND_PAIR + key.len();
            }
        }
    }

    /// Ends the open piece.
    pub(super) fn close(&mut self) {
        let parts = mem::take(&mut self.parts);
        (self.items, self.bytes) = (0, 0);
        let Some(slot) = parts.first().map(Command::slot) else { return };
        let count = self.counts.get_or_default(self.map.group_of_slot(slot));
        *count += 1;
        let flags = self.flags | (u8::from(parts.iter().any(|it| it.view().renames())) * RENAMES);
        let parts = parts.iter().map(|part| part.payload().bytes());
        self.pieces.push_back(two_phase::stage(self.txn_id, (*count, flags), slot, parts));
    }

    /// Begins a piece for a part of another shard, or for one of so many bytes that does not fit.
    fn make_room(&mut self, slot: SlotId, bytes: Option<usize>) {
        let group_of = |slot| self.map.group_of_slot(slot);
        let is_other = self.parts.first().is_some_and(|it| group_of(it.slot()) != group_of(slot));
        if is_other || bytes.is_some_and(|bytes| self.is_full(bytes)) {
            self.close();
        }
    }

    const fn is_full(&self, more_bytes: usize) -> bool {
        self.items >= self.limits.piece_items || self.bytes + more_bytes > self.limits.piece_bytes
    }

    fn edits(&mut self, splice: &mut Splice<'_>, mut edits: &[u8]) {
        let (mut rows, mut may_be_empty) = (Vec::new(), false);
        while !edits.is_empty() {
            let mut number = || take_number(&mut edits).expect("an editor has written them");
            let (rank, removed, count) = (number(), number(), number());
            rows.clear();
            rows.extend((0..count).map_while(|_| take_row(&mut edits)));
            // A piece that left no row would remove the key, and its expiry.
            let must_follow = may_be_empty && removed == 0;
            may_be_empty = rank == 0 && count == 0;
            let next_bytes = match may_be_empty {
                true => first_row_bytes(edits),
                false => rows.first().map_or(0, |row| row.len()),
            };
            if !must_follow && self.is_full(next_bytes) {
                self.cut(splice);
            }
            self.edit(splice, (rank, removed), rows.iter().copied());
        }
    }

    /// Adds one edit, and cuts it between its rows as often as it takes.
    fn edit<'r>(
        &mut self,
        splice: &mut Splice<'_>,
        (mut rank, mut removed): (usize, usize),
        rows: impl Iterator<Item = &'r [u8]>,
    ) {
        let (mut rows, mut encoded) = (rows.peekable(), Vec::new());
        loop {
            let mut count = 0;
            while let Some(row) = rows.next_if(|row| count == 0 || !self.is_full(row.len())) {
                put_row(row, &mut encoded);
                (count, self.bytes) = (count + 1, self.bytes + row.len() + 1);
            }
            let before = splice.edits.len();
            [rank, removed, count].into_iter().for_each(|it| put_number(it, &mut splice.edits));
            (self.items, self.bytes) = (self.items + 1, self.bytes + splice.edits.len() - before);
            splice.edits.append(&mut encoded);
            if rows.peek().is_none() {
                return;
            }
            self.cut(splice);
            (rank, removed) = (rank + count, 0);
        }
    }

    /// Ends the open piece in the middle of a splice.
    fn cut(&mut self, splice: &mut Splice<'_>) {
        if !splice.edits.is_empty() {
            self.parts.push(splice.take_part(false));
        }
        self.close();
    }
}

/// The length of the first row that the first of these edits inserts; 0 without one.
fn first_row_bytes(mut edits: &[u8]) -> usize {
    let [_rank, _removed, count] = [(); 3].map(|()| take_number(&mut edits));
    count.filter(|&it| it > 0).and_then(|_| take_row(&mut edits)).map_or(0, <[u8]>::len)
}

/// The open part of a splice.
struct Splice<'a> {
    header: Header,
    key: &'a [u8],
    replaces: bool,
    edits: Vec<u8>,
}

impl Splice<'_> {
    /// The first part replaces the old value, and the last one sets the expiry.
    fn take_part(&mut self, is_last: bool) -> Command {
        let kept = (self.header.flags & (splice::KIND | splice::GROWS)) | set::KEEP_TTL;
        let header = match is_last {
            true => self.header,
            false => Header::new(Op::Splice, self.header.slot, WallMillis(0)).with_flags(kept),
        };
        let replaces = u8::from(mem::take(&mut self.replaces)) * splice::REPLACES;
        let part = header.with_flags(replaces).encode(&[self.key, &self.edits]);
        self.edits.clear();
        part
    }
}
