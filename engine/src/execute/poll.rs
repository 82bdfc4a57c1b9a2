//! Evaluates a poll: how many elements its keys have for blocked commands.

use std::iter::repeat_n;

use crate::command::encoding::CommandView;
use crate::command::poll::{Condition, Want};
use crate::execute::collections::sorted_set::SortedSet;
use crate::execute::collections::stream;
use crate::store::{Kind, LogClock, Store};
use crate::{Reply, SlotId};

/// The reply to a poll; `None` if no key has anything.
pub(crate) fn evaluate(store: &Store, poll: &CommandView<'_>, now: LogClock) -> Option<Reply> {
    let count = |want| Want::parse(want).map_or(0, |(key, it)| elements(store, key, it, now));
    let (position, first) = poll.args().map(count).enumerate().find(|it| it.1 > 0)?;
    let counts = repeat_n(0, position).chain([first]);
    let counts = counts.chain(poll.args().skip(position + 1).map(count));
    Some(Reply::Array(counts.map(Reply::count).collect()))
}

fn elements(store: &Store, key: &[u8], condition: Condition<'_>, now: LogClock) -> usize {
    let Some(bucket) = store.bucket(SlotId::of_key(key)) else { return 0 };
    if bucket.transactions().is_half_changed(key) {
        return 0;
    }
    let collection = bucket.get(key, now).and_then(|item| item.value().collection());
    let of_kind = |kind| collection.filter(|it| it.kind() == kind);
    match condition {
        Condition::List => of_kind(Kind::List).map_or(0, |list| list.len()),
        Condition::SortedSet => of_kind(Kind::SortedSet).map_or(0, |it| SortedSet::of(it).len()),
        Condition::EntriesAfter(id) => {
            of_kind(Kind::Stream).map_or(0, |rows| stream::count_after(rows, id))
        }
        // All consumers of a group that is gone are to get their error.
        Condition::Undelivered(group) => of_kind(Kind::Stream)
            .and_then(|rows| stream::count_undelivered(rows, group))
            .unwrap_or(usize::MAX >> 1),
    }
}
