//! A *listing*: the reply to a read of the whole keyspace, ordered by the cursors of its keys.
//!
//! Not here: how a pass answers from listings (`listing_calls`).

use std::collections::BTreeSet;
use std::sync::OnceLock;

use crate::command::cursor::Cursor;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::error::CommandError;
use crate::command::{Command, flags, glob};
use crate::execute::value::Entry;
use crate::store::position;
use crate::{Database, Reply, SlotId, WallMillis};

/// Above the numbers of all cursors.
pub(super) const END: u64 = u64::MAX;

/// A read of the whole keyspace that was asked for in an earlier attempt.
#[derive(Debug)]
pub(crate) struct Listing {
    pub(crate) command: Command,
    pub(crate) reply: Reply,
    /// The cursor of each name and its index in the reply, ascending. No core sorts them.
    order: OnceLock<Vec<(u64, usize)>>,
}

/// What the listing calls of one pass share.
#[derive(Debug, Default)]
pub(super) struct Scans {
    /// The database, the cursor and the index of each of the first copies.
    pub(super) touched: BTreeSet<(Database, u64, usize)>,
    /// Where the next `RANDOMKEY` goes on. Cursors are hashes, so their order is a random one.
    pub(super) next_random: Option<u64>,
}

/// The keys that a call asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Filter<'a> {
    pub(super) database: Database,
    /// Those of a scan, with its type.
    flags: u8,
    pattern: &'a [u8],
}

impl Listing {
    pub(crate) const fn new(command: Command, reply: Reply) -> Self {
        Self { command, reply, order: OnceLock::new() }
    }

    pub(super) fn filter(&self) -> Filter<'_> {
        Filter::of(&self.command.view())
    }

    /// The cursor up to which it has all keys.
    pub(super) fn end(&self) -> u64 {
        let next = items_of(&self.reply).first().filter(|_| self.command.op() == Op::Scan);
        let next = next.and_then(|text| Cursor::parse(bytes_of(text))).map(Cursor::number);
        next.filter(|&next| next != 0).unwrap_or(END)
    }

    /// Its names from a cursor on, each with its own.
    pub(super) fn names_from(&self, from: u64) -> impl Iterator<Item = (u64, &[u8])> {
        let names = match (self.command.op(), items_of(&self.reply)) {
            (Op::Scan, [_, names]) => items_of(names),
            (_, names) => names,
        };
        let order = self.order.get_or_init(|| {
            let database = self.filter().database;
            let cursors = names.iter().map(|name| cursor_of(&database.key(bytes_of(name))));
            let mut order: Vec<_> = cursors.zip(0..).collect();
            order.sort_unstable();
            order
        });
        let rest = &order[order.partition_point(|it| it.0 < from)..];
        rest.iter().map(|&(cursor, index)| (cursor, bytes_of(&names[index])))
    }
}

impl<'a> Filter<'a> {
    pub(super) fn of(view: &CommandView<'a>) -> Self {
        let pattern = match view.op {
            Op::Scan => view.args().nth(2),
            Op::Keys => view.args().next(),
            _ => None,
        };
        Self { database: view.database(), flags: view.flags, pattern: pattern.unwrap_or(b"*") }
    }

    pub(super) fn accepts(
        self,
        name: &[u8],
        entry: Entry<'_>,
        fuel: &mut u32,
    ) -> Result<bool, CommandError> {
        let too_complex =
            || CommandError::limit("the pattern takes too long to match; simplify it");
        Ok(self.flags & flags::scan::NOTHING == 0
            && flags::scan::wanted_type(self.flags).is_none_or(|it| it == entry.type_name())
            && glob::matches(self.pattern, name, fuel).ok_or_else(too_complex)?)
    }

    pub(super) const fn header(self, op: Op) -> Header {
        let slot = SlotId::new(0).expect("slot 0 exists");
        Header::new(op, slot, WallMillis(0)).with_flags(self.flags).in_database(self.database)
    }

    pub(super) fn keys(self) -> Command {
        self.header(Op::Keys).encode(&[self.pattern])
    }

    pub(super) fn scan(self, from: u64, count: usize) -> Command {
        let Cursor { slot, position } = Cursor::from_number(from).expect("it is a cursor");
        let mut header = self.header(Op::Scan);
        header.slot = slot;
        header.encode(&[&position.to_le_bytes(), &(count as u64).to_le_bytes(), self.pattern])
    }
}

/// The cursor at which a read of the keyspace begins.
pub(super) fn start_of(view: &CommandView<'_>) -> u64 {
    match view.op {
        Op::Scan => Cursor { slot: view.slot, position: view.number(0).cast_unsigned() }.number(),
        _ => 0,
    }
}

/// The last cursor from which a scan finds a key.
pub(super) fn cursor_of(key: &[u8]) -> u64 {
    Cursor { slot: SlotId::of_key(key), position: position(key) }.number()
}

fn items_of(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { &[] }
}

pub(super) fn bytes_of(reply: &Reply) -> &[u8] {
    match reply {
        Reply::Bulk(bytes) => bytes,
        Reply::Value(slice) => slice.bytes(),
        _ => &[],
    }
}
