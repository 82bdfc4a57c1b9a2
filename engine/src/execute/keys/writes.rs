//! Writes. Their effect depends on the log alone: where a replica has the bytes of a value decides
//! when a command is applied, never what it does.
//!
//! Each change makes an event, so no handler can forget to invalidate a cache.

use coracle_raft::Payload;

use crate::EventName;
use crate::command::encoding::Op;
use crate::command::error::CommandError;
use crate::execute::copies::Copies;
use crate::execute::keys::{Items, Keys, Origin, Transfer};
use crate::execute::long_string;
use crate::execute::long_string::is_long;
use crate::execute::operands::Argument;
use crate::execute::stop::Stop;
use crate::execute::value::Bytes;
use crate::planted::{Bug, planted};
use crate::store::{
    Bucket, Collection, Editor, Holds, Item, Kind, Pair, SMALL_VALUE_BYTES, Value, ValueRef,
};
use crate::values::located::Located;

impl<'a> Keys<'a> {
    /// Makes an event that no change implies.
    #[inline(always)]
    pub(in crate::execute) fn notify(&mut self, name: EventName, key: &[u8]) {
        self.events.push(name, key);
    }

    /// Chooses the event of the following changes of values.
    pub(in crate::execute) const fn with_event(&mut self, name: EventName) -> &mut Self {
        self.event = Some(name);
        self
    }

    /// Makes changes that cause no notification.
    pub(in crate::execute) fn silently<R>(&mut self, change: impl FnOnce(&mut Self) -> R) -> R {
        let event = self.event.take();
        let result = change(self);
        self.event = event;
        result
    }

    /// Makes an argument the value of a key, whatever the key held. Unless it is small, it stays in
    /// the log. Only a coordinator's copies can refuse it.
    #[inline]
    pub(in crate::execute) fn set_string(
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
    pub(in crate::execute) fn put_string(&mut self, key: &[u8], bytes: Vec<u8>) {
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
    pub(in crate::execute) fn deciding_bytes(&self, key: &[u8]) -> Option<Bytes<'_>> {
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
    pub(in crate::execute) fn edit_string<R>(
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
    pub(in crate::execute) fn edit<R>(
        &mut self,
        key: &[u8],
        kind: Kind,
        edit: impl FnOnce(&mut Editor<'_>) -> Result<R, CommandError>,
    ) -> Result<R, Stop> {
        let (mut edit, mut result) = (Some(edit), None);
        self.edit_rows(key, kind, &mut |editor| {
            result = edit.take().map(|edit| edit(editor));
            let has_failed = matches!(result, Some(Err(_)));
            debug_assert!(!has_failed || !editor.is_changed(), "an error changes nothing");
        })?;
        Ok(result.expect("every collection is edited")?)
    }

    /// The part of [`Keys::edit`] that is the same for all commands.
    fn edit_rows(
        &mut self,
        key: &[u8],
        kind: Kind,
        edit: &mut dyn FnMut(&mut Editor<'_>),
    ) -> Result<(), Stop> {
        let is_new = self.collection(key, kind)?.is_empty();
        let (mut is_changed, mut is_emptied) = (false, false);
        let mut edit = |editor: &mut Editor<'_>| {
            edit(editor);
            (is_changed, is_emptied) = (editor.is_changed(), editor.is_empty());
        };
        let (mut version, view) = (self.origin().index, self.view);
        if planted(Bug::SweepKeepsVersion) && view.op == Op::ExpireFields {
            version = self.entry(key)?.map_or(version, |it| it.0.version);
        }
        match self.items_mut() {
            ItemsMut::Bucket(bucket) => {
                bucket.edit_in((view.slot_of(key), key), (kind, version), &mut |item, garbage| {
                    item.edit(version, garbage, None, &mut edit);
                });
                if view.op.is_sweep() && is_changed && is_emptied {
                    bucket.note_last_field_expired();
                }
            }
            ItemsMut::Copies(copies) => copies.edit(key, kind, edit),
        }
        if is_changed {
            self.note_value(key, is_new);
            if is_emptied {
                self.note(EventName::Del, key);
            }
        }
        Ok(())
    }

    /// Puts a collection in place of whatever a key holds, and of its expiry. An empty one removes
    /// the key.
    pub(in crate::execute) fn store(&mut self, key: &[u8], collection: Collection) {
        if collection.is_empty() {
            self.remove(key);
        } else {
            let old = self.insert(key, Item::of_collection(key, collection, self.origin().index));
            self.values.get_mut().forget(old.as_ref());
        }
    }

    /// Sets the expiry of an existing key (0: none), or removes the key for `None`.
    pub(in crate::execute) fn set_expiry(&mut self, key: &[u8], deadline: Option<u64>) {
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
    pub(in crate::execute) fn remove(&mut self, key: &[u8]) -> bool {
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

    /// As [`Keys::remove`], for a client that discards the key, and so the jobs of a queue.
    #[inline]
    pub(in crate::execute) fn delete(&mut self, key: &[u8]) -> bool {
        if self.holds().is_some_and(|holds| holds.may_have(key)) {
            self.change_holds(|holds| holds.purge(key));
        }
        self.remove(key)
    }

    /// The holds of the bucket; `None` on a coordinator's copies.
    #[inline]
    pub(in crate::execute) const fn holds(&self) -> Option<&Holds> {
        if let Items::Bucket(bucket) = &self.items { Some(&bucket.tables().holds) } else { None }
    }

    pub(in crate::execute) fn change_holds<R>(
        &mut self,
        change: impl FnOnce(&mut Holds) -> R,
    ) -> Option<R> {
        let ItemsMut::Bucket(bucket) = self.items_mut() else { return None };
        Some(bucket.change_tables(|tables| change(&mut tables.holds)))
    }

    /// Gives `destination` the value and the expiry of `source`, which exists. Only for an
    /// operation on a coordinator: in a bucket, a value in the log belongs to one key.
    pub(in crate::execute) fn transfer(
        &mut self,
        source: &[u8],
        destination: &[u8],
        how: Transfer,
    ) {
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
    pub(in crate::execute) fn rename_collection(&mut self, source: &[u8], destination: &[u8]) {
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
