//! The keys as a command's handler sees them.
//!
//! [`Keys`] hides whether the handler runs on a bucket or on a coordinator's copies, and whether a
//! value is in memory, in the log, or unreadable on this replica. So one handler serves a plain
//! command, a transaction and a script. A read gets `&Keys`, a write `&mut Keys`.

mod writes;

use std::cell::{Cell, RefCell};

use coracle_raft::{LogIndex, LogLocation, Payload};

use crate::command::encoding::CommandView;
use crate::command::error::CommandError;
use crate::events::EventList;
use crate::execute::copies::StringEdits;
pub(super) use crate::execute::items::Items;
use crate::execute::log_command::LogCommand;
use crate::execute::long_string::is_long;
use crate::execute::lookups::KeyLookups;
use crate::execute::operands::Expiry;
use crate::execute::partial_reply::PartialReply;
use crate::execute::stop::{CommandResult, ReadBlocked, Stop, readable};
use crate::execute::value::{Bytes, Entry, StringValue};
use crate::execute::values::{Values, unknown_here};
use crate::execute::work_budget::WorkBudget;
use crate::execute::{event_names, long_string};
use crate::store::{Collection, Kind, LogClock, Value, ValueRef};
use crate::{Database, EventName, Reply};

/// How a value gets to another key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transfer {
    Rename,
    /// To another database.
    Move,
    Copy,
}

/// The log entry of a write.
#[derive(Clone, Copy)]
struct Origin<'a> {
    payload: &'a Payload,
    location: Option<LogLocation>,
    index: LogIndex,
}

/// The keys of one command.
pub(super) struct Keys<'a> {
    items: Items<'a>,
    values: RefCell<Values<'a>>,
    view: &'a CommandView<'a>,
    budget: &'a WorkBudget,
    /// The log clock, by which keys exist.
    clock: LogClock,
    /// The time of a read, which may be ahead of the log clock.
    now: LogClock,
    /// `None` for a read.
    origin: Option<Origin<'a>>,
    needs_reply: bool,
    /// [`Keys::bytes`] was called, which can fail on one replica and not on another.
    has_read_bytes: Cell<bool>,
    /// The calls of [`Keys::entry`].
    lookups: Cell<KeyLookups>,
    events: &'a mut EventList,
    /// The event of a new or edited value. `None` while the handler makes all events itself.
    event: Option<EventName>,
}

impl<'a> Keys<'a> {
    #[inline(always)]
    pub(super) fn for_read(
        items: Items<'a>,
        values: &'a mut Values<'_>,
        view: &'a CommandView<'a>,
        clocks: (LogClock, LogClock),
        budget: &'a WorkBudget,
    ) -> Self {
        Self::new(items, values, view, clocks, budget, (None, true, None))
    }

    #[inline(always)]
    fn new(
        items: Items<'a>,
        values: &'a mut Values<'_>,
        view: &'a CommandView<'a>,
        (clock, now): (LogClock, LogClock),
        budget: &'a WorkBudget,
        (origin, needs_reply, event): (Option<Origin<'a>>, bool, Option<EventName>),
    ) -> Self {
        let events = &mut values.events;
        let values = Values::new(values.cache, values.raft, values.fetched);
        let (values, has_read_bytes) = (RefCell::new(values), Cell::new(false));
        Self {
            items,
            values,
            view,
            budget,
            clock,
            now,
            origin,
            needs_reply,
            has_read_bytes,
            lookups: Cell::default(),
            events,
            event,
        }
    }

    /// The expired keys of the command are removed, and the values that it needs are loaded.
    #[inline(always)]
    pub(super) fn for_write(
        items: Items<'a>,
        values: &'a mut Values<'_>,
        command: &'a LogCommand<'a>,
        budget: &'a WorkBudget,
    ) -> Self {
        let LogCommand { ref view, payload, location, index, clock, needs_reply } = *command;
        let (origin, event) = (Origin { payload, location, index }, event_names::of(view));
        let write = (Some(origin), needs_reply, Some(event));
        Self::new(items, values, view, (clock, clock), budget, write)
    }

    /// The time of the command.
    pub(super) const fn now(&self) -> LogClock {
        self.now
    }

    /// Whether a client or a session table gets the reply.
    pub(super) const fn needs_reply(&self) -> bool {
        self.needs_reply
    }

    /// The limits on the work of the command, or of its transaction or script.
    pub(super) const fn budget(&self) -> &'a WorkBudget {
        self.budget
    }

    /// Whether the command is a write on a bucket, whose results are a part of the log format.
    pub(super) const fn is_applied(&self) -> bool {
        matches!(self.items, Items::Bucket(_))
    }

    pub(super) const fn string_edits(&self) -> StringEdits {
        if let Items::Copies(it) = &self.items { it.string_edits } else { StringEdits::Whole }
    }

    /// See [`Copies::count_rows`].
    pub(super) fn count_rows(&mut self, key: &[u8], bytes: usize) {
        if let Items::Copies(copies) = &mut self.items {
            copies.count_rows(key, bytes);
        }
    }

    /// A key as replies and errors show it.
    pub(super) fn name<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        Database::split(key).1
    }

    /// Looks up a key of any type.
    #[inline]
    pub(super) fn entry(&self, key: &[u8]) -> Result<Option<Entry<'_>>, Stop> {
        let item = self.items.get(self.view, key, self.clock);
        let item = if self.origin.is_some() { item } else { readable(item, self.now)? };
        self.lookups.set(self.lookups.get().and(item.is_some()));
        Ok(item.map(Entry))
    }

    /// The hits and misses of a read that has ended. Each of its keys counts once, however often
    /// the handler has looked it up.
    #[inline]
    pub(super) fn lookups(&self) -> KeyLookups {
        let seen = self.lookups.get();
        let count = seen.hits + seen.misses;
        if count <= 1 || count == self.view.keys().count() as u64 {
            return seen;
        }
        let exist =
            self.view.keys().map(|key| self.items.get(self.view, key, self.clock).is_some());
        exist.fold(KeyLookups::default(), KeyLookups::and)
    }

    /// Looks up a key that holds a string. It is the only way to the bytes of one.
    #[inline]
    pub(super) fn string(&self, key: &[u8]) -> Result<Option<StringValue<'_>>, Stop> {
        Ok(self.entry(key)?.map(|it| it.string().ok_or(CommandError::WrongType)).transpose()?)
    }

    /// Looks up a key that holds a collection of this kind. A missing key gives an empty one.
    #[inline]
    pub(super) fn collection(&self, key: &[u8], kind: Kind) -> Result<&Collection, Stop> {
        // Once the budget is spent, later commands of a transaction must fail before they copy.
        self.budget.search_bytes(0)?;
        let Some(entry) = self.entry(key)? else { return Ok(Collection::empty(kind)) };
        Ok(entry.rows().filter(|it| it.kind() == kind).ok_or(CommandError::WrongType)?)
    }

    /// A whole value as the reply, without a copy of one in the log; null for `None`.
    ///
    /// A read must return the result as it is. A write is stopped only by a long string, and then
    /// on all replicas.
    #[inline]
    pub(super) fn reply(&self, value: Option<StringValue<'_>>) -> CommandResult {
        if let Some(in_rows) = value.filter(|it| it.rows().is_some()) {
            return long_string::reply(self, in_rows);
        }
        let Some(StringValue(item)) = value.filter(|_| self.needs_reply) else {
            return Ok(Reply::Null);
        };
        match self.values.borrow_mut().reply(item) {
            Ok(reply) => Ok(reply),
            Err(_) if self.origin.is_some() => Ok(unknown_here()),
            Err(wanted) => Err(ReadBlocked::Cold(PartialReply::of_value(wanted)).into()),
        }
    }

    /// As [`Keys::reply`], for a read that returns a list of values.
    pub(super) fn list_reply(&self, list: &[Option<StringValue<'_>>]) -> CommandResult {
        let (mut values, mut missing) = (self.values.borrow_mut(), Vec::new());
        let replies = list.iter().enumerate().map(|(at, value)| {
            let Some(value) = value else { return Ok(Reply::Null) };
            if let Some(rows) = value.rows() {
                return Bytes::Rows(rows).reply(0..rows.bytes(), self.budget);
            }
            Ok(values.reply(value.0).unwrap_or_else(|wanted| {
                missing.push((at, wanted));
                Reply::Null
            }))
        });
        let replies = replies.collect::<Result<_, _>>()?;
        PartialReply::of_list(replies, missing).map_err(|partial| ReadBlocked::Cold(partial).into())
    }

    /// The bytes of a value; none for `None`.
    ///
    /// If they are on disk, a read is stopped and called again when they are loaded. A write on a
    /// bucket must not change anything afterwards, because the bytes may be unreadable on this
    /// replica alone; it uses [`Keys::edit_string`].
    pub(super) fn bytes<'v>(&self, value: Option<StringValue<'v>>) -> Result<Bytes<'v>, Stop> {
        self.has_read_bytes.update(|before| before || value.is_none_or(|it| it.rows().is_none()));
        let Some(StringValue(item)) = value else { return Ok(Bytes::Borrowed(&[])) };
        let slice = match item.value() {
            ValueRef::Memory(bytes) => return Ok(Bytes::Borrowed(bytes)),
            ValueRef::Missing(_) => return Err(Stop::Reply(unknown_here())),
            // The leader keeps such writes out of the log: they may take any time.
            ValueRef::Collection(it) if self.is_applied() && is_long(it.bytes()) => {
                Err(CommandError::ValueTooLong)?
            }
            ValueRef::Collection(rows) => return Ok(Bytes::Rows(rows)),
            ValueRef::Log(located) => self.values.borrow_mut().slice(item, located),
        };
        match slice {
            Ok(slice) => Ok(Bytes::Shared(slice)),
            Err(_) if self.origin.is_none() => Err(self.wait_for_disk()?.into()),
            Err(_) => Err(Stop::Reply(unknown_here())),
        }
    }

    /// Keeps what a read sees of all its keys, and asks for the values that are not in memory.
    #[cold]
    fn wait_for_disk(&self) -> Result<ReadBlocked, Stop> {
        let mut keys: Vec<_> = self.view.keys().collect();
        keys.sort_unstable();
        keys.dedup();
        let (mut items, mut missing) = (Vec::new(), Vec::new());
        for key in keys {
            let Some(Entry(item)) = self.entry(key)? else { continue };
            let mut copy = item.clone();
            if let Some(located) = item.value().located() {
                match self.values.borrow_mut().slice(item, &located) {
                    Ok(slice) => copy.pair.set_value(Value::Memory(slice.bytes().to_vec())),
                    Err(wanted) => missing.push((items.len(), wanted)),
                }
            }
            items.push(copy);
        }
        Ok(ReadBlocked::Cold(PartialReply::of_items(self.view, self.now, items, missing)))
    }

    /// The expiry that a key gets from a command's, or `None` if that time has passed.
    pub(super) fn deadline(&self, expiry: Expiry) -> Option<u64> {
        match expiry.time_to_live_ms.filter(|_| self.clock.ahead.is_some()) {
            Some(ms) => self.clock.expiry_in(ms),
            None => self.clock.expiry_at(expiry.unix_ms),
        }
    }
}
