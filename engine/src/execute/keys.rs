//! The keys as a command's handler sees them.
//!
//! [`Keys`] hides whether the handler runs on a bucket or on a coordinator's copies, and whether a
//! value is in memory, in the log, or unreadable on this replica. So one handler serves a plain
//! command, a transaction and a script. A read gets `&Keys`, a write `&mut Keys`.

use std::cell::{Cell, RefCell};

use coracle_raft::{LogIndex, LogLocation, Payload};

use crate::command::encoding::{CommandView, Op};
use crate::command::error::CommandError;
use crate::events::EventList;
use crate::execute::copies::{Copies, StringEdits};
pub(super) use crate::execute::items::Items;
use crate::execute::log_command::LogCommand;
use crate::execute::long_string::is_long;
use crate::execute::lookups::KeyLookups;
use crate::execute::operands::{Argument, Expiry};
use crate::execute::partial_reply::PartialReply;
use crate::execute::stop::{CommandResult, ReadBlocked, Stop, readable};
use crate::execute::value::{Bytes, Entry, StringValue};
use crate::execute::values::{Values, unknown_here};
use crate::execute::work_budget::WorkBudget;
use crate::execute::{event_names, long_string};
use crate::planted::{Bug, planted};
use crate::store::{
    Bucket, Collection, Editor, Item, Kind, LogClock, Pair, SMALL_VALUE_BYTES, Value, ValueRef,
};
use crate::values::located::Located;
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
        (clock, now): (LogClock, LogClock),
        budget: &'a WorkBudget,
    ) -> Self {
        let events = &mut values.events;
        let values = Values::new(values.cache, values.raft, values.fetched);
        let (values, has_read_bytes) = (RefCell::new(values), Cell::new(false));
        let (origin, needs_reply, lookups) = (None, true, Cell::default());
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
            lookups,
            events,
            event: None,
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
        let origin = Some(Origin { payload, location, index });
        let keys = Self::for_read(items, values, view, (clock, clock), budget);
        Self { origin, needs_reply, event: Some(event_names::of(view)), ..keys }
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

/// Writes. Their effect depends on the log alone: where a replica has the bytes of a value decides
/// when a command is applied, never what it does.
///
/// Each change makes an event, so no handler can forget to invalidate a cache.
impl<'a> Keys<'a> {
    /// Makes an event that no change implies.
    #[inline]
    pub(super) fn notify(&mut self, name: EventName, key: &[u8]) {
        self.events.push(name, key);
    }

    /// Chooses the event of the following changes of values.
    pub(super) const fn with_event(&mut self, name: EventName) -> &mut Self {
        self.event = Some(name);
        self
    }

    /// Makes changes that cause no notification.
    pub(super) fn silently<R>(&mut self, change: impl FnOnce(&mut Self) -> R) -> R {
        let event = self.event.take();
        let result = change(self);
        self.event = event;
        result
    }

    /// Makes an argument the value of a key, whatever the key held. Unless it is small, it stays in
    /// the log. Only a coordinator's copies can refuse it.
    #[inline]
    pub(super) fn set_string(
        &mut self,
        key: &[u8],
        value: Argument<'_>,
        expires_at: u64,
    ) -> Result<(), Stop> {
        let Origin { payload, location, index } = self.origin();
        let Argument { position, bytes } = value;
        if is_long(bytes.len()) && !self.is_applied() {
            return long_string::set(self, key, bytes, expires_at);
        }
        let in_log =
            location.filter(|_| bytes.len() > SMALL_VALUE_BYTES && position <= Located::ARG_MAX);
        let pair = if let Some(location) = in_log {
            let len = u32::try_from(bytes.len()).expect("values are bounded");
            Pair::new(key, Value::Log(Located { location, len, arg: position as u16 }))
        } else {
            Pair::of_string(key, bytes)
        };
        let checksum = payload.checksum();
        let old = self.insert(key, Item { pair, version: index, expires_at, checksum });
        let values = self.values.get_mut();
        match (in_log, old.as_ref().and_then(|old| old.value().located())) {
            (Some(new), Some(old)) => values.cache.replace(old.location, new, payload),
            _ => values.forget(old.as_ref()),
        }
        Ok(())
    }

    /// Makes computed bytes the value of a key, which keeps its expiry. They are no long string.
    pub(super) fn put_string(&mut self, key: &[u8], bytes: Vec<u8>) {
        let Origin { payload, index, .. } = self.origin();
        let old = self.items.get(self.view, key, self.clock);
        let (checksum, expires_at) = old.map_or((0, 0), |old| (old.checksum, old.expires_at));
        let (value, checksum) = (Value::Memory(bytes), fold_checksum(checksum, payload));
        let old = self.insert(
            key,
            Item { pair: Pair::new(key, value), version: index, expires_at, checksum },
        );
        self.values.get_mut().forget(old.as_ref());
    }

    /// The bytes of a string, for a write whose effect depends on them. No replica applies it
    /// without them; they are `None` only if the value was given up, because none has it.
    ///
    /// # Panics
    /// Unless the row declares that, see [`CommandView::depends_on_bytes`].
    pub(super) fn deciding_bytes(&self, key: &[u8]) -> Option<Bytes<'_>> {
        assert!(self.view.depends_on_bytes(key), "replicas could differ by {:?}", self.view.op);
        let value = self.string(key).ok()??;
        let had_read_bytes = self.has_read_bytes.get();
        let bytes = self.bytes(Some(value)).ok();
        self.has_read_bytes.set(had_read_bytes);
        bytes
    }

    /// Pads a string with zeros to `len` bytes, and changes it. It creates a missing key. The
    /// result is one value; [`long_string::write`] leaves rows.
    ///
    /// If this replica cannot read the old bytes, only the length changes and the result is `None`.
    /// So nothing may be changed afterwards. The row must say `old: Bytes`.
    pub(super) fn edit_string<R>(
        &mut self,
        key: &[u8],
        len: usize,
        edit: impl FnOnce(&mut [u8]) -> R,
    ) -> Option<R> {
        let edit = |bytes: &mut Vec<u8>| {
            bytes.resize(len, 0);
            edit(bytes)
        };
        let mut bytes = match self.items.get(self.view, key, self.clock) {
            None => Vec::with_capacity(len),
            Some(old) if matches!(old.value(), ValueRef::Log(_) | ValueRef::Collection(_)) => {
                self.values.get_mut().copy(old, len)
            }
            Some(_) => {
                let result = self.update_value(key, |value| match value {
                    Value::Memory(bytes) => Some(edit(bytes)),
                    Value::Collection(_) => unreachable!("the handler has looked the string up"),
                    Value::Log(_) | Value::Missing(_) => {
                        *value = Value::Missing(u32::try_from(len).expect("values are bounded"));
                        None
                    }
                });
                self.has_read_bytes.set(true);
                return result;
            }
        };
        let result = edit(&mut bytes);
        self.put_string(key, bytes);
        self.has_read_bytes.set(true);
        Some(result)
    }

    /// Edits the collection of a key; a missing key has an empty one. The key exists afterwards if
    /// rows are left, and gets a new version if one has changed. `edit` must fail before that.
    #[inline]
    pub(super) fn edit<R>(
        &mut self,
        key: &[u8],
        kind: Kind,
        edit: impl FnOnce(&mut Editor<'_>) -> Result<R, CommandError>,
    ) -> Result<R, Stop> {
        let is_new = self.collection(key, kind)?.is_empty();
        let edit = |editor: &mut Editor<'_>| {
            let result = edit(editor);
            debug_assert!(result.is_ok() || !editor.is_changed(), "an error changes nothing");
            result.map(|result| (result, editor.is_changed(), editor.is_empty()))
        };
        let (mut version, view) = (self.origin().index, self.view);
        if planted(Bug::SweepKeepsVersion) && view.op == Op::ExpireFields {
            version = self.entry(key)?.map_or(version, |it| it.0.version);
        }
        let (result, is_changed, is_emptied) = match self.items_mut() {
            ItemsMut::Bucket(bucket) => {
                let edit =
                    |item: &mut Item, garbage: &mut _| item.edit(version, garbage, None, edit);
                let edited = bucket.edit_in((view.slot_of(key), key), (kind, version), edit);
                if view.op.is_sweep() && matches!(edited, Ok((_, true, true))) {
                    bucket.note_last_field_expired();
                }
                edited
            }
            ItemsMut::Copies(copies) => copies.edit(key, kind, edit),
        }?;
        if is_changed {
            self.note_value(key, is_new);
            if is_emptied {
                self.note(EventName::Del, key);
            }
        }
        Ok(result)
    }

    /// Puts a collection in place of whatever a key holds, and of its expiry. An empty one removes
    /// the key.
    pub(super) fn store(&mut self, key: &[u8], collection: Collection) {
        if collection.is_empty() {
            self.remove(key);
        } else {
            let old = self.insert(key, Item::of_collection(key, collection, self.origin().index));
            self.values.get_mut().forget(old.as_ref());
        }
    }

    /// Sets the expiry of an existing key (0: none), or removes the key for `None`.
    pub(super) fn set_expiry(&mut self, key: &[u8], deadline: Option<u64>) {
        let Some(expires_at) = deadline else {
            self.remove(key);
            return;
        };
        let version = self.origin().index;
        let change = |item: &mut Item| (item.expires_at, item.version) = (expires_at, version);
        match self.items_mut() {
            ItemsMut::Bucket(bucket) => bucket.update(key, change).unwrap_or_default(),
            ItemsMut::Copies(copies) => copies.update_metadata(key, change),
        }
        self.note(if expires_at == 0 { EventName::Persist } else { EventName::Expire }, key);
    }

    /// Removes a key; whether it existed.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let view = self.view;
        let old = match self.items_mut() {
            ItemsMut::Bucket(bucket) => bucket.remove_in(view.slot_of(key), key),
            ItemsMut::Copies(copies) => copies.remove(key),
        };
        self.values.get_mut().forget(old.as_ref());
        if old.is_some() {
            self.note(EventName::Del, key);
        }
        old.is_some()
    }

    /// Gives `destination` the value and the expiry of `source`, which exists. Only for an
    /// operation on a coordinator: in a bucket, a value in the log belongs to one key.
    pub(super) fn transfer(&mut self, source: &[u8], destination: &[u8], how: Transfer) {
        let (version, keeps_source) = (self.origin().index, how == Transfer::Copy);
        self.note_transfer(source, destination, how);
        let ItemsMut::Copies(copies) = self.items_mut() else {
            unreachable!("the row of this command must say `on: Coordinator`")
        };
        let item = if keeps_source { copies.get(source).cloned() } else { copies.remove(source) };
        let mut item = item.expect("the handler has looked the source up");
        assert!(!item.is_emptied(), "the row of this command must say `old: Rows`");
        let pair = Pair::new(destination, item.pair.take_value());
        copies.insert(Item { pair, version, ..item });
    }

    /// Moves a collection and its expiry to another key of its bucket, in constant time.
    pub(super) fn rename_collection(&mut self, source: &[u8], destination: &[u8]) {
        let version = self.origin().index;
        let ItemsMut::Bucket(bucket) = self.items_mut() else {
            return self.transfer(source, destination, Transfer::Rename);
        };
        let mut item = bucket.take(source).expect("the handler has looked the source up");
        let pair = Pair::new(destination, item.pair.take_value());
        let old = bucket.insert(Item { pair, version, ..item });
        self.values.get_mut().forget(old.as_ref());
        self.note_transfer(source, destination, Transfer::Rename);
    }

    /// In Redis the destination is new even if it has replaced a key.
    fn note_transfer(&mut self, source: &[u8], destination: &[u8], how: Transfer) {
        let (from, to) = match how {
            Transfer::Rename => (Some(EventName::RenameFrom), EventName::RenameTo),
            Transfer::Move => (Some(EventName::MoveFrom), EventName::MoveTo),
            Transfer::Copy => (None, EventName::CopyTo),
        };
        self.note(EventName::New, destination);
        from.into_iter().for_each(|from| self.note(from, source));
        self.note(to, destination);
    }

    #[inline]
    fn note_value(&mut self, key: &[u8], is_new: bool) {
        if is_new {
            self.note(EventName::New, key);
        }
        self.notify(self.event.unwrap_or(EventName::Changed), key);
    }

    #[inline]
    fn note(&mut self, name: EventName, key: &[u8]) {
        self.notify(if self.event.is_some() { name } else { EventName::Changed }, key);
    }

    fn update_value<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut Value) -> Option<R>,
    ) -> Option<R> {
        let Origin { payload, index, .. } = self.origin();
        let change = |item: &mut Item| {
            (item.version, item.checksum) = (index, fold_checksum(item.checksum, payload));
            let mut value = item.pair.take_value();
            let result = change(&mut value);
            item.pair.set_value(value);
            result
        };
        self.note_value(key, false);
        match self.items_mut() {
            ItemsMut::Bucket(bucket) => bucket.update(key, change)?,
            ItemsMut::Copies(copies) => copies.update(key, change)?,
        }
    }

    #[inline(always)]
    fn insert(&mut self, key: &[u8], item: Item) -> Option<Item> {
        let view = self.view;
        let old = match self.items_mut() {
            ItemsMut::Bucket(bucket) => bucket.insert_in(view.slot_of(key), item),
            ItemsMut::Copies(copies) => copies.insert(item),
        };
        self.note_value(key, old.is_none());
        old
    }

    #[inline]
    fn items_mut(&mut self) -> ItemsMut<'_> {
        match &mut self.items {
            Items::Bucket(bucket) => {
                debug_assert!(!self.has_read_bytes.get(), "replicas could differ: see `bytes`");
                ItemsMut::Bucket(bucket)
            }
            Items::Copies(copies) => ItemsMut::Copies(copies),
            Items::Shared(_) | Items::Snapshot(_) => unreachable!("a read gets no `&mut Keys`"),
        }
    }

    const fn origin(&self) -> Origin<'a> {
        self.origin.expect("a read gets no `&mut Keys`")
    }
}

enum ItemsMut<'a> {
    Bucket(&'a mut Bucket),
    Copies(&'a mut Copies),
}

/// Adds the checksum of a command to that of the value that it changes.
fn fold_checksum(before: u32, command: &Payload) -> u32 {
    coracle_crc::crc32c_append(before, &command.checksum().to_le_bytes())
}
