//! Keys with their values as bytes, in snapshot pieces and for the collections of a checkpoint.
//!
//! A collection is cut between rows into as many items as it takes. Each repeats the key.

use coracle_raft::LogIndex;

use crate::store::collection::{TreeLimits, decode_rows, encode_rows};
use crate::store::{Collection, Editor, Garbage, Item, Kind, Pair, Value};
use crate::values::bytes::{take_u32, take_u64};

/// Stands for the length of a value that is a record of its own.
const APART: u32 = u32::MAX;
/// Stands for the length of the first rows of a collection. Its kind and their length follow.
const FIRST_ROWS: u32 = u32::MAX - 1;
/// The same for further rows.
const MORE_ROWS: u32 = u32::MAX - 2;

/// Items not decoded yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Items<'a> {
    pub(super) rest: &'a [u8],
}

/// An item of a piece.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PieceItem<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: PieceValue<'a>,
    pub(crate) version: LogIndex,
    pub(crate) expires_at: u64,
    pub(crate) checksum: u32,
}

/// The value of an item of a piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PieceValue<'a> {
    Here(&'a [u8]),
    /// A record of its own, of this length.
    Apart(u32),
    /// Encoded rows of a collection: its first ones, or those after the previous item's.
    Rows {
        kind: Kind,
        rows: &'a [u8],
        are_first: bool,
    },
}

impl<'a> PieceItem<'a> {
    /// An item with an empty value so far.
    pub(super) fn of(item: &'a Item, expires_at: u64) -> Self {
        let Item { version, checksum, .. } = *item;
        Self { key: item.key(), value: PieceValue::Here(&[]), version, expires_at, checksum }
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let put = |part: &[u8], out: &mut Vec<u8>| {
            let len = u32::try_from(part.len()).expect("keys, values and rows are bounded");
            out.extend_from_slice(&len.to_le_bytes());
            out.extend_from_slice(part);
        };
        put(self.key, out);
        match self.value {
            PieceValue::Here(value) => put(value, out),
            PieceValue::Apart(len) => out.extend([APART, len].map(u32::to_le_bytes).as_flattened()),
            PieceValue::Rows { kind, rows, are_first } => {
                out.extend(if are_first { FIRST_ROWS } else { MORE_ROWS }.to_le_bytes());
                out.push(kind as u8);
                put(rows, out);
            }
        }
        out.extend_from_slice(&self.version.get().to_le_bytes());
        out.extend_from_slice(&self.expires_at.to_le_bytes());
        out.extend_from_slice(&self.checksum.to_le_bytes());
    }

    fn read(bytes: &mut &'a [u8]) -> Option<Self> {
        let key = take_part(bytes)?;
        let value = match take_u32(bytes)? {
            APART => PieceValue::Apart(take_u32(bytes)?),
            mark @ (FIRST_ROWS | MORE_ROWS) => {
                let kind = Kind::from_code(*bytes.split_off_first()?)?;
                PieceValue::Rows { kind, rows: take_part(bytes)?, are_first: mark == FIRST_ROWS }
            }
            len => PieceValue::Here(bytes.split_off(..len as usize)?),
        };
        let (version, expires_at) = (LogIndex::new(take_u64(bytes)?), take_u64(bytes)?);
        Some(Self { key, value, version, expires_at, checksum: take_u32(bytes)? })
    }

    /// The item with its value from where it is.
    pub(crate) fn with(&self, value: Value) -> Item {
        let Self { key, version, expires_at, checksum, .. } = *self;
        Item { pair: Pair::new(key, value), version, expires_at, checksum }
    }

    /// The item with these first rows.
    pub(super) fn with_rows(&self, kind: Kind, rows: &[u8]) -> Result<Item, Malformed> {
        let collection = Collection::from_rows(kind, decode_rows(rows).ok_or(Malformed)?);
        Ok(self.with(Value::Collection(collection)))
    }

    /// Adds these further rows to the item that the earlier ones have made.
    pub(super) fn append(&self, kind: Kind, rows: &[u8], to: &mut Item) -> Result<(), Malformed> {
        let is_same = (to.key(), to.version) == (self.key, self.version)
            && to.value().collection().is_some_and(|it| it.kind() == kind);
        let rows = decode_rows(rows).filter(|_| is_same).ok_or(Malformed)?;
        let append = |editor: &mut Editor<'_>| editor.insert_all(editor.len(), &rows);
        to.edit(self.version, &mut Garbage::default(), None, append);
        Ok(())
    }
}

/// Takes a length and as many bytes.
fn take_part<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = take_u32(bytes)?;
    bytes.split_off(..len as usize)
}

impl<'a> Items<'a> {
    /// The next item; `Err` if the bytes are no item.
    pub(crate) fn next(&mut self) -> Result<Option<PieceItem<'a>>, Malformed> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        PieceItem::read(&mut self.rest).map(Some).ok_or(Malformed)
    }
}

/// The error for bytes that are no piece or no item, or that a snapshot may not contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// Appends an item with the rows of a collection from rank `first` on, until `out` has about
/// `bytes_max`. Returns the next rank.
pub(super) fn write_rows(
    item: PieceItem<'_>,
    (collection, first): (&Collection, usize),
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> usize {
    let mut rows = Vec::new();
    let room = bytes_max.saturating_sub(out.len()).min(TreeLimits::current().part_bytes());
    let next = encode_rows(collection, first, room, &mut rows);
    let value = PieceValue::Rows { kind: collection.kind(), rows: &rows, are_first: first == 0 };
    PieceItem { value, ..item }.write(out);
    next
}
