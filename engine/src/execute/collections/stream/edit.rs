//! Changes of a stream. None can fail, and each keeps the rows that refer to each other in step.

use std::ops::Range;

use super::rows::{Consumer, Entry, Group, Head, Pending, Row, Serial, Tag};
use super::view::{ALL, Stream};
use crate::EventName;
use crate::command::stream_id::StreamId;
use crate::execute::keys::Keys;
use crate::execute::stop::Stop;
use crate::store::{Editor, Kind};

/// Changes the stream of a key.
pub(super) fn edit<R>(
    keys: &mut Keys<'_>,
    key: &[u8],
    change: impl FnOnce(&mut StreamEditor<'_, '_>) -> R,
) -> Result<R, Stop> {
    keys.edit(key, Kind::Stream, |rows| Ok(change(&mut StreamEditor(rows))))
}

/// As [`edit`], for a change that creates a consumer of a group unless it exists.
pub(super) fn edit_as_consumer<R>(
    keys: &mut Keys<'_>,
    key: &[u8],
    (group, name): (Serial, &[u8]),
    change: impl FnOnce(&mut StreamEditor<'_, '_>) -> R,
) -> Result<R, Stop> {
    let (is_new, result) =
        edit(keys, key, |stream| (stream.view().consumer(group, name).is_none(), change(stream)))?;
    if is_new {
        keys.notify(EventName::XGroupCreateConsumer, key);
    }
    Ok(result)
}

pub(super) struct StreamEditor<'a, 'b>(pub(super) &'a mut Editor<'b>);

impl StreamEditor<'_, '_> {
    pub(super) fn view(&self) -> Stream<'_> {
        Stream(self.0)
    }

    /// It creates a missing stream.
    pub(super) fn put_head(&mut self, head: Head) {
        self.put(Row::new(Tag::Head), |_| head.encode());
    }

    /// Adds an entry whose id is greater than all others.
    pub(super) fn append<'s>(&mut self, id: StreamId, strings: impl Iterator<Item = &'s [u8]>) {
        let head = self.view().head();
        assert!(id > head.last_id, "id {id} is not after {}", head.last_id);
        let entries_added = head.entries_added.saturating_add(1);
        self.put_head(Head { last_id: id, entries_added, ..head });
        self.0.insert(self.0.len(), Entry::encode(id, strings).as_bytes());
    }

    /// Adds entries with ascending ids after all others. The caller then puts a head for them.
    pub(super) fn append_all<'s>(
        &mut self,
        entries: impl Iterator<Item = (StreamId, impl Iterator<Item = &'s [u8]>)>,
    ) {
        if !self.view().exists() {
            self.put_head(Head::default());
        }
        let rows = Vec::from_iter(entries.map(|(id, strings)| Entry::encode(id, strings)));
        self.0.insert_all(self.0.len(), &Vec::from_iter(rows.iter().map(Row::as_bytes)));
    }

    /// Returns whether there was such an entry.
    pub(super) fn remove_entry(&mut self, id: StreamId) -> bool {
        self.remove_row(&Entry::prefix(id))
    }

    /// Removes the first `count` entries, of which there are as many.
    pub(super) fn remove_oldest(&mut self, count: usize) {
        let first = self.view().entry_ranks().start;
        self.remove_ranks(first..first + count);
    }

    /// It creates a missing stream.
    pub(super) fn new_serial(&mut self) -> Serial {
        let head = self.view().head();
        let last_serial = head.last_serial.next();
        self.put_head(Head { last_serial, ..head });
        last_serial
    }

    pub(super) fn put_group(&mut self, name: &[u8], group: Group) {
        self.put(Group::prefix(name), |prefix| group.encode(prefix));
    }

    pub(super) fn remove_group(&mut self, name: &[u8], group: Serial) {
        self.remove_row(&Group::prefix(name));
        for tag in [Tag::Consumer, Tag::ConsumerName, Tag::Pending, Tag::Owner] {
            self.remove_all(Row::of_group(tag, group));
        }
    }

    /// Notes that a consumer has called, and creates it if it is new. `is_active`: it gets entries.
    pub(super) fn see_consumer(
        &mut self,
        group: Serial,
        name: &[u8],
        now_ms: i64,
        is_active: bool,
    ) -> Serial {
        self.put_consumer(group, name, now_ms, |old| if is_active { Some(now_ms) } else { old })
    }

    /// Sets the times of a consumer, and creates it if it is new. `active_ms` gets the old time.
    pub(super) fn put_consumer(
        &mut self,
        group: Serial,
        name: &[u8],
        seen_ms: i64,
        active_ms: impl FnOnce(Option<i64>) -> Option<i64>,
    ) -> Serial {
        let old = self.view().consumer(group, name);
        let serial = old.map_or_else(|| self.new_serial(), |old| old.serial);
        if old.is_none() {
            self.put(Row::of_consumer(Tag::ConsumerName, group, serial), |row| row.bytes(name));
        }
        let active_ms = active_ms(old.and_then(|old| old.active_ms));
        let consumer = Consumer { serial, seen_ms, active_ms };
        self.put(Consumer::prefix(group, name), |prefix| consumer.encode(prefix));
        serial
    }

    /// Removes a consumer, and its pending entries one by one.
    pub(super) fn remove_consumer(&mut self, group: Serial, name: &[u8], consumer: Serial) {
        let ids: Vec<_> = self.view().pending_for(group, consumer, ALL).map(|it| it.id).collect();
        for id in ids {
            self.remove_row(&Pending::prefix(group, id));
        }
        self.remove_all(Row::of_consumer(Tag::Owner, group, consumer));
        self.remove_row(&Row::of_consumer(Tag::ConsumerName, group, consumer));
        self.remove_row(&Consumer::prefix(group, name));
    }

    /// Makes an entry pending for a consumer, and takes it from any other.
    pub(super) fn put_pending(&mut self, group: Serial, pending: Pending) {
        let old = self.view().pending(group, pending.id);
        if let Some(old) = old.filter(|old| old.consumer != pending.consumer) {
            self.remove_row(&old.owner_row(group));
        }
        self.put(pending.owner_row(group), |row| row);
        self.put(Pending::prefix(group, pending.id), |prefix| pending.encode(prefix));
    }

    /// Returns whether the entry was pending.
    pub(super) fn remove_pending(&mut self, group: Serial, id: StreamId) -> bool {
        let Some(pending) = self.view().pending(group, id) else { return false };
        self.remove_row(&pending.owner_row(group));
        self.remove_row(&Pending::prefix(group, id))
    }

    /// Inserts or replaces the row that begins with `prefix`. An equal row is left alone, so that
    /// the key keeps its version.
    fn put(&mut self, prefix: Row, complete: impl FnOnce(Row) -> Row) {
        let found = self.0.find(prefix.as_bytes());
        let row = complete(prefix);
        match found {
            Ok((_, old)) if old == row.as_bytes() => {}
            Ok((rank, _)) => self.0.replace(rank, row.as_bytes()),
            Err(rank) => self.0.insert(rank, row.as_bytes()),
        }
    }

    fn remove_row(&mut self, prefix: &Row) -> bool {
        let Ok((rank, _)) = self.0.find(prefix.as_bytes()) else { return false };
        self.0.remove(rank..rank + 1);
        true
    }

    fn remove_all(&mut self, prefix: Row) {
        self.remove_ranks(self.view().ranks(prefix));
    }

    fn remove_ranks(&mut self, ranks: Range<usize>) {
        if !ranks.is_empty() {
            self.0.remove(ranks);
        }
    }
}
