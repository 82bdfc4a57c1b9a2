//! Whether a write on collections stays within the limits of a log entry, whichever rows it finds.
//!
//! Trying it on the store proves nothing: the entries before it may remove the rows that the trial
//! has found. So this goes by counts, and by the longest row.

use crate::command::encoding::{CommandView, Op};
use crate::command::flags::{restore, stream::DELETE_CONSUMER};
use crate::command::span::Span;
use crate::command::tiny_limits::effective;
use crate::execute::REPLY_BYTES_MAX;
use crate::execute::collections::shared::to_count;
use crate::execute::collections::sorted_set::SortedSet;
use crate::execute::collections::stream::{count_groups, count_undelivered};
use crate::execute::growth::Growth;
use crate::execute::work_budget::{CHANGED_MAX, ELEMENT_BYTES, SEARCHED_MAX};
use crate::store::collection::STRING_WEIGHT;
use crate::store::{Bucket, Collection, Kind};

/// The weight of a popped element, and of a stream's entry, beside its row. That is more than it
/// adds to the reply, so that the limit on the reply implies those on the work.
const ELEMENT_WEIGHT: usize = 64;
const ENTRY_WEIGHT: usize = 192;
const _: () = assert!(REPLY_BYTES_MAX / ELEMENT_WEIGHT <= CHANGED_MAX, "a pop changes each");
const _: () = assert!(2 * REPLY_BYTES_MAX / ENTRY_WEIGHT <= CHANGED_MAX, "a history counts twice");
const _: () = assert!(48 * REPLY_BYTES_MAX / ENTRY_WEIGHT <= SEARCHED_MAX, "XAUTOCLAIM tries ten");
/// The weight of a byte in the name of a group or a consumer. Names count as changes, and are up to
/// twice as long in their rows, which must fit into a piece.
const NAME_WEIGHT: usize = 4;

/// A collection in the store, and what may be added to it.
struct Extent<'a> {
    rows: &'a Collection,
    growth: Growth,
}

/// For a write whose work depends on its collections, none of which is replaced.
pub(in crate::execute) fn fits(
    bucket: &Bucket,
    write: &CommandView<'_>,
    growth: &impl Fn(&[u8]) -> Growth,
) -> bool {
    // An earlier entry may give more time to a key that looks expired.
    let extent = |key, kind| {
        let rows = bucket.peek(key).and_then(|item| item.value().collection());
        let rows = rows.filter(|it| it.kind() == kind).map_or(Collection::empty(kind), |it| it);
        Extent { rows, growth: growth(key) }
    };
    let (weight_max, changed_max) = (effective(REPLY_BYTES_MAX), effective(CHANGED_MAX));
    let count = |position| to_count(write.number(position));
    let pops = |kind, count| {
        write.keys().all(|key| key.len() + extent(key, kind).popped_weight(count) <= weight_max)
    };
    let stream = || extent(write.key(), Kind::Stream);
    let names = NAME_WEIGHT * write.bytes().len();
    match write.op {
        Op::LPop => pops(Kind::List, count(1)),
        Op::SPop => pops(Kind::Set, count(1)),
        Op::ZPop => pops(Kind::SortedSet, count(1)),
        Op::LMPop => pops(Kind::List, count(0)),
        Op::ZMPop => pops(Kind::SortedSet, count(0)),
        Op::LInsert => extent(write.key(), Kind::List).can_be_searched(),
        Op::LRem => {
            let list = extent(write.key(), Kind::List);
            let removes_few = (1..=changed_max as u64).contains(&write.number(1).unsigned_abs());
            list.can_be_searched() && (removes_few || list.len() <= changed_max)
        }
        Op::ZRemRange => {
            let set = extent(write.key(), Kind::SortedSet);
            set.len() <= changed_max || set.len_of_span(write.arg(1)) <= changed_max
        }
        Op::XGroup => {
            names <= weight_max
                && (write.flags & DELETE_CONSUMER == 0 || stream().len() < changed_max)
        }
        // It may name one entry again and again.
        Op::XClaim => names + write.args().skip(4).len() * stream().entries_weight(1) <= weight_max,
        Op::XAutoClaim => names + stream().entries_weight(count(5)) <= weight_max,
        Op::XReadGroup => {
            let (group, consumer) = (write.arg(0), write.arg(1));
            let each = ENTRY_WEIGHT + NAME_WEIGHT * (group.len() + consumer.len());
            let mut streams = write.keys().zip(write.args().skip(4).step_by(2));
            let room = streams.try_fold(weight_max, |room, (key, id)| {
                let stream = extent(key, Kind::Stream);
                let mut weight = stream.entries_weight(count(2));
                // The search for the group's place is only made if it can matter.
                if weight > weight_max / write.arg_count() && id == b">" {
                    weight = stream.weight_among(count(2), stream.undelivered(group));
                }
                room.checked_sub(each + key.len() + weight)
            });
            room.is_some()
        }
        // They may name one field again and again.
        Op::HGetDel | Op::HGetEx => {
            let hash = extent(write.key(), Kind::Hash);
            let each = ELEMENT_WEIGHT + hash.rows.row_weight_max().max(hash.added_bytes());
            write.arg_count().saturating_mul(each) <= weight_max
        }
        Op::XDelEx | Op::XAckDel => write.arg_count() * (stream().groups() + 1) <= changed_max,
        Op::XAdd | Op::XTrim => {
            let (len, groups) = (stream().len() + 1, stream().groups());
            len < changed_max && len * (groups + 1) < effective(SEARCHED_MAX)
        }
        _ => false,
    }
}

/// For the elements of a dump, which alone decide that.
pub(in crate::execute) fn dump_fits(write: &CommandView<'_>) -> bool {
    let is_short = |arg: &[u8]| NAME_WEIGHT * arg.len() <= effective(REPLY_BYTES_MAX);
    write.arg_count() <= effective(CHANGED_MAX)
        && (write.flags & restore::KIND != Kind::Stream as u8 || write.args().all(is_short))
}

/// All results are upper bounds.
impl Extent<'_> {
    /// The new elements, by the fewest bytes that one takes in a command or in an edit.
    const fn added(&self) -> usize {
        match self.rows.kind() {
            Kind::List => self.growth.bytes,
            Kind::Stream => self.growth.bytes / 16,
            _ => self.growth.bytes / 4,
        }
    }

    fn len(&self) -> usize {
        self.rows.len() + self.added()
    }

    const fn added_bytes(&self) -> usize {
        self.growth.bytes + self.growth.moved_bytes
    }

    fn can_be_searched(&self) -> bool {
        let bytes = self.rows.bytes() + self.added_bytes();
        self.len() + bytes / ELEMENT_BYTES <= effective(SEARCHED_MAX)
    }

    fn popped_weight(&self, count: usize) -> usize {
        let count = count.min(self.len());
        let stored = (count * self.rows.row_weight_max()).min(self.rows.bytes());
        (count + 1) * ELEMENT_WEIGHT + stored + self.added_bytes()
    }

    fn entries_weight(&self, count: usize) -> usize {
        self.weight_among(count, self.rows.len())
    }

    /// Of `count` entries that are new, or among so many stored ones.
    fn weight_among(&self, count: usize, candidates: usize) -> usize {
        let stored = count.min(candidates) * self.rows.row_weight_max();
        count.min(candidates + self.added()) * ENTRY_WEIGHT
            + stored.min(STRING_WEIGHT * self.rows.bytes())
            + STRING_WEIGHT * self.growth.bytes
    }

    /// The stored entries that a group has not had.
    fn undelivered(&self, group: &[u8]) -> usize {
        match self.growth.is_rewound {
            true => self.rows.len(),
            false => count_undelivered(self.rows, group).unwrap_or(0),
        }
    }

    fn groups(&self) -> usize {
        count_groups(self.rows) + if self.growth.is_rewound { self.added() } else { 0 }
    }

    fn len_of_span(&self, span: &[u8]) -> usize {
        let set = SortedSet::of(self.rows);
        let stored = match Span::decode(span) {
            // These can grow when members are removed: the second if the scores differ.
            Some(Span::Ranks(..0, 0..) | Span::Members(..)) | None => set.len(),
            Some(span) => set.ranks(&span).len(),
        };
        stored + self.added()
    }
}
