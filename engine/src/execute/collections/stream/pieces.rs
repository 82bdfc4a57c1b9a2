//! Cuts a stream into pieces: first its entries, then its groups.
//!
//! A position below the number of entries is the index of an entry. After those, each group has as
//! many positions as the stream has rows. It uses the first ones for its *steps*: the group itself,
//! and each consumer followed by its pending entries. So a position is found by searches alone.

use std::ops::Range;

use coracle_rdb as rdb;

use super::lag::corrected;
use super::rows::{Entry, Group, Row, Serial, Tag, group_name, named_consumer, owned_id};
use super::view::Stream;
use crate::execute::collections::pieces::Room;
use crate::store::Collection;

/// Stand for the ids and numbers of an element in the size of a piece. They are no shorter than in
/// an encoded `RESTORE`.
const NUMBERS: &[u8] = &[0; 21];
const PENDING: &[u8] = &[0; 33];

/// See [`crate::execute::collections::pieces::cut`].
pub(in crate::execute::collections) fn cut(
    rows: &Collection,
    from: usize,
    room: &mut Room,
) -> (rdb::Stream, Option<usize>) {
    let (stream, head) = (Stream(rows), Stream(rows).head());
    let head = rdb::StreamHead {
        last_id: head.last_id.into(),
        max_deleted_id: head.max_deleted_id.into(),
        entries_added: head.entries_added.cast_unsigned(),
    };
    let mut piece = rdb::Stream { head, ..rdb::Stream::default() };

    let entries = stream.entry_ranks();
    for (position, row) in (from..entries.len()).zip(rows.range(skip(&entries, from))) {
        let entry = Entry::decode(row);
        if !room.take(entry.strings().chain([NUMBERS])) {
            return (piece, Some(position));
        }
        let mut strings = entry.strings().map(Vec::from);
        let fields = std::iter::from_fn(|| strings.next().zip(strings.next())).collect();
        piece.entries.push(rdb::StreamEntry { id: entry.id.into(), fields });
    }

    let (behind_entries, stride) = (from.saturating_sub(entries.len()), rows.len());
    let (first, mut step) = (behind_entries / stride, behind_entries % stride);
    let groups = rows.range(skip(&stream.ranks(Row::new(Tag::Group)), first));
    for (row, index) in groups.zip(first..) {
        let start = entries.len() + index * stride;
        let (name, group) = (group_name(row), corrected(stream, Group::decode(row)));
        if step == 0 && !room.take([&name, NUMBERS]) {
            return (piece, Some(start));
        }
        let (consumers, next) = consumers(stream, group.serial, step.saturating_sub(1), room);
        piece.groups.push(rdb::Group {
            name,
            last_id: group.last_delivered_id.into(),
            entries_read: group.entries_read.map(i64::cast_unsigned),
            consumers,
        });
        if let Some(next) = next {
            return (piece, Some(start + 1 + next));
        }
        step = 0;
    }
    (piece, None)
}

/// The consumers of a group from a step on, and the next step if they do not all fit. Step 0 is the
/// first consumer. They are in the order of their serials, as their pending entries are.
fn consumers(
    stream: Stream<'_>,
    group: Serial,
    from: usize,
    room: &mut Room,
) -> (Vec<rdb::Consumer>, Option<usize>) {
    let names = stream.ranks(Row::of_group(Tag::ConsumerName, group));
    let first_owned = stream.ranks(Row::of_group(Tag::Owner, group)).start;
    // A consumer's step, its name, and the ranks of the rows of its pending entries.
    let locate = |index: usize| {
        let (serial, name) = named_consumer(stream.0.row(names.start + index));
        let owned = stream.ranks(Row::of_consumer(Tag::Owner, group, serial));
        (index + owned.start - first_owned, name, owned)
    };
    // A binary search for the last consumer that does not begin after `from`.
    let (mut first, mut end) = (0, names.len());
    while first + 1 < end {
        let middle = first.midpoint(end);
        (first, end) = if locate(middle).0 <= from { (middle, end) } else { (first, middle) };
    }

    let mut consumers = Vec::new();
    for (start, name, owned) in (first..names.len()).map(locate) {
        if start >= from && !room.take([name, NUMBERS]) {
            return (consumers, Some(start));
        }
        let rest = skip(&owned, from.saturating_sub(start + 1));
        let pending = stream.0.range(rest.clone()).take_while(|_| room.take([PENDING]));
        let pending = Vec::from_iter(pending.map(|row| {
            let it = stream.pending(group, owned_id(row)).expect("an owned entry is pending");
            let (delivered_at_ms, deliveries) = (it.delivery.at_ms, it.delivery.count);
            rdb::Pending {
                id: it.id.into(),
                delivered_at_ms,
                deliveries: deliveries.cast_unsigned(),
            }
        }));
        let next_rank = rest.start + pending.len();
        let consumer = stream.consumer(group, name).expect("a name has its consumer");
        consumers.push(rdb::Consumer {
            name: name.into(),
            seen_at_ms: consumer.seen_ms,
            active_at_ms: consumer.active_ms.unwrap_or(-1),
            pending,
        });
        if next_rank < owned.end {
            return (consumers, Some(start + 1 + next_rank - owned.start));
        }
    }
    (consumers, None)
}

/// The ranks without the first `count`.
fn skip(ranks: &Range<usize>, count: usize) -> Range<usize> {
    ranks.start + count.min(ranks.len())..ranks.end
}
