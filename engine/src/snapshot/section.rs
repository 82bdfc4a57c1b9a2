//! The index of one bucket as a section of a checkpoint file.
//!
//! Items are of one size, so that they are read in place; keys and the values that are kept in
//! memory stand behind them, in the same order. A section is put together part by part; what it
//! takes to make bytes of a long one at once is left to whoever writes files.
//!
//! Encoding an archive takes three times its memory, so a section of many keys has
//! several: one after the other, each at a multiple of 16; then where each ends, u64; how many
//! there are, u32; and [`SEVERAL`], u32, where a single archive has the length of its last list.
//!
//! In a group with log time all this is followed by how many milliseconds the wall clock was ahead
//! of it, i64, and [`WITH_LOG_TIME`], u32. A bucket that has had sessions or transactions adds its
//! tables, their length, u64, and [`WITH_TABLES`], u32.
//!
//! Collections are not in the archives. They come last, as the [`items`](super::items) of a
//! snapshot, followed by their length, u64, and [`WITH_COLLECTIONS`], u32.

use std::{iter, mem};

use coracle_raft::{GroupId, LogIndex, LogLocation, LogPosition, Term};
use rkyv::rancor;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Serialize};

use crate::planted::{Bug, planted};
pub(crate) use crate::snapshot::items::Malformed;
use crate::snapshot::items::{Items, PieceItem, PieceValue, write_rows};
use crate::store::chunked_vec::Chunks;
use crate::store::{
    Bucket, Item, LogClock, Pair, Staged, Tables, Totals, Value, ValueRef, item_digest,
};
use crate::values::located::Located;
use crate::{BucketId, Database};

/// Stands for a value that is in the section itself.
const IN_SECTION: u64 = u64::MAX;

/// Ends a section of several archives.
const SEVERAL: u32 = u32::MAX;
/// Ends a section of a group with log time.
const WITH_LOG_TIME: u32 = u32::MAX - 1;
/// Ends a section with tables.
const WITH_TABLES: u32 = u32::MAX - 2;
/// Ends a section with collections.
const WITH_COLLECTIONS: u32 = u32::MAX - 3;
/// Bytes of collections that are encoded at once, about; tests meet more than one piece.
const PIECE_BYTES: usize = if cfg!(test) { 1 << 10 } else { 256 << 10 };
/// Bytes of an item of a collection beside its key and its rows.
const COLLECTION_BYTES: usize = 33;
/// Bytes of an archive, about; tests meet more than one.
const ARCHIVE_BYTES: usize = if cfg!(test) { 2 << 10 } else { 4 << 20 };
/// Bytes that are decoded between two reports of progress.
const PROGRESS_BYTES: usize = 2 << 20;
/// Where archives may begin.
const ALIGN: usize = 16;

/// The header of a section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct About {
    pub(crate) group: GroupId,
    pub(crate) bucket: BucketId,
    /// The last entry whose effect is in it.
    pub(crate) at: LogPosition,
    /// The group's log clock there.
    pub(crate) clock: LogClock,
    /// The oldest segment that any section of its file refers to.
    pub(crate) values_from: u64,
}

#[derive(Archive, Serialize)]
struct Section {
    group: u32,
    bucket: u16,
    term: u64,
    index: u64,
    clock: u64,
    values_from: u64,
    items: Vec<Entry>,
    bytes: Vec<u8>,
}

#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
struct Entry {
    version: u64,
    expires_at: u64,
    location: u64,
    value_len: u32,
    key_len: u32,
    checksum: u32,
    arg: u16,
}

/// A section that is being put together, or waits to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SectionDraft {
    about: About,
    /// What is in full archives.
    full: Vec<Content>,
    full_bytes: usize,
    last: Content,
    tables: Vec<u8>,
    collections: Chunks<Cloned>,
    collection_bytes: usize,
}

/// A key with a clone of its collection, and the expiry to write.
#[derive(Clone, Debug)]
struct Cloned(Item, u64);

impl PartialEq for Cloned {
    fn eq(&self, other: &Self) -> bool {
        item_digest(&self.0, self.1) == item_digest(&other.0, other.1)
    }
}

impl Eq for Cloned {}

/// What goes into one archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Content {
    items: Chunks<Entry>,
    bytes: Chunks<u8>,
}

impl SectionDraft {
    pub(crate) fn new(about: About) -> Self {
        Self {
            about,
            full: Vec::new(),
            full_bytes: 0,
            last: Content::default(),
            tables: Vec::new(),
            collections: Chunks::default(),
            collection_bytes: 0,
        }
    }

    /// Adds the tables, which must be as [`About::at`] has left them.
    pub(crate) fn set_tables(&mut self, tables: &Tables) {
        self.tables = tables.encode();
        tables.items().for_each(|item| self.push(&item, 0));
    }

    pub(crate) const fn about(&self) -> &About {
        &self.about
    }

    /// Adds an item, whose value must not be lost.
    pub(crate) fn push(&mut self, item: &Item, expires_at: u64) {
        if let Some(collection) = item.value().collection() {
            let key_bytes = item.key().len();
            self.collection_bytes += COLLECTION_BYTES + key_bytes + collection.packed_bytes();
            return self.collections.push(Cloned(item.clone(), expires_at));
        }
        if self.last.archive_bytes() >= ARCHIVE_BYTES {
            self.full_bytes += self.last.archive_bytes();
            self.full.push(mem::take(&mut self.last));
        }
        let key = item.key();
        self.last.bytes.extend_from_slice(key);
        let (location, arg) = match item.value() {
            ValueRef::Memory(value) => {
                self.last.bytes.extend_from_slice(value);
                (IN_SECTION, 0)
            }
            ValueRef::Log(located) => (located.location.get(), located.arg),
            ValueRef::Missing(_) => unreachable!("a bucket that lacks bytes is in no checkpoint"),
            ValueRef::Collection(_) => unreachable!("it was cloned"),
        };
        let narrow = |len: usize| u32::try_from(len).expect("keys and values are bounded");
        self.last.items.push(Entry {
            version: item.version.get(),
            expires_at,
            location,
            value_len: narrow(item.value().len()),
            key_len: narrow(key.len()),
            checksum: item.checksum,
            arg,
        });
    }

    /// An estimate of its memory in bytes, which is also its length without
    /// [`SectionDraft::collection_bytes`].
    pub const fn bytes(&self) -> usize {
        let clones = self.collections.len() * size_of::<Cloned>();
        self.full_bytes + self.last.archive_bytes() + self.tables.len() + clones
    }

    /// An estimate of the length of its collections in bytes. It shares the memory of all but
    /// those of a few hundred bytes.
    pub const fn collection_bytes(&self) -> usize {
        self.collection_bytes
    }

    /// All of [`SectionDraft::pieces`] at once.
    pub fn encode(self) -> Vec<u8> {
        let join = |mut all: Vec<u8>, mut piece| {
            all.append(&mut piece);
            all
        };
        self.pieces().reduce(join).expect("the index is a piece")
    }

    /// The bytes of the section in a file: the index, and then the collections in pieces of some
    /// hundred kilobytes. Slow for a large bucket: call it off the core's thread.
    pub fn pieces(mut self) -> impl Iterator<Item = Vec<u8>> {
        let mut left = mem::take(&mut self.collections);
        let (mut current, mut rank, mut total) = (left.pop(), 0, 0);
        let collections = iter::from_fn(move || {
            current.as_ref()?;
            let mut piece = Vec::new();
            while let Some(Cloned(item, expires_at)) = &current
                && piece.len() < PIECE_BYTES
            {
                let rows = item.value().collection().expect("only collections are cloned");
                let head = PieceItem::of(item, *expires_at);
                rank = write_rows(head, (rows, rank), PIECE_BYTES, &mut piece);
                if rank == rows.len() || planted(Bug::CheckpointLosesRows) {
                    (current, rank) = (left.pop(), 0);
                }
            }
            total += piece.len() as u64;
            if current.is_none() {
                piece.extend_from_slice(&total.to_le_bytes());
                piece.extend_from_slice(&WITH_COLLECTIONS.to_le_bytes());
            }
            Some(piece)
        });
        iter::once_with(|| self.encode_index()).chain(collections)
    }

    fn encode_index(mut self) -> Vec<u8> {
        let tables = mem::take(&mut self.tables);
        let ahead = self.about.clock.ahead;
        let mut bytes = self.encode_archives();
        if let Some(ahead) = ahead {
            bytes.extend_from_slice(&ahead.to_le_bytes());
            bytes.extend_from_slice(&WITH_LOG_TIME.to_le_bytes());
        }
        if !tables.is_empty() {
            bytes.extend_from_slice(&tables);
            bytes.extend_from_slice(&(tables.len() as u64).to_le_bytes());
            bytes.extend_from_slice(&WITH_TABLES.to_le_bytes());
        }
        bytes
    }

    fn encode_archives(self) -> Vec<u8> {
        let len = self.bytes() + (self.full.len() + 1) * (ALIGN + size_of::<u64>()) + 8 + 12;
        let Self { about, full, last, .. } = self;
        if full.is_empty() {
            return last.encode(&about, Vec::with_capacity(len));
        }
        let (mut bytes, mut ends) = (Vec::with_capacity(len), Vec::new());
        for content in full.into_iter().chain([last]) {
            bytes.resize(bytes.len().next_multiple_of(ALIGN), 0);
            let archive = content.encode(&about, Vec::new());
            bytes.extend_from_slice(&archive);
            ends.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
        }
        let count = u32::try_from(ends.len() / size_of::<u64>()).expect("archives are long");
        bytes.append(&mut ends);
        bytes.extend_from_slice(&count.to_le_bytes());
        bytes.extend_from_slice(&SEVERAL.to_le_bytes());
        bytes
    }
}

impl Content {
    const fn archive_bytes(&self) -> usize {
        let items = self.items.len() * size_of::<ArchivedEntry>();
        size_of::<ArchivedSection>() + items + self.bytes.len()
    }

    fn encode(self, about: &About, room: Vec<u8>) -> Vec<u8> {
        let Self { items, bytes } = self;
        let section = Section {
            group: about.group.get(),
            bucket: about.bucket.0,
            term: about.at.term.get(),
            index: about.at.index.get(),
            clock: about.clock.log,
            values_from: about.values_from,
            items: items.into_vec(),
            bytes: bytes.into_vec(),
        };
        rkyv::api::high::to_bytes_in::<_, rancor::Error>(&section, room)
            .expect("an archive is short enough for its pointers")
    }
}

/// Decodes the header of a section from untrusted bytes, at any alignment.
pub(crate) fn about(bytes: &[u8]) -> Result<About, Malformed> {
    let (_, ahead) = split_time(bytes)?;
    let first = archives(bytes)?.next().ok_or(Malformed)?;
    with(first?, |section| Ok(section.about(ahead)))
}

/// Puts the items and tables of a section into `bucket`. Calls `progress` after about each
/// [`PROGRESS_BYTES`].
pub(crate) fn decode(
    bytes: &[u8],
    bucket: &mut Bucket,
    progress: &dyn Fn(),
) -> Result<(), Malformed> {
    let mut unreported = 0;
    let mut advance = |bytes: usize| {
        unreported += bytes;
        if unreported >= PROGRESS_BYTES {
            unreported = 0;
            progress();
        }
    };
    let found = tables(bytes)?;
    bucket.change_tables(|tables| *tables = found);
    let insert = |bucket: &mut Bucket, item: Item| {
        let fits = bucket.takes(item.key()) && bucket.insert(item).is_none();
        if fits { Ok(()) } else { Err(Malformed) }
    };
    for archive in archives(bytes)? {
        with(archive?, |section| {
            // The items of a database are mostly adjacent, so the first one stands for all.
            let mut count = Some(section.items.len());
            section.each(&mut |item| {
                if let Some(count) = count.take() {
                    bucket.reserve(Database::of_key(item.key()), count);
                }
                advance(Totals::of(&item).memory);
                insert(bucket, item)
            })
        })?;
    }
    each_collection(bytes, &mut advance, &mut |item| match Staged::is_item(item.version) {
        true => bucket.change_tables(|it| it.restore(&item)).ok_or(Malformed),
        false => insert(bucket, item),
    })
}

/// Calls `take` with the item of every key of a section.
pub(crate) fn each(
    bytes: &[u8],
    take: &mut dyn FnMut(Item) -> Result<(), Malformed>,
) -> Result<(), Malformed> {
    archives(bytes)?.try_for_each(|archive| with(archive?, |section| section.each(take)))?;
    let mut take = |item: Item| if Staged::is_item(item.version) { Ok(()) } else { take(item) };
    each_collection(bytes, &mut drop, &mut take)
}

/// `advance` gets the length of each part of a collection.
fn each_collection(
    bytes: &[u8],
    advance: &mut dyn FnMut(usize),
    take: &mut dyn FnMut(Item) -> Result<(), Malformed>,
) -> Result<(), Malformed> {
    let (mut items, mut open) = (Items { rest: split_off(bytes, WITH_COLLECTIONS)?.1 }, None);
    let mut left = items.rest.len();
    while let Some(item) = items.next()? {
        advance(mem::replace(&mut left, items.rest.len()) - left);
        let PieceValue::Rows { kind, rows, are_first } = item.value else { return Err(Malformed) };
        if are_first {
            open.replace(item.with_rows(kind, rows)?).map_or(Ok(()), &mut *take)?;
        } else {
            item.append(kind, rows, open.as_mut().ok_or(Malformed)?)?;
        }
    }
    open.map_or(Ok(()), take)
}

pub(crate) fn tables(bytes: &[u8]) -> Result<Tables, Malformed> {
    Tables::decode(split_tables(bytes)?.1).ok_or(Malformed)
}

/// The start of a section, and its tables.
fn split_tables(bytes: &[u8]) -> Result<(&[u8], &[u8]), Malformed> {
    split_off(split_off(bytes, WITH_COLLECTIONS)?.0, WITH_TABLES)
}

/// Takes a part with its length and its mark off the end, if it is there.
fn split_off(bytes: &[u8], mark: u32) -> Result<(&[u8], &[u8]), Malformed> {
    let Some(rest) = bytes.strip_suffix(&mark.to_le_bytes()) else {
        return Ok((bytes, &[]));
    };
    let (rest, len) = rest.split_last_chunk().ok_or(Malformed)?;
    Ok(rest.split_at(rest.len().checked_sub(u64::from_le_bytes(*len) as usize).ok_or(Malformed)?))
}

/// Takes off the end of a section what is known of log time.
fn split_time(bytes: &[u8]) -> Result<(&[u8], Option<i64>), Malformed> {
    let (bytes, _) = split_tables(bytes)?;
    let (rest, mark) = bytes.split_last_chunk().ok_or(Malformed)?;
    if u32::from_le_bytes(*mark) != WITH_LOG_TIME {
        return Ok((bytes, None));
    }
    let (rest, ahead) = rest.split_last_chunk().ok_or(Malformed)?;
    Ok((rest, Some(i64::from_le_bytes(*ahead))))
}

/// The archives of a section.
fn archives(bytes: &[u8]) -> Result<impl Iterator<Item = Result<&[u8], Malformed>>, Malformed> {
    let (bytes, _) = split_time(bytes)?;
    let (rest, mark) = bytes.split_last_chunk().ok_or(Malformed)?;
    let (archives, ends) = if u32::from_le_bytes(*mark) == SEVERAL {
        let (rest, count) = rest.split_last_chunk().ok_or(Malformed)?;
        let ends_bytes = u32::from_le_bytes(*count) as usize * size_of::<u64>();
        rest.split_at(rest.len().checked_sub(ends_bytes).ok_or(Malformed)?)
    } else {
        (bytes, &[][..])
    };
    let ends = ends.as_chunks().0.iter().map(|end| u64::from_le_bytes(*end) as usize);
    let single = ends.len() == 0;
    let mut start = 0;
    Ok(ends.chain(single.then_some(archives.len())).map(move |end| {
        let archive = archives.get(start..end).ok_or(Malformed)?;
        start = end.next_multiple_of(ALIGN);
        Ok(archive)
    }))
}

/// Reads an archive in place, or a copy of it if it is not aligned.
fn with<R>(
    bytes: &[u8],
    f: impl FnOnce(&ArchivedSection) -> Result<R, Malformed>,
) -> Result<R, Malformed> {
    if (bytes.as_ptr() as usize).is_multiple_of(align_of::<ArchivedSection>()) {
        return f(access(bytes)?);
    }
    let mut aligned = AlignedVec::<16>::with_capacity(bytes.len());
    aligned.extend_from_slice(bytes);
    f(access(&aligned)?)
}

fn access(bytes: &[u8]) -> Result<&ArchivedSection, Malformed> {
    rkyv::access::<ArchivedSection, rancor::Error>(bytes).map_err(|_| Malformed)
}

impl ArchivedSection {
    fn about(&self, ahead: Option<i64>) -> About {
        About {
            group: GroupId::new(self.group.to_native()),
            bucket: BucketId(self.bucket.to_native()),
            at: LogPosition {
                term: Term::new(self.term.to_native()),
                index: LogIndex::new(self.index.to_native()),
            },
            clock: LogClock { log: self.clock.to_native(), ahead },
            values_from: self.values_from.to_native(),
        }
    }

    fn each(
        &self,
        take_item: &mut dyn FnMut(Item) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        let mut rest = self.bytes.as_slice();
        for entry in self.items.iter() {
            let mut take = |len: u32| {
                let (head, tail) = rest.split_at_checked(len as usize)?;
                rest = tail;
                Some(head)
            };
            let key = take(entry.key_len.to_native()).ok_or(Malformed)?;
            let len = entry.value_len.to_native();
            let pair = match entry.location.to_native() {
                IN_SECTION => Pair::of_string(key, take(len).ok_or(Malformed)?),
                location => {
                    let location = LogLocation::from_raw(location).ok_or(Malformed)?;
                    let located = Located { location, len, arg: entry.arg.to_native() };
                    Pair::new(key, Value::Log(located))
                }
            };
            take_item(Item {
                pair,
                version: LogIndex::new(entry.version.to_native()),
                expires_at: entry.expires_at.to_native(),
                checksum: entry.checksum.to_native(),
            })?;
        }
        if rest.is_empty() { Ok(()) } else { Err(Malformed) }
    }
}

#[cfg(test)]
mod tests {
    use ahash::RandomState;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::map_of;

    fn blank() -> Bucket {
        Bucket::new(BucketId(0), &map_of(1, 1, 1, 1), RandomState::with_seeds(1, 2, 3, 4))
    }

    fn about_any(ahead: Option<i64>) -> About {
        About {
            group: GroupId::new(3),
            bucket: BucketId(0),
            at: LogPosition { term: Term::new(4), index: LogIndex::new(99) },
            clock: LogClock { log: 1234, ahead },
            values_from: 7,
        }
    }

    fn encode(bucket: &Bucket, ahead: Option<i64>) -> Vec<u8> {
        let mut draft = SectionDraft::new(about_any(ahead));
        bucket.items().for_each(|item| draft.push(item, item.expires_at));
        let expected = draft.bytes();
        let bytes = draft.encode();
        let around = 28 + bytes.len() / 64;
        assert!(expected.abs_diff(bytes.len()) < around, "{expected} expected, {}", bytes.len());
        bytes
    }

    type Spec = (Vec<u8>, Vec<u8>, u64, Option<(u16, u16)>);

    fn bucket_of(specs: &[Spec]) -> Bucket {
        let mut bucket = blank();
        for (key, value, expires_at, location) in specs {
            let value = match location {
                None => Value::Memory(value.clone()),
                Some((segment, offset)) => Value::Log(Located {
                    location: LogLocation::new(u64::from(*segment), u64::from(*offset) * 8),
                    len: 65 + value.len() as u32,
                    arg: 1,
                }),
            };
            let version = LogIndex::new(key.len() as u64 + 1);
            let (pair, expires_at, checksum) = (Pair::new(key, value), *expires_at, 77);
            bucket.insert(Item { pair, version, expires_at, checksum });
        }
        bucket
    }

    proptest! {
        /// The bucket that comes out is the one that went in, locations of values included.
        #[test]
        fn sections_round_trip(
            specs: Vec<Spec>,
            shift in 0usize..16,
            ahead: Option<i64>,
        ) {
            let bucket = bucket_of(&specs);
            let bytes = encode(&bucket, ahead);
            let mut moved = vec![0; shift];
            moved.extend_from_slice(&bytes);
            prop_assert_eq!(about(&moved[shift..]), Ok(about_any(ahead)));
            let mut back = blank();
            prop_assert_eq!(decode(&moved[shift..], &mut back, &|| ()), Ok(()));
            prop_assert_eq!(back.digest(), bucket.digest());
            prop_assert_eq!(back.totals(), bucket.totals());
            for item in bucket.items() {
                let other = back.peek(item.key()).unwrap();
                prop_assert_eq!(other.value().located(), item.value().located());
            }
        }

        /// No bytes make it panic.
        #[test]
        fn damaged_sections_never_panic(
            at: usize,
            with: u8,
            cut: usize,
            ahead: Option<i64>,
        ) {
            let item = |i: u8| (vec![i], vec![i; 9], u64::from(i % 3), None);
            let bucket = bucket_of(&(0..20).map(item).collect::<Vec<_>>());
            let mut bytes = encode(&bucket, ahead);
            let len = bytes.len();
            bytes[at % len] = with;
            bytes.truncate(len - cut % len);
            let _ = (about(&bytes), decode(&bytes, &mut blank(), &|| ()));
        }
    }
}
