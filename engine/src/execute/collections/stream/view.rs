//! Lookups in a stream. Each takes logarithmic time, and counts are differences of ranks.

use std::ops::{Range, RangeInclusive};

use super::rows::{Consumer, Entry, Group, Head, Pending, Row, Serial, Tag};
use super::rows::{consumer_name, group_name, owned_id};
use crate::command::stream_id::StreamId;
use crate::execute::keys::Keys;
use crate::execute::stop::Stop;
use crate::store::{Collection, Kind};

/// An interval of ids.
pub(super) type Ids = RangeInclusive<StreamId>;

pub(super) const ALL: Ids = StreamId::ZERO..=StreamId::MAX;

/// The ids that are greater than `id`.
pub(super) fn after(id: StreamId) -> Ids {
    id.next().map_or(StreamId::MAX..=StreamId::ZERO, |next| next..=StreamId::MAX)
}

/// The rows of a stream; none if its key is missing.
#[derive(Clone, Copy)]
pub(super) struct Stream<'a>(pub(super) &'a Collection);

impl<'a> Stream<'a> {
    pub(super) fn of(keys: &'a Keys<'_>, key: &[u8]) -> Result<Self, Stop> {
        keys.collection(key, Kind::Stream).map(Self)
    }

    pub(super) fn exists(self) -> bool {
        !self.0.is_empty()
    }

    pub(super) fn head(self) -> Head {
        if self.exists() { Head::decode(self.0.row(0)) } else { Head::default() }
    }

    /// The ranks of all entries, which are the last rows.
    pub(super) fn entry_ranks(self) -> Range<usize> {
        self.0.rank_of(Row::new(Tag::Entry).as_bytes())..self.0.len()
    }

    /// The number of entries.
    pub(super) fn len(self) -> usize {
        self.entry_ranks().len()
    }

    pub(super) fn entry(self, id: StreamId) -> Option<Entry<'a>> {
        self.find(&Entry::prefix(id)).map(Entry::decode)
    }

    pub(super) fn entries(
        self,
        ids: Ids,
    ) -> impl DoubleEndedIterator<Item = Entry<'a>> + ExactSizeIterator {
        self.0.range(self.ranks_within(Row::new(Tag::Entry), ids)).map(Entry::decode)
    }

    /// The id of the first entry; `0-0` if there is none.
    pub(super) fn first_id(self) -> StreamId {
        self.entries(ALL).next().map_or(StreamId::ZERO, |entry| entry.id)
    }

    pub(super) fn group(self, name: &[u8]) -> Option<Group> {
        self.find(&Group::prefix(name)).map(Group::decode)
    }

    /// In the order of their names.
    pub(super) fn groups(self) -> impl ExactSizeIterator<Item = (Vec<u8>, Group)> {
        let rows = self.0.range(self.ranks(Row::new(Tag::Group)));
        rows.map(|row| (group_name(row), Group::decode(row)))
    }

    pub(super) fn consumer(self, group: Serial, name: &[u8]) -> Option<Consumer> {
        self.find(&Consumer::prefix(group, name)).map(Consumer::decode)
    }

    /// In the order of their names.
    pub(super) fn consumers(
        self,
        group: Serial,
    ) -> impl ExactSizeIterator<Item = (Vec<u8>, Consumer)> {
        let rows = self.0.range(self.ranks(Row::of_group(Tag::Consumer, group)));
        rows.map(|row| (consumer_name(row), Consumer::decode(row)))
    }

    /// The name of the consumer of a pending entry.
    pub(super) fn owner_name(self, group: Serial, pending: Pending) -> &'a [u8] {
        let prefix = Row::of_consumer(Tag::ConsumerName, group, pending.consumer);
        &self.find(&prefix).expect("a pending entry has a consumer")[prefix.as_bytes().len()..]
    }

    pub(super) fn pending(self, group: Serial, id: StreamId) -> Option<Pending> {
        self.find(&Pending::prefix(group, id)).map(Pending::decode)
    }

    pub(super) fn pending_in_group(
        self,
        group: Serial,
        ids: Ids,
    ) -> impl DoubleEndedIterator<Item = Pending> + ExactSizeIterator {
        let ranks = self.ranks_within(Row::of_group(Tag::Pending, group), ids);
        self.0.range(ranks).map(Pending::decode)
    }

    pub(super) fn pending_for(
        self,
        group: Serial,
        consumer: Serial,
        ids: Ids,
    ) -> impl ExactSizeIterator<Item = Pending> {
        let ranks = self.ranks_within(Row::of_consumer(Tag::Owner, group, consumer), ids);
        let pending = move |row| self.pending(group, owned_id(row));
        self.0.range(ranks).map(move |row| pending(row).expect("an owned entry is pending"))
    }

    /// The ranks of the rows that begin with `prefix`.
    pub(super) fn ranks(self, prefix: Row) -> Range<usize> {
        self.0.rank_of(prefix.as_bytes())..self.0.rank_of(prefix.successor().as_bytes())
    }

    /// The ranks of the rows that begin with `prefix` and one of the ids.
    fn ranks_within(self, prefix: Row, ids: Ids) -> Range<usize> {
        let start = self.0.rank_of(prefix.clone().id(*ids.start()).as_bytes());
        start..self.0.rank_of(prefix.id(*ids.end()).successor().as_bytes()).max(start)
    }

    fn find(self, prefix: &Row) -> Option<&'a [u8]> {
        self.0.find(prefix.as_bytes()).ok().map(|(_, row)| row)
    }
}
