//! A read that waits for values from the disk.

use std::mem;

use crate::command::encoding::CommandView;
use crate::store::{Item, LogClock, Value};
use crate::values::located::Wanted;
use crate::{Reply, Slice};

/// The state that a read saw of its keys, but for the values that must be loaded. The read does not
/// look again: a later read of the same connection could then have seen an older state.
#[derive(Debug)]
pub(crate) struct PartialReply {
    pub(super) pending: Pending,
    /// The values to load, with their positions in a list; a single value is at 0.
    missing: Vec<(usize, Wanted)>,
}

/// What the loaded values are put into.
#[derive(Debug)]
pub(super) enum Pending {
    /// The reply itself, in which null stands for each of them.
    Reply(Reply),
    /// The items of the read, whose handler is then called again.
    Items(Box<ReadSnapshot>),
}

/// A read with copies of its items.
#[derive(Debug)]
pub(super) struct ReadSnapshot {
    /// The encoded command.
    pub(super) command: Box<[u8]>,
    pub(super) now: LogClock,
    /// Sorted by key.
    pub(super) items: Vec<Item>,
}

impl PartialReply {
    /// The reply is one whole value.
    pub(super) fn of_value(wanted: Wanted) -> Self {
        Self { pending: Pending::Reply(Reply::Null), missing: vec![(0, wanted)] }
    }

    /// The reply is a list. It is complete if nothing is `missing`.
    pub(crate) fn of_list(
        replies: Vec<Reply>,
        missing: Vec<(usize, Wanted)>,
    ) -> Result<Reply, Self> {
        let reply = Reply::Array(replies);
        if missing.is_empty() {
            Ok(reply)
        } else {
            Err(Self { pending: Pending::Reply(reply), missing })
        }
    }

    /// The reply is computed from the values of `items`, which are sorted by key.
    pub(super) fn of_items(
        view: &CommandView<'_>,
        now: LogClock,
        items: Vec<Item>,
        missing: Vec<(usize, Wanted)>,
    ) -> Self {
        let snapshot = ReadSnapshot { command: view.bytes().into(), now, items };
        Self { pending: Pending::Items(Box::new(snapshot)), missing }
    }

    /// Bytes of the values to load.
    pub(crate) fn missing_bytes(&self) -> usize {
        self.missing.iter().map(|(_, wanted)| wanted.located.len as usize).sum()
    }

    /// Takes the list of values to load.
    pub(crate) fn take_missing(&mut self) -> Vec<(usize, Wanted)> {
        mem::take(&mut self.missing)
    }

    /// Puts in a loaded value.
    pub(crate) fn put(&mut self, at: usize, value: Slice) {
        match &mut self.pending {
            Pending::Reply(Reply::Array(replies)) => replies[at] = Reply::Value(value),
            Pending::Reply(reply) => *reply = Reply::Value(value),
            Pending::Items(read) => {
                read.items[at].pair.set_value(Value::Memory(value.bytes().to_vec()));
            }
        }
    }
}
