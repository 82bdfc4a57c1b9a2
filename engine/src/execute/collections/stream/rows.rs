//! The rows of a stream, which are stored in files (`docs/internals/collections.md`).
//!
//! | tag | row | sorted by | then |
//! |---|---|---|---|
//! | 0 | [`Head`] | | last id, greatest deleted id, entries added, last serial |
//! | 1 | [`Group`] | name | serial, last delivered id, entries read |
//! | 2 | [`Consumer`] | group, name | serial, seen time, active time |
//! | 3 | name of a consumer | group, consumer | name |
//! | 4 | [`Pending`] | group, id | consumer, delivery time, deliveries |
//! | 5 | owner of a pending entry | group, consumer, id | |
//! | 6 | [`Entry`] | id | fields and values, each after its length in LEB128 |
//!
//! Ids take 16 bytes and numbers 8, big-endian; -1 stands for an unknown count or time. A name that
//! rows are sorted by has 255 after each zero byte and ends with two zeros, which keeps the order
//! of names. Other rows refer to groups and consumers by [`Serial`], so that a pending entry has
//! the same size whatever their names are.

use smallvec::SmallVec;

use crate::Reply;
use crate::command::stream_id::StreamId;
use crate::store::collection::{put_number, take_row};

/// The first byte of a row.
#[derive(Clone, Copy, Debug)]
pub(super) enum Tag {
    Head = 0,
    Group = 1,
    Consumer = 2,
    ConsumerName = 3,
    Pending = 4,
    Owner = 5,
    Entry = 6,
}

/// Identifies a group or a consumer within its stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Serial(i64);

impl Serial {
    pub(super) const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A row, or the beginning of one, as it is being written.
#[derive(Clone, Debug)]
pub(super) struct Row(SmallVec<[u8; 128]>);

impl Row {
    pub(super) fn new(tag: Tag) -> Self {
        Self(SmallVec::from_slice(&[tag as u8]))
    }

    /// The beginning of a group's rows with this tag.
    pub(super) fn of_group(tag: Tag, group: Serial) -> Self {
        Self::new(tag).serial(group)
    }

    /// The beginning of a consumer's rows with this tag.
    pub(super) fn of_consumer(tag: Tag, group: Serial, consumer: Serial) -> Self {
        Self::of_group(tag, group).serial(consumer)
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub(super) fn id(self, id: StreamId) -> Self {
        self.bytes(&id.to_bytes())
    }

    pub(super) fn name(mut self, name: &[u8]) -> Self {
        for part in name.split_inclusive(|&byte| byte == 0) {
            self.0.extend_from_slice(part);
            self.0.extend(part.ends_with(&[0]).then_some(u8::MAX));
        }
        self.bytes(&[0, 0])
    }

    /// The least bytes that sort after all rows which begin with these.
    pub(super) fn successor(mut self) -> Self {
        let last = self.0.iter().rposition(|&byte| byte < u8::MAX).expect("a tag is below 255");
        self.0.truncate(last + 1);
        self.0[last] += 1;
        self
    }

    fn number(self, number: i64) -> Self {
        self.bytes(&number.to_be_bytes())
    }

    fn serial(self, serial: Serial) -> Self {
        self.number(serial.0)
    }

    fn string(mut self, bytes: &[u8]) -> Self {
        put_number(bytes.len(), &mut self.0);
        self.bytes(bytes)
    }
}

/// Reads the fixed fields of a row from its end, which needs no search for the end of a name.
struct Backwards<'a>(&'a [u8]);

impl Backwards<'_> {
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let (rest, field) = self.0.split_last_chunk().expect("a row has the fields of its tag");
        self.0 = rest;
        *field
    }

    fn id(&mut self) -> StreamId {
        StreamId::from_bytes(self.take())
    }

    fn number(&mut self) -> i64 {
        i64::from_be_bytes(self.take())
    }

    fn optional(&mut self) -> Option<i64> {
        Some(self.number()).filter(|&number| number != -1)
    }

    fn serial(&mut self) -> Serial {
        Serial(self.number())
    }
}

/// The name in the row of a [`Group`].
pub(super) fn group_name(row: &[u8]) -> Vec<u8> {
    leading_name(&row[1..])
}

/// The name in the row of a [`Consumer`].
pub(super) fn consumer_name(row: &[u8]) -> Vec<u8> {
    leading_name(&row[1 + size_of::<Serial>()..])
}

fn leading_name(mut bytes: &[u8]) -> Vec<u8> {
    let mut name = Vec::new();
    while let [0, u8::MAX, rest @ ..] | [1..=u8::MAX, rest @ ..] = bytes {
        name.push(bytes[0]);
        bytes = rest;
    }
    name
}

/// The consumer and the name in a row with [`Tag::ConsumerName`].
pub(super) fn named_consumer(row: &[u8]) -> (Serial, &[u8]) {
    let (prefix, name) = row.split_at(1 + 2 * size_of::<Serial>());
    (Backwards(prefix).serial(), name)
}

/// The id in a row with [`Tag::Owner`].
pub(super) fn owned_id(row: &[u8]) -> StreamId {
    Backwards(row).id()
}

/// The first row. Every stream has it, so one without entries still exists.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Head {
    /// New entries must have a greater id.
    pub(super) last_id: StreamId,
    /// The greatest id that `XDEL` has deleted. Trimming leaves it alone.
    pub(super) max_deleted_id: StreamId,
    pub(super) entries_added: i64,
    pub(super) last_serial: Serial,
}

impl Head {
    pub(super) fn encode(&self) -> Row {
        let ids = Row::new(Tag::Head).id(self.last_id).id(self.max_deleted_id);
        ids.number(self.entries_added).serial(self.last_serial)
    }

    pub(super) fn decode(row: &[u8]) -> Self {
        let mut fields = Backwards(row);
        let (last_serial, entries_added) = (fields.serial(), fields.number());
        let (max_deleted_id, last_id) = (fields.id(), fields.id());
        Self { last_id, max_deleted_id, entries_added, last_serial }
    }
}

/// A consumer group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Group {
    pub(super) serial: Serial,
    pub(super) last_delivered_id: StreamId,
    /// How many entries were ever added up to that id, if it is known.
    pub(super) entries_read: Option<i64>,
}

impl Group {
    pub(super) fn prefix(name: &[u8]) -> Row {
        Row::new(Tag::Group).name(name)
    }

    pub(super) fn encode(&self, prefix: Row) -> Row {
        let row = prefix.serial(self.serial).id(self.last_delivered_id);
        row.number(self.entries_read.unwrap_or(-1))
    }

    pub(super) fn decode(row: &[u8]) -> Self {
        let mut fields = Backwards(row);
        let (entries_read, last_delivered_id) = (fields.optional(), fields.id());
        Self { serial: fields.serial(), last_delivered_id, entries_read }
    }
}

/// A consumer of a group. Times are Unix times.
#[derive(Clone, Copy, Debug)]
pub(super) struct Consumer {
    pub(super) serial: Serial,
    /// When it last tried to read or claim.
    pub(super) seen_ms: i64,
    /// When an entry last became pending for it.
    pub(super) active_ms: Option<i64>,
}

impl Consumer {
    pub(super) fn prefix(group: Serial, name: &[u8]) -> Row {
        Row::of_group(Tag::Consumer, group).name(name)
    }

    pub(super) fn encode(&self, prefix: Row) -> Row {
        prefix.serial(self.serial).number(self.seen_ms).number(self.active_ms.unwrap_or(-1))
    }

    pub(super) fn decode(row: &[u8]) -> Self {
        let mut fields = Backwards(row);
        let (active_ms, seen_ms) = (fields.optional(), fields.number());
        Self { serial: fields.serial(), seen_ms, active_ms }
    }
}

/// The last delivery of an entry to a group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    /// Unix time.
    pub(super) at_ms: i64,
    /// How often the entry has been delivered.
    pub(super) count: i64,
}

impl Delivery {
    pub(super) const fn first(at_ms: i64) -> Self {
        Self { at_ms, count: 1 }
    }

    pub(super) const fn repeated(self, at_ms: i64) -> Self {
        Self { at_ms, count: self.count.saturating_add(1) }
    }

    /// It is 0 if the wall clock has gone back.
    pub(super) fn idle_ms(self, now_ms: i64) -> i64 {
        now_ms.saturating_sub(self.at_ms).max(0)
    }
}

/// An entry that was delivered and not acknowledged. The entry itself may have been deleted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pending {
    pub(super) id: StreamId,
    pub(super) consumer: Serial,
    pub(super) delivery: Delivery,
}

impl Pending {
    pub(super) fn prefix(group: Serial, id: StreamId) -> Row {
        Row::of_group(Tag::Pending, group).id(id)
    }

    pub(super) fn encode(&self, prefix: Row) -> Row {
        prefix.serial(self.consumer).number(self.delivery.at_ms).number(self.delivery.count)
    }

    /// The row by which its consumer finds it.
    pub(super) fn owner_row(&self, group: Serial) -> Row {
        Row::of_consumer(Tag::Owner, group, self.consumer).id(self.id)
    }

    pub(super) fn decode(row: &[u8]) -> Self {
        let mut fields = Backwards(row);
        let (count, at_ms, consumer) = (fields.number(), fields.number(), fields.serial());
        Self { id: fields.id(), consumer, delivery: Delivery { at_ms, count } }
    }
}

/// An entry of the stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    pub(super) id: StreamId,
    strings: &'a [u8],
}

impl<'a> Entry<'a> {
    pub(super) fn prefix(id: StreamId) -> Row {
        Row::new(Tag::Entry).id(id)
    }

    /// `strings` are fields and values in turn.
    pub(super) fn encode(id: StreamId, strings: impl Iterator<Item = &'a [u8]>) -> Row {
        strings.fold(Self::prefix(id), Row::string)
    }

    pub(super) fn decode(row: &'a [u8]) -> Self {
        let (id, strings) = row[1..].split_first_chunk().expect("an entry has an id");
        Self { id: StreamId::from_bytes(*id), strings }
    }

    /// Fields and values in turn.
    pub(super) fn strings(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.strings;
        std::iter::from_fn(move || take_row(&mut rest))
    }

    /// Its id, and the list of its fields and values.
    pub(super) fn reply(self) -> Reply {
        let strings = self.strings().map(|bytes| Reply::Bulk(bytes.to_vec())).collect();
        Reply::Array(vec![self.id.into(), Reply::Array(strings)])
    }
}
