//! `KEYS`, `SCAN`, `DBSIZE` and `RANDOMKEY` in transactions and scripts.
//!
//! The coordinator reads the keyspace between two attempts, and keeps the result as a *listing*.
//! A pass answers from the listings, but goes by its copies for every key that it has touched. So
//! it sees its own writes. The command's guard makes the listings conditions of its commit.
//!
//! No guard keeps a key from expiring after it was listed. A listed key that was fetched as missing
//! has *vanished*, and a pass leaves it out as if it had deleted it.

use std::sync::Arc;

use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::command::error::CommandError;
use crate::execute::corrections::cursor_of;
use crate::execute::fetch::Need;
use crate::execute::listings::{END, Filter, Listing, bytes_of, start_of};
use crate::execute::questions::{Question, Wait};
use crate::execute::value::Entry;
use crate::execute::workspace::Workspace;
use crate::planted::{Bug, planted};
use crate::{Database, Reply};

/// Steps for matching a pattern with the keys that a batch has touched, in one call.
const PATTERN_FUEL: u32 = 100_000_000;
/// The least `COUNT` of the first listing of a scan, and of the others. Each costs an attempt.
const FIRST_COUNT: usize = 256;
const LATER_COUNT: usize = 10_000;
/// Listings of a scan after which the next one has all matching keys.
const PAGES_MAX: usize = 16;
/// Keys that one `SCAN` then returns. A script that expects few matches gives them to `unpack`.
const MATCHES_MAX: usize = 1000;

impl Workspace {
    /// Executes a read of the whole keyspace.
    pub(super) fn list(&mut self, view: &CommandView<'_>) -> Result<Reply, CommandError> {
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

    /// Touches the keys that have vanished, which makes their absence a condition. Returns their
    /// number.
    pub(super) fn touch_vanished(&mut self) -> usize {
        let keys = Vec::from_iter(self.vanished().map(|(key, _)| key.to_vec()));
        keys.iter().for_each(|key| self.touch(key, Need::Metadata));
        keys.len()
    }

    /// Keeps the pass from counting if a command may have been given a key that it then missed.
    /// `count` keys had vanished when it began.
    pub(super) fn check_vanished(&mut self, count: usize) {
        let needs = Vec::from_iter(self.vanished().map(|(_, need)| need));
        let is_listed = |(_, question): &(usize, Question)| match question {
            Question::Key(key, _) => self.is_listed(key),
            _ => false,
        };
        let has_more = needs.len() > count;
        if self.has_questions() {
            self.pass.is_void |= has_more || self.pass.questions.iter().any(is_listed);
        } else if has_more {
            let questions = self.further_listed(needs.into_iter().max().unwrap_or_default());
            let wait = Wait { position: self.pass.position, questions, ahead: Vec::new() };
            self.pass.wait = Some(Box::new(wait));
        }
    }

    /// Asks for as many listed keys as were fetched so far. A script that stops at each key that it
    /// misses would otherwise run once for each, while further ones expire.
    fn further_listed(&self, need: Need) -> Vec<Question> {
        let lacks = |key: &[u8]| {
            self.known.get(key).is_none_or(|found| found.version > 0 && found.need < need)
        };
        let mut questions = Vec::new();
        for listing in self.script.listings.iter().filter(|it| it.has_names()) {
            let (database, corrections) = (listing.filter().database, listing.corrections());
            let keys = listing.names_from(0, &corrections).map(|(_, name)| database.key(name));
            let keys = keys.filter(|key| lacks(key)).take(self.known.len() - questions.len());
            questions.extend(keys.map(|key| Question::Key(Box::from(&*key), need)));
        }
        questions
    }

    /// Each with what was asked of it.
    fn vanished(&self) -> impl Iterator<Item = (&[u8], Need)> {
        let missing = self.known.iter().filter(|(_, found)| found.version <= 0);
        missing.map(|(key, found)| (&**key, found.need)).filter(|(key, _)| self.is_listed(key))
    }

    fn is_listed(&self, key: &[u8]) -> bool {
        self.script.listings.iter().any(|it| it.has(key)) && !planted(Bug::VanishedKeyListed)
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
            Some(listing @ Listing { reply: Reply::Integer(count), .. }) => {
                listing.corrections().size.map_or(*count, u64::cast_signed)
            }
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
            self.script.listings.iter().filter(|it| it.has_names() && it.filter() == filter);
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
        let (database, corrections) = (filter.database, listing.corrections());
        let mut listed = listing.names_from(from, &corrections).peekable();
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

fn bulks(names: Vec<Vec<u8>>) -> Reply {
    Reply::Array(names.into_iter().map(Reply::Bulk).collect())
}
