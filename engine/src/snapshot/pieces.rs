//! The wire and log format of bucket snapshots, as in `State` records and in Raft snapshots.
//!
//! A snapshot of a bucket is a begin, pieces with items and tables, and an end with a digest,
//! all naming the bucket and the index they stand for. Little-endian; each is one payload. Whoever
//! receives one writes long values as records of their own, right before the piece they came in;
//! the piece in its log only has their length.

use std::collections::VecDeque;

use coracle_raft::{LogIndex, LogLocation, LogPosition, Payload, Term};
use hashbrown::HashMap;

use crate::planted::{Bug, planted};
use crate::snapshot::consistency_state::{ConsistencyState, Standing};
use crate::snapshot::items::write_rows;
pub(crate) use crate::snapshot::items::{Items, Malformed, PieceItem, PieceValue};
use crate::store::{
    Bucket, DropQueue, Item, LiveBytes, LogClock, Part, SMALL_VALUE_BYTES, Staged, Tables, Value,
    ValueRef, ViewId, item_digest,
};
use crate::values::bytes::{checksummed, take, take_u64};
use crate::values::cache::Cache;
use crate::values::located::{Located, Wanted};
use crate::{BucketId, FeatureLevel, Slice};

/// Bytes of items in one piece of a snapshot.
pub(crate) const PIECE_BYTES: usize = 256 << 10;

const BEGIN: u8 = 1;
const ITEMS: u8 = 2;
const END: u8 = 3;
const BASE: u8 = 4;
const STANDING: u8 = 5;
/// A begin in a group with log time: by how much the wall clock is ahead of it comes last, i64.
const BEGIN_WITH_LOG_TIME: u8 = 6;
const TABLES: u8 = 7;
/// A begin comes after this kind and the sender's feature level, u16.
const WITH_LEVEL: u8 = 8;
const SKIPPED: u8 = 9;
const SPLIT: u8 = 10;

/// More than the tables of one bucket can have.
const TABLES_BYTES_MAX: usize = 256 << 20;

/// The header of a bucket snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Begin {
    pub(crate) bucket: BucketId,
    /// The last entry whose effect is in it.
    pub(crate) at: LogPosition,
    /// The group's log clock there.
    pub(crate) clock: LogClock,
    /// Items that follow.
    pub(crate) count: u64,
    /// The feature level of its sender: the bucket may hold anything of it.
    pub(crate) level: Option<FeatureLevel>,
}

/// One payload of a snapshot.
#[derive(Debug)]
pub(crate) enum Piece<'a> {
    Begin(Begin),
    /// Some items of the bucket.
    Items {
        bucket: BucketId,
        index: LogIndex,
        items: Items<'a>,
    },
    /// The next bytes of the bucket's session table.
    Tables {
        bucket: BucketId,
        index: LogIndex,
        bytes: &'a [u8],
    },
    /// The snapshot is whole if the items and tables add up to this.
    End {
        bucket: BucketId,
        index: LogIndex,
        digest: u64,
    },
    /// The group's membership as of the entry its log starts after.
    Base {
        base: LogPosition,
        membership: &'a [u8],
    },
    /// No part of a snapshot: the result of this replica's last consistency check.
    Standing(ConsistencyState),
    /// No part of a snapshot: this replica has skipped the write at this index.
    Skipped(LogIndex),
    /// No part of a snapshot: this replica has handed buckets to new groups at this entry.
    Split(LogPosition),
}

impl<'a> Piece<'a> {
    /// Decodes an untrusted payload.
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let [WITH_LEVEL, low, high, rest @ ..] = bytes else {
            return Self::read(bytes).ok_or(Malformed);
        };
        let Some(Self::Begin(begin)) = Self::read(rest) else { return Err(Malformed) };
        let level = Some(FeatureLevel::new(u16::from_le_bytes([*low, *high])));
        Ok(Self::Begin(Begin { level, ..begin }))
    }

    fn read(mut rest: &'a [u8]) -> Option<Self> {
        let bytes = &mut rest;
        let kind = *bytes.split_off_first()?;
        let bucket = |bytes: &mut &[u8]| take(bytes).map(u16::from_le_bytes).map(BucketId);
        let position = |bytes: &mut &[u8]| {
            let (term, index) = (Term::new(take_u64(bytes)?), LogIndex::new(take_u64(bytes)?));
            Some(LogPosition { term, index })
        };
        let piece = match kind {
            BEGIN | BEGIN_WITH_LOG_TIME => {
                let (bucket, at) = (bucket(bytes)?, position(bytes)?);
                let (log, count) = (take_u64(bytes)?, take_u64(bytes)?);
                let timed = kind == BEGIN_WITH_LOG_TIME;
                let ahead = if timed { Some(take_u64(bytes)?.cast_signed()) } else { None };
                Self::Begin(Begin {
                    bucket,
                    at,
                    clock: LogClock { log, ahead },
                    count,
                    level: None,
                })
            }
            ITEMS => {
                let (bucket, index) = (bucket(bytes)?, LogIndex::new(take_u64(bytes)?));
                return Some(Self::Items { bucket, index, items: Items { rest } });
            }
            TABLES => {
                let (bucket, index) = (bucket(bytes)?, LogIndex::new(take_u64(bytes)?));
                return Some(Self::Tables { bucket, index, bytes: rest });
            }
            END => Self::End {
                bucket: bucket(bytes)?,
                index: LogIndex::new(take_u64(bytes)?),
                digest: take_u64(bytes)?,
            },
            BASE => {
                let base = position(bytes)?;
                return Some(Self::Base { base, membership: rest });
            }
            SPLIT => Self::Split(position(bytes)?),
            SKIPPED => Self::Skipped(LogIndex::new(take_u64(bytes)?)),
            STANDING => {
                let standing = Standing::from_code(*bytes.split_off_first()?)?;
                Self::Standing(ConsistencyState {
                    standing,
                    index: LogIndex::new(take_u64(bytes)?),
                })
            }
            _ => return None,
        };
        rest.is_empty().then_some(piece)
    }
}

impl Begin {
    pub(crate) fn encode(&self) -> Payload {
        let (at, LogClock { log, ahead }) = (self.at, self.clock);
        let mut bytes = Vec::with_capacity(46);
        if let Some(level) = self.level {
            bytes.push(WITH_LEVEL);
            bytes.extend_from_slice(&level.get().to_le_bytes());
        }
        bytes.push(if ahead.is_some() { BEGIN_WITH_LOG_TIME } else { BEGIN });
        bytes.extend_from_slice(&self.bucket.0.to_le_bytes());
        for word in [at.term.get(), at.index.get(), log, self.count] {
            bytes.extend_from_slice(&word.to_le_bytes());
        }
        bytes.extend(ahead.iter().flat_map(|ahead| ahead.to_le_bytes()));
        checksummed(&bytes)
    }
}

/// Encodes the end of a bucket's snapshot.
pub(crate) fn encode_end(bucket: BucketId, index: LogIndex, digest: u64) -> Payload {
    let mut bytes = piece_head(END, bucket, index, 19);
    bytes.extend_from_slice(&digest.to_le_bytes());
    checksummed(&bytes)
}

/// Encodes the membership as of a log's base.
pub(crate) fn encode_base(base: LogPosition, membership: &Payload) -> Payload {
    let mut bytes = Vec::with_capacity(17 + membership.len());
    bytes.push(BASE);
    bytes.extend_from_slice(&base.term.get().to_le_bytes());
    bytes.extend_from_slice(&base.index.get().to_le_bytes());
    bytes.extend_from_slice(membership.bytes());
    checksummed(&bytes)
}

/// Encodes the result of a consistency check.
pub(crate) fn encode_standing(ConsistencyState { standing, index }: ConsistencyState) -> Payload {
    let mut bytes = vec![STANDING, standing as u8];
    bytes.extend_from_slice(&index.get().to_le_bytes());
    checksummed(&bytes)
}

/// Encodes the index of a write that was skipped.
pub(crate) fn encode_skipped(index: LogIndex) -> Payload {
    checksummed(&[&[SKIPPED][..], &index.get().to_le_bytes()].concat())
}

/// Encodes the entry at which a replica has split.
pub(crate) fn encode_split(LogPosition { term, index }: LogPosition) -> Payload {
    checksummed(&[&[SPLIT][..], &term.get().to_le_bytes(), &index.get().to_le_bytes()].concat())
}

/// The head of a piece with items or tables, or of an end, with room for `capacity` bytes in all.
fn piece_head(kind: u8, bucket: BucketId, index: LogIndex, capacity: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(capacity);
    bytes.push(kind);
    bytes.extend_from_slice(&bucket.0.to_le_bytes());
    bytes.extend_from_slice(&index.get().to_le_bytes());
    bytes
}

/// Encodes a piece for its receiver's log, where long values are records of their own.
pub(crate) fn without_long_values(
    bucket: BucketId,
    index: LogIndex,
    mut items: Items<'_>,
) -> Result<Payload, Malformed> {
    let mut piece = piece_head(ITEMS, bucket, index, items.rest.len().min(64 << 10));
    while let Some(mut item) = items.next()? {
        if let PieceValue::Here(value) = item.value
            && value.len() > SMALL_VALUE_BYTES
        {
            item.value = PieceValue::Apart(u32::try_from(value.len()).map_err(|_| Malformed)?);
        }
        item.write(&mut piece);
    }
    Ok(checksummed(&piece))
}

/// Room for what an item has in a piece beside key and value, and for the head of the piece.
const ITEM_BYTES: usize = 40;
/// Items of a piece, about, at most: small ones cost time, not bytes.
const PIECE_KEYS: usize = 512;
/// Parts of the bucket that are read for a piece, at most: of one that has changed much since, many
/// give nothing.
const PIECE_PARTS: usize = 8;

/// Produces the pieces of a snapshot of one bucket, as of one index.
#[derive(Debug)]
pub(crate) struct SnapshotReader {
    pub(crate) begin: Begin,
    /// What is left of the bucket; `None` once all was taken.
    view: Option<ViewId>,
    /// What comes next.
    items: VecDeque<Item>,
    /// The rows of the first of them that earlier pieces have.
    rows_sent: usize,
    /// What is left of the tables, which follow the items.
    tables: VecDeque<u8>,
    digest: u64,
    live: LiveBytes,
    /// Values of the next piece that were read from the disk.
    fetched: HashMap<LogLocation, Payload, ahash::RandomState>,
}

impl SnapshotReader {
    /// Begins with what is in `bucket` now, where `at` is the last entry that has changed it.
    pub(crate) fn new(bucket: &mut Bucket, at: LogPosition, clock: LogClock) -> Self {
        let count = bucket.totals().keys as u64;
        let begin = Begin { bucket: bucket.id, at, clock, count, level: None };
        let hasher = ahash::RandomState::with_seeds(at.index.get(), 1, 2, 3);
        let fetched = HashMap::with_hasher(hasher);
        let view = Some(bucket.begin_view(at.index));
        let items = bucket.tables().items().collect();
        let (tables, digest) = (bucket.tables().encode().into(), bucket.tables().digest());
        let live = bucket.live().clone();
        Self { begin, view, items, rows_sent: 0, tables, digest, live, fetched }
    }

    /// Before the first piece; only planted bugs do that.
    pub(crate) fn replace_tables(&mut self, tables: &Tables) {
        (self.tables, self.digest) = (tables.encode().into(), tables.digest());
    }

    /// Takes the items of a piece of about `bytes_max` from the bucket, to be called before each:
    /// there may be [`Part::More`] to read before there is one, or it is [`Part::Lost`].
    pub(crate) fn fill(&mut self, bucket: &mut Bucket, bytes_max: usize) -> Part {
        for _ in 0..PIECE_PARTS {
            let Some(view) = &self.view else { break };
            let (count, is_short) = (self.items.len(), self.items.len() < PIECE_KEYS);
            if !is_short || self.next_items(bytes_max).count() < count {
                break;
            }
            let items = &mut self.items;
            match bucket.read_view(view, PIECE_KEYS - count, &mut |item| {
                items.push_back(item.clone());
            }) {
                Part::More => {}
                Part::Last => self.view = None,
                Part::Lost => return Part::Lost,
            }
        }
        let is_ready = self.view.is_none() || !self.items.is_empty();
        if is_ready { Part::Last } else { Part::More }
    }

    /// Lets go of the bucket before everything was taken.
    pub(crate) fn end(self, bucket: &mut Bucket, drops: &mut DropQueue) {
        if let Some(view) = &self.view {
            bucket.end_view(view, drops);
        }
    }

    /// The segments that it refers to.
    pub(crate) const fn live(&self) -> &LiveBytes {
        &self.live
    }

    /// The values that must be read before a piece of about `bytes_max` can be made.
    pub(crate) fn wanted(&self, bytes_max: usize, cache: &Cache) -> Vec<Wanted> {
        let absent = self.next_items(bytes_max).filter(|item| self.slice(item, cache).is_none());
        absent.filter_map(|item| Some(item.wanted(item.value().located()?))).collect()
    }

    /// The value of an item in the log, if its record is in memory.
    fn slice(&self, item: &Item, cache: &Cache) -> Option<Slice> {
        let location = item.value().located()?.location;
        item.slice(self.fetched.get(&location).or_else(|| cache.peek(location))?)
    }

    /// Takes a wanted value that was read from the disk.
    pub(crate) fn fetched(&mut self, location: LogLocation, payload: Payload) {
        self.fetched.insert(location, payload);
    }

    /// Takes a wanted value that came from another replica.
    pub(crate) fn repaired(&mut self, key: &[u8], old: Located, value: &[u8]) {
        let item = self.items.iter_mut().find(|item| item.key() == key);
        if let Some(item) = item.filter(|item| item.value().located() == Some(old)) {
            item.pair.set_value(Value::Memory(value.to_vec()));
        }
    }

    /// The next payload: items of about `bytes_max` but at least one string or row, then the end.
    /// `None` if a value of it is not there.
    pub(crate) fn next(&mut self, bytes_max: usize, cache: &Cache) -> Option<(Payload, bool)> {
        let Begin { bucket, at, .. } = self.begin;
        if self.items.is_empty() && !self.tables.is_empty() {
            let len = self.tables.len().min(bytes_max.max(1));
            let mut piece = piece_head(TABLES, bucket, at.index, ITEM_BYTES + len);
            piece.extend(self.tables.drain(..len));
            return Some((checksummed(&piece), false));
        }
        if self.items.is_empty() {
            return Some((encode_end(bucket, at.index, self.digest), true));
        }
        let size = |it: &Item| it.key().len() + value_bytes(it).min(bytes_max) + ITEM_BYTES;
        let capacity = self.next_items(bytes_max).map(size).sum();
        let mut piece = piece_head(ITEMS, bucket, at.index, capacity);
        let (mut digest, mut rows_sent, mut count) = (self.digest, self.rows_sent, 0);
        for item in self.next_items(bytes_max) {
            let lacks_expiries = planted(Bug::SnapshotLacksExpiries);
            let head = PieceItem::of(item, if lacks_expiries { 0 } else { item.expires_at });
            let out = &mut piece;
            match item.value() {
                ValueRef::Memory(bytes) => {
                    PieceItem { value: PieceValue::Here(bytes), ..head }.write(out);
                }
                ValueRef::Log(_) => {
                    let slice = self.slice(item, cache)?;
                    PieceItem { value: PieceValue::Here(slice.bytes()), ..head }.write(out);
                }
                ValueRef::Missing(_) => return None,
                ValueRef::Collection(collection) => {
                    rows_sent = write_rows(head, (collection, rows_sent), bytes_max, out);
                    if rows_sent < collection.len() && !planted(Bug::SnapshotLosesRows) {
                        break;
                    }
                }
            }
            // The digest of the tables has the staged transactions.
            if !Staged::is_item(item.version) {
                digest = digest.wrapping_add(item_digest(item, head.expires_at));
            }
            (rows_sent, count) = (0, count + 1);
        }
        self.rows_sent = rows_sent;
        self.digest = digest;
        self.items.drain(..count);
        self.fetched.clear();
        Some((checksummed(&piece), false))
    }

    /// The items of the next piece.
    fn next_items(&self, bytes_max: usize) -> impl Iterator<Item = &Item> {
        let mut bytes = 11;
        self.items.iter().take_while(move |item| {
            let before = bytes;
            bytes += 28 + item.key().len() + value_bytes(item);
            before < bytes_max.max(12)
        })
    }
}

fn value_bytes(item: &Item) -> usize {
    item.value().collection().map_or_else(|| item.value().len(), |it| it.packed_bytes())
}

/// Builds a bucket from the pieces of a snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    pub(crate) begin: Begin,
    bucket: Bucket,
    tables: Vec<u8>,
    /// The items that stand for staged transactions.
    staged: Vec<Item>,
}

impl SnapshotBuilder {
    /// `blank` is an empty bucket of the number that `begin` names.
    pub(crate) fn new(begin: Begin, mut blank: Bucket) -> Self {
        (blank.base, blank.base_clock) = (begin.at, begin.clock);
        Self { begin, bucket: blank, tables: Vec::new(), staged: Vec::new() }
    }

    pub(crate) fn add(&mut self, item: Item) -> Result<(), Malformed> {
        let fits = self.bucket.takes(item.key()) && self.bucket.insert(item).is_none();
        if fits { Ok(()) } else { Err(Malformed) }
    }

    /// Adds an item that has its value with it.
    pub(crate) fn add_inline(&mut self, item: &PieceItem<'_>) -> Result<(), Malformed> {
        match item.value {
            PieceValue::Rows { kind, rows, are_first } if Staged::is_item(item.version) => {
                match self.staged.last_mut().filter(|_| !are_first) {
                    Some(open) => item.append(kind, rows, open)?,
                    None => self.staged.push(item.with_rows(kind, rows)?),
                }
                Ok(())
            }
            PieceValue::Here(bytes) => self.add(item.with(Value::Memory(bytes.to_vec()))),
            PieceValue::Rows { kind, rows, are_first: true } => {
                self.add(item.with_rows(kind, rows)?)
            }
            PieceValue::Rows { kind, rows, are_first: false } => {
                self.bucket.update(item.key, |to| item.append(kind, rows, to)).ok_or(Malformed)?
            }
            PieceValue::Apart(_) => Err(Malformed),
        }
    }

    pub(crate) fn add_tables(&mut self, bytes: &[u8]) -> Result<(), Malformed> {
        if self.tables.len() + bytes.len() > TABLES_BYTES_MAX {
            return Err(Malformed);
        }
        self.tables.extend_from_slice(bytes);
        Ok(())
    }

    /// The bucket, as far as it has arrived.
    pub(crate) const fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// The same, to be changed.
    pub(crate) const fn bucket_mut(&mut self) -> &mut Bucket {
        &mut self.bucket
    }

    /// Abandons the bucket.
    pub(crate) fn end(mut self, drops: &mut DropQueue) {
        self.bucket.flush(drops);
    }

    /// The bucket, if it matches the sender's digest. Otherwise it is left to `drops`.
    pub(crate) fn finish(
        mut self,
        digest: u64,
        drops: &mut DropQueue,
    ) -> Result<Bucket, Malformed> {
        if let Err(malformed) = self.complete(digest) {
            self.end(drops);
            return Err(malformed);
        }
        Ok(self.bucket)
    }

    fn complete(&mut self, digest: u64) -> Result<(), Malformed> {
        let mut found = Tables::decode(&self.tables).ok_or(Malformed)?;
        for item in &self.staged {
            found.restore(item).ok_or(Malformed)?;
        }
        self.bucket.change_tables(|tables| *tables = found);
        let whole =
            self.bucket.digest() == digest && self.bucket.totals().keys as u64 == self.begin.count;
        if whole { Ok(()) } else { Err(Malformed) }
    }
}

/// Values of received pieces that are records of their own, before the piece that names them.
#[derive(Debug, Default)]
pub(crate) struct Apart {
    values: VecDeque<(LogLocation, Payload)>,
    bytes: usize,
}

impl Apart {
    /// Values that stand between two pieces are at most this many bytes.
    const BYTES_MAX: usize = 64 << 20;

    pub(crate) fn push(&mut self, location: LogLocation, payload: Payload) {
        self.bytes += payload.len();
        self.values.push_back((location, payload));
        while self.bytes > Self::BYTES_MAX {
            let Some((_, oldest)) = self.values.pop_front() else { return };
            self.bytes -= oldest.len();
        }
    }

    pub(crate) fn clear(&mut self) {
        self.values.clear();
        self.bytes = 0;
    }

    /// The location of an item's value.
    pub(crate) fn find(&self, bucket: BucketId, item: &PieceItem<'_>, len: u32) -> Option<Value> {
        let here = self.values.iter().find(|(_, payload)| {
            crate::values::record::ValueRecord::parse(payload.bytes()).is_some_and(|moved| {
                moved.bucket == bucket
                    && moved.key == item.key
                    && moved.version == item.version
                    && moved.value.len() == len as usize
            })
        });
        here.map(|&(location, _)| Value::Log(Located { location, len, arg: Located::MOVED }))
    }
}

#[cfg(test)]
mod tests {
    use crate::store::Pair;
    use ahash::RandomState;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::map_of;

    fn blank() -> Bucket {
        Bucket::new(BucketId(0), &map_of(1, 1, 1, 1), RandomState::with_seeds(1, 2, 3, 4))
    }

    fn bucket_of(items: &[(Vec<u8>, Vec<u8>, u64)]) -> Bucket {
        let mut bucket = blank();
        for (key, value, expires_at) in items {
            let version = LogIndex::new(value.len() as u64 % 99 + 1);
            let pair = Pair::of_string(key, value);
            bucket.insert(Item { pair, version, expires_at: *expires_at, checksum: 9 });
        }
        bucket
    }

    fn freeze(bucket: &mut Bucket, bytes_max: usize, ahead: Option<i64>) -> Vec<Payload> {
        let at = LogPosition { term: Term::new(3), index: LogIndex::new(99) };
        let cache = Cache::new(0, RandomState::with_seeds(1, 2, 3, 4));
        let mut reader = SnapshotReader::new(bucket, at, LogClock { log: 1234, ahead });
        let mut pieces = vec![reader.begin.encode()];
        loop {
            while reader.fill(bucket, bytes_max) == Part::More {}
            let (piece, done) = reader.next(bytes_max, &cache).expect("all is in memory");
            pieces.push(piece);
            if done {
                return pieces;
            }
        }
    }

    /// Reads pieces as a receiver does; `Err` if any of them is refused.
    fn build<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Result<Bucket, Malformed> {
        let mut builder = None;
        for piece in pieces {
            match Piece::parse(piece)? {
                Piece::Begin(begin) => builder = Some(SnapshotBuilder::new(begin, blank())),
                Piece::Items { mut items, .. } => {
                    let builder = builder.as_mut().ok_or(Malformed)?;
                    while let Some(item) = items.next()? {
                        let PieceValue::Here(value) = item.value else { return Err(Malformed) };
                        builder.add(item.with(Value::Memory(value.to_vec())))?;
                    }
                }
                Piece::Tables { bytes, .. } => {
                    builder.as_mut().ok_or(Malformed)?.add_tables(bytes)?;
                }
                Piece::End { digest, .. } => {
                    return builder.ok_or(Malformed)?.finish(digest, &mut DropQueue::default());
                }
                Piece::Base { .. } | Piece::Standing(_) | Piece::Split(_) | Piece::Skipped(_) => {
                    return Err(Malformed);
                }
            }
        }
        Err(Malformed)
    }

    proptest! {
        /// Whatever the size of the pieces, the bucket that comes out is the one that went in.
        #[test]
        fn buckets_survive_freezing(
            items: Vec<(Vec<u8>, Vec<u8>, u64)>,
            bytes_max in 1usize..300,
            ahead: Option<i64>,
        ) {
            let mut bucket = bucket_of(&items);
            let pieces = freeze(&mut bucket, bytes_max, ahead);
            let arrived = build(pieces.iter().map(Payload::bytes)).unwrap();
            prop_assert_eq!(arrived.digest(), bucket.digest());
            prop_assert_eq!(arrived.totals(), bucket.totals());
            prop_assert_eq!(arrived.base.index, LogIndex::new(99));
            prop_assert_eq!(arrived.base_clock, LogClock { log: 1234, ahead });
        }

        /// One changed byte anywhere never panics, and never gives another bucket's content.
        #[test]
        fn damaged_pieces_are_refused(piece in 0usize..100, byte: usize, with: u8) {
            let item = |i: u8| (vec![i], vec![i; 9], u64::from(i % 3));
            let items: Vec<_> = (0..20).map(item).collect();
            let mut bucket = bucket_of(&items);
            let mut pieces: Vec<Vec<u8>> =
                freeze(&mut bucket, 100, None).iter().map(|p| p.bytes().to_vec()).collect();
            let count = pieces.len();
            let target = &mut pieces[piece % count];
            let at = byte % target.len();
            target[at] = with;
            if let Ok(arrived) = build(pieces.iter().map(Vec::as_slice)) {
                prop_assert_eq!(arrived.digest(), bucket.digest());
            }
        }
    }

    /// Every cut of a snapshot, and any piece left out, is noticed.
    #[test]
    fn incomplete_snapshots_are_refused() {
        let items: Vec<_> = (0..50u8).map(|i| (vec![i], vec![i; 30], 0)).collect();
        let pieces = freeze(&mut bucket_of(&items), 200, None);
        assert!(pieces.len() > 10);
        for left_out in 0..pieces.len() {
            let rest = pieces.iter().enumerate().filter(|&(i, _)| i != left_out);
            assert!(build(rest.map(|(_, p)| p.bytes())).is_err(), "without piece {left_out}");
        }
    }
}
