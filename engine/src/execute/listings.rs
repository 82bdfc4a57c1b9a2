//! A *listing*: the reply to a read of the whole keyspace, ordered by the cursors of its keys.
//!
//! Not here: how a pass answers from listings (`listing_calls`).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use crate::command::cursor::Cursor;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::error::CommandError;
use crate::command::{Command, flags, glob};
use crate::execute::corrections::{Corrections, cursor_of};
use crate::execute::scan::PART_FUEL;
use crate::execute::value::Entry;
use crate::store::Item;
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
    /// Those of the last hold or check. They change only between passes.
    corrections: Mutex<Arc<Corrections>>,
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
pub(crate) struct Filter<'a> {
    pub(crate) database: Database,
    /// Those of a scan, with its type.
    flags: u8,
    pattern: &'a [u8],
}

impl Listing {
    pub(crate) fn new(command: Command, reply: Reply) -> Self {
        Self { command, reply, order: OnceLock::new(), corrections: Mutex::default() }
    }

    pub(crate) fn correct(&self, corrections: Arc<Corrections>) {
        *self.corrections.lock().unwrap_or_else(PoisonError::into_inner) = corrections;
    }

    pub(super) fn corrections(&self) -> Arc<Corrections> {
        Arc::clone(&self.corrections.lock().unwrap_or_else(PoisonError::into_inner))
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

    /// Whether it is a list of keys, and no count or draw.
    pub(super) fn has_names(&self) -> bool {
        matches!(self.command.op(), Op::Scan | Op::Keys)
    }

    /// Whether it names this key.
    pub(super) fn has(&self, key: &[u8]) -> bool {
        let ((database, name), cursor) = (Database::split(key), cursor_of(key));
        self.has_names()
            && database == self.filter().database
            && (self.names_from(cursor, &self.corrections()).take_while(|it| it.0 == cursor))
                .any(|it| it.1 == name)
    }

    /// Its names from a cursor on, each with its own.
    pub(super) fn names_from<'a>(
        &'a self,
        from: u64,
        corrections: &'a Corrections,
    ) -> impl Iterator<Item = (u64, &'a [u8])> {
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
        let walked = rest.iter().map(|&(cursor, index)| (cursor, bytes_of(&names[index])));
        let mut walked = walked.filter(|it| !corrections.overrule(it.0, it.1)).peekable();
        let mut noted = corrections.listed(from..self.end()).peekable();
        std::iter::from_fn(move || {
            let next = walked.peek().map_or(END, |it| it.0);
            noted.next_if(|it| it.0 <= next).or_else(|| walked.next())
        })
    }
}

impl<'a> Filter<'a> {
    pub(crate) fn of(view: &CommandView<'a>) -> Self {
        let pattern = match view.op {
            Op::Scan => view.args().nth(2),
            Op::Keys => view.args().next(),
            _ => None,
        };
        Self { database: view.database(), flags: view.flags, pattern: pattern.unwrap_or(b"*") }
    }

    /// Whether a stored key has the database and the pattern; `None` if that takes too long.
    pub(crate) fn covers(self, key: &[u8]) -> Option<bool> {
        let ((database, name), mut fuel) = (Database::split(key), PART_FUEL);
        Some(database == self.database && glob::matches(self.pattern, name, &mut fuel)?)
    }

    /// Whether an item has the type.
    pub(crate) fn wants(self, item: &Item) -> bool {
        self.flags & flags::scan::NOTHING == 0
            && flags::scan::wanted_type(self.flags).is_none_or(|it| it == Entry(item).type_name())
    }

    pub(super) fn accepts(
        self,
        name: &[u8],
        entry: Entry<'_>,
        fuel: &mut u32,
    ) -> Result<bool, CommandError> {
        let too_complex =
            || CommandError::limit("the pattern takes too long to match; simplify it");
        Ok(self.wants(entry.0)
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

/// The filter that a guard needs for a read of the keyspace. All pages of a scan share one.
pub(crate) fn guard_filter(read: &Command) -> Command {
    if read.op() == Op::Size { read.clone() } else { Filter::of(&read.view()).keys() }
}

/// The cursor at which a read of the keyspace begins.
pub(super) fn start_of(view: &CommandView<'_>) -> u64 {
    match view.op {
        Op::Scan => Cursor { slot: view.slot, position: view.number(0).cast_unsigned() }.number(),
        _ => 0,
    }
}

fn items_of(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { &[] }
}

pub(crate) fn bytes_of(reply: &Reply) -> &[u8] {
    reply.as_bytes().unwrap_or_default()
}
