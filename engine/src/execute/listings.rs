//! `KEYS`, `SCAN`, `DBSIZE` and `RANDOMKEY` in transactions and scripts.
//!
//! The coordinator reads the keyspace between two attempts, and keeps the result as a *listing*.
//! A pass answers from the listings, but goes by its copies for every key that it has touched. So
//! it sees its own writes. The listings are not atomic with it.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use crate::command::cursor::Cursor;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::error::CommandError;
use crate::command::{Command, flags, glob};
use crate::execute::passes::Question;
use crate::execute::value::Entry;
use crate::execute::workspace::Workspace;
use crate::store::position;
use crate::{Database, FeatureLevel, Reply, SlotId, WallMillis};

/// Steps for matching a pattern with the keys that a batch has touched, in one call.
const PATTERN_FUEL: u32 = 100_000_000;
/// The least `COUNT` of the first listing of a scan, and of the others. Each costs an attempt.
const FIRST_COUNT: usize = 256;
const LATER_COUNT: usize = 10_000;
/// Listings of a scan after which the next one has all matching keys.
const PAGES_MAX: usize = 16;
/// Keys that one `SCAN` then returns. A script that expects few matches gives them to `unpack`.
const MATCHES_MAX: usize = 1000;
/// Above the numbers of all cursors.
const END: u64 = u64::MAX;

/// A read of the whole keyspace that was asked for in an earlier attempt.
#[derive(Debug)]
pub(crate) struct Listing {
    pub(crate) command: Command,
    pub(crate) reply: Reply,
    /// The cursor of each name and its index in the reply, ascending. A pass sorts them, not a core.
    order: OnceLock<Vec<(u64, usize)>>,
}

/// What the listing calls of one pass share.
#[derive(Debug, Default)]
pub(super) struct Scans {
    /// The database, the cursor and the index of each of the first copies.
    touched: BTreeSet<(Database, u64, usize)>,
    /// Where the next `RANDOMKEY` goes on. Cursors are hashes, so their order is a random one.
    next_random: Option<u64>,
}

/// The keys that a call asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Filter<'a> {
    database: Database,
    /// Those of a scan, with its type.
    flags: u8,
    pattern: &'a [u8],
}

impl Workspace {
    /// Executes a read of the whole keyspace.
    pub(super) fn list(&mut self, view: &CommandView<'_>) -> Result<Reply, CommandError> {
        self.check_level(FeatureLevel::V4, "scripts and transactions can list keys")?;
        let filter = Filter::of(view);
        match view.op {
            Op::Size => Ok(self.count_keys(filter)),
            Op::RandomKey => self.random_key(filter),
            Op::Scan => {
                let count = usize::try_from(view.number(1)).unwrap_or(usize::MAX);
                let (next, names) = self.scan(filter, start_of(view), count)?;
                Ok(Reply::Array(vec![Reply::Bulk(next.to_string().into()), bulks(names)]))
            }
            _ => {
                let Some(all) = self.listing(filter.keys()) else { return Ok(bulks(Vec::new())) };
                let (_, mut names) = self.page(&all, 0, usize::MAX)?;
                names.sort_unstable();
                Ok(bulks(names))
            }
        }
    }

    /// The listing that this command makes. Asks for it if there is none.
    fn listing(&mut self, command: Command) -> Option<Arc<Listing>> {
        let listing = self.script.listings.iter().find(|it| it.command == command).cloned();
        if listing.is_none() {
            self.ask(Question::Listing(command));
        }
        listing
    }

    fn count_keys(&mut self, filter: Filter<'_>) -> Reply {
        let listed = match self.listing(filter.header(Op::Size).encode(&[])).as_deref() {
            Some(&Listing { reply: Reply::Integer(count), .. }) => count,
            _ => 0,
        };
        let (mut before, mut now) = (0, 0);
        for index in 0..self.copies.key_count() {
            let (key, item) = self.copies.nth(index);
            if Database::of_key(key) == filter.database {
                before += i64::from(self.known.get(key).is_some_and(|it| it.version > 0));
                now += i64::from(item.is_some());
            }
        }
        Reply::Integer((listed - before).max(0) + now)
    }

    /// The next key that exists, from a random one on.
    fn random_key(&mut self, filter: Filter<'_>) -> Result<Reply, CommandError> {
        let Some(drawn) = self.listing(filter.header(Op::RandomKey).encode(&[&[0; 8]])) else {
            return Ok(Reply::Null);
        };
        let first = cursor_of(&filter.database.key(bytes_of(&drawn.reply)));
        let mut from = self.pass.scans.next_random.unwrap_or(first);
        let mut has_wrapped = false;
        while from != 0 || !std::mem::replace(&mut has_wrapped, true) {
            let (next, mut names) = self.scan(filter, from, 1)?;
            if let Some(name) = names.pop() {
                self.pass.scans.next_random = Some(next);
                return Ok(Reply::Bulk(name));
            }
            from = next;
        }
        Ok(Reply::Null)
    }

    /// As [`Workspace::page`], from any listing that covers the cursor. One serves many calls.
    fn scan(
        &mut self,
        filter: Filter<'_>,
        from: u64,
        count: usize,
    ) -> Result<(u64, Vec<Vec<u8>>), CommandError> {
        let pages =
            self.script.listings.iter().filter(|it| {
                matches!(it.command.op(), Op::Scan | Op::Keys) && it.filter() == filter
            });
        let page_count = pages.clone().count();
        let covers = |it: &&Arc<Listing>| (start_of(&it.command.view())..it.end()).contains(&from);
        if let Some(listing) = pages.clone().find(covers).cloned() {
            let is_rest = page_count > PAGES_MAX && listing.command.op() == Op::Keys;
            return self.page(&listing, from, if is_rest { count.min(MATCHES_MAX) } else { count });
        }
        self.ask(Question::Listing(match page_count {
            0 => filter.scan(from, count.max(FIRST_COUNT)),
            1..PAGES_MAX => filter.scan(from, count.max(LATER_COUNT)),
            _ => filter.keys(),
        }));
        Ok((0, Vec::new()))
    }

    /// The next cursor, and the names of about `count` keys from a cursor of a listing on.
    fn page(
        &mut self,
        listing: &Listing,
        from: u64,
        count: usize,
    ) -> Result<(u64, Vec<Vec<u8>>), CommandError> {
        let (copies, touched) = (&self.copies, &mut self.pass.scans.touched);
        for index in touched.len()..copies.key_count() {
            let key = copies.nth(index).0;
            touched.insert((Database::of_key(key), cursor_of(key), index));
        }
        let (filter, end) = (listing.filter(), listing.end());
        let database = filter.database;
        let mut listed = listing.names_from(from).peekable();
        let mut own = touched.range((database, from, 0)..(database, end, 0)).peekable();
        let (mut names, mut last, mut fuel) = (Vec::new(), from, PATTERN_FUEL);
        loop {
            let next_listed = listed.peek().map_or(END, |it| it.0);
            let (cursor, name) = if let Some(it) = own.next_if(|it| it.1 <= next_listed) {
                let (key, Some(item)) = copies.nth(it.2) else { continue };
                let name = Database::split(key).1;
                (it.1, filter.accepts(name, Entry(item), &mut fuel)?.then_some(name))
            } else if let Some((cursor, name)) = listed.next() {
                (cursor, Some(name).filter(|name| !copies.covers(&database.key(name))))
            } else {
                return Ok((if end == END { 0 } else { end }, names));
            };
            let Some(name) = name else { continue };
            // Keys with the same cursor are returned together.
            if names.len() >= count && cursor != last {
                return Ok((cursor, names));
            }
            last = cursor;
            names.push(name.to_vec());
        }
    }
}

impl Listing {
    pub(crate) const fn new(command: Command, reply: Reply) -> Self {
        Self { command, reply, order: OnceLock::new() }
    }

    fn filter(&self) -> Filter<'_> {
        Filter::of(&self.command.view())
    }

    /// The cursor up to which it has all keys.
    fn end(&self) -> u64 {
        let next = items_of(&self.reply).first().filter(|_| self.command.op() == Op::Scan);
        let next = next.and_then(|text| Cursor::parse(bytes_of(text))).map(Cursor::number);
        next.filter(|&next| next != 0).unwrap_or(END)
    }

    /// Its names from a cursor on, each with its own.
    fn names_from(&self, from: u64) -> impl Iterator<Item = (u64, &[u8])> {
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
    fn of(view: &CommandView<'a>) -> Self {
        let pattern = match view.op {
            Op::Scan => view.args().nth(2),
            Op::Keys => view.args().next(),
            _ => None,
        };
        Self { database: view.database(), flags: view.flags, pattern: pattern.unwrap_or(b"*") }
    }

    fn accepts(self, name: &[u8], entry: Entry<'_>, fuel: &mut u32) -> Result<bool, CommandError> {
        let too_complex =
            || CommandError::limit("the pattern takes too long to match; simplify it");
        Ok(self.flags & flags::scan::NOTHING == 0
            && flags::scan::wanted_type(self.flags).is_none_or(|it| it == entry.type_name())
            && glob::matches(self.pattern, name, fuel).ok_or_else(too_complex)?)
    }

    const fn header(self, op: Op) -> Header {
        let slot = SlotId::new(0).expect("slot 0 exists");
        Header::new(op, slot, WallMillis(0)).with_flags(self.flags).in_database(self.database)
    }

    fn keys(self) -> Command {
        self.header(Op::Keys).encode(&[self.pattern])
    }

    fn scan(self, from: u64, count: usize) -> Command {
        let Cursor { slot, position } = Cursor::from_number(from).expect("it is a cursor");
        let mut header = self.header(Op::Scan);
        header.slot = slot;
        header.encode(&[&position.to_le_bytes(), &(count as u64).to_le_bytes(), self.pattern])
    }
}

/// The cursor at which a read of the keyspace begins.
fn start_of(view: &CommandView<'_>) -> u64 {
    match view.op {
        Op::Scan => Cursor { slot: view.slot, position: view.number(0).cast_unsigned() }.number(),
        _ => 0,
    }
}

/// The last cursor from which a scan finds a key.
fn cursor_of(key: &[u8]) -> u64 {
    Cursor { slot: SlotId::of_key(key), position: position(key) }.number()
}

fn items_of(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { &[] }
}

fn bytes_of(reply: &Reply) -> &[u8] {
    match reply {
        Reply::Bulk(bytes) => bytes,
        Reply::Value(slice) => slice.bytes(),
        _ => &[],
    }
}

fn bulks(names: Vec<Vec<u8>>) -> Reply {
    Reply::Array(names.into_iter().map(Reply::Bulk).collect())
}
