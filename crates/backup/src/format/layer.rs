//! Layers: the keys that one pass has copied from one bucket.
//!
//! Their records and their ids are apart, so the next backup finds out what is there without
//! reading values. Numbers are unsigned LEB128, unless their size is given.

use coracle_engine::Database;
use coracle_engine::backup::{Content, Entry, EntryId, ShardClock};
use coracle_engine::command::STRING_BYTES_MAX;
use coracle_rdb::{Record, Value, payload};
use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};

use crate::format::frames::{Extent, FRAME_BYTES, FrameReader, FrameWriter};

const STRING: u8 = 0;
/// With [`FIRST`] and [`LAST`].
const PIECE: u8 = 4;
const FIRST: u8 = 1;
const LAST: u8 = 2;
/// A key of a database that the backup leaves out. Only its id is kept: the next backup gets no
/// more of an unchanged key, and must tell it from one that is missing.
const LEFT_OUT: u8 = 8 | FIRST | LAST;

/// More than any piece has when it is decoded.
const PIECE_BYTES_MAX: usize = 64 << 20;

/// Where a layer is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layer {
    /// The log entry as of which it was read.
    pub(crate) index: u64,
    pub(crate) keys: u64,
    /// Bytes of their names and values.
    pub(crate) bytes: u64,
    /// For each key its version, its digest u64, and its bytes.
    pub(crate) ids: Vec<Extent>,
    /// For each string or piece a kind u8, the database u8, the expiry, and key and value, each
    /// after its length.
    pub(crate) records: Vec<Extent>,
    /// Without it, only the records say which database a key is of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) databases: Option<Databases>,
}

/// The databases of the keys of a layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Databases {
    Same(u8),
    /// A byte for each key.
    Each(Vec<Extent>),
}

/// A string or a piece, as a layer has it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored<'a> {
    pub(crate) database: u8,
    pub(crate) key: &'a [u8],
    /// By the clock of its part.
    pub(crate) expiry: u64,
    kind: u8,
    value: &'a [u8],
}

impl<'a> Stored<'a> {
    /// `None` for an unchanged key.
    pub(crate) fn of(entry: &Entry<'a>) -> Option<Self> {
        let (kind, value) = match entry.content {
            Content::Unchanged => return None,
            Content::String(value) => (STRING, value),
            Content::Piece { body, is_first, is_last } => (piece_kind(is_first, is_last), body),
        };
        let (database, key) = Database::split(entry.key);
        Some(Self { database: database.get(), key, expiry: entry.expiry, kind, value })
    }

    /// A record of one of a cluster's databases. `body` is room for its encoding.
    pub(crate) fn of_record(record: &'a Record, body: &'a mut Vec<u8>) -> Self {
        let (kind, value) = match &record.value {
            Value::String(value) if record.is_first && record.is_last => (STRING, value.as_slice()),
            piece => {
                body.clear();
                payload::encode_body(piece, body);
                (piece_kind(record.is_first, record.is_last), body.as_slice())
            }
        };
        let database =
            u8::try_from(record.database).expect("the databases of a cluster have low numbers");
        // The highest bit would make it log time, and 0 a key that never expires.
        let expiry = record.expires_at_ms.map_or(0, |ms| ms.clamp(1, i64::MAX.cast_unsigned()));
        Self { database, key: &record.key, expiry, kind, value }
    }

    /// What stands for the whole key in a backup that leaves its database out.
    pub(crate) const fn left_out(self) -> Self {
        Self { database: self.database, key: &[], expiry: 0, kind: LEFT_OUT, value: &[] }
    }

    pub(crate) const fn is_left_out(&self) -> bool {
        self.kind == LEFT_OUT
    }

    pub(crate) const fn is_first(&self) -> bool {
        self.kind == STRING || self.kind & FIRST != 0
    }

    pub(crate) const fn is_last(&self) -> bool {
        self.kind == STRING || self.kind & LAST != 0
    }

    pub(crate) const fn bytes(&self) -> u64 {
        (self.key.len() + self.value.len()) as u64
    }

    const fn is_piece(&self) -> bool {
        self.kind & !(FIRST | LAST) == PIECE
    }

    /// `None` if its piece is malformed.
    fn to_record(self, clock: ShardClock) -> Option<Record> {
        let value = match self.kind {
            STRING => Value::String(self.value.to_vec()),
            _ => payload::decode_body(self.value, PIECE_BYTES_MAX).ok()?,
        };
        Some(Record {
            database: self.database.into(),
            key: self.key.to_vec(),
            expires_at_ms: clock.expires_at_ms(self.expiry),
            value,
            is_first: self.is_first(),
            is_last: self.is_last(),
        })
    }

    /// Takes one off the front of a frame.
    pub(crate) fn take(rest: &mut &'a [u8]) -> Option<Self> {
        let (kind, database) = (*rest.split_off_first()?, *rest.split_off_first()?);
        Database::numbered(database)?;
        let (expiry, key, value) = (take_number(rest)?, take_bytes(rest)?, take_bytes(rest)?);
        let stored = Self { database, key, expiry, kind, value };
        (kind == STRING || stored.is_left_out() || stored.is_piece()).then_some(stored)
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.extend([self.kind, self.database]);
        put_number(self.expiry, out);
        for bytes in [self.key, self.value] {
            put_number(bytes.len() as u64, out);
            out.extend_from_slice(bytes);
        }
    }
}

/// Turns what is stored into records, and joins the pieces of each string.
#[derive(Default)]
pub(crate) struct Decoder {
    /// The earlier pieces of the current key, if that is a string.
    string: Option<Vec<u8>>,
}

/// A piece cannot be decoded, or does not fit those before it.
#[derive(Debug)]
pub(crate) struct Malformed;

impl Decoder {
    /// `None` if a string goes on.
    pub(crate) fn record(
        &mut self,
        stored: Stored<'_>,
        clock: ShardClock,
    ) -> Result<Option<Record>, Malformed> {
        let mut record = stored.to_record(clock).ok_or(Malformed)?;
        match (&mut record.value, self.string.take(), record.is_first) {
            (Value::String(_), None, true) => {}
            (Value::String(piece), Some(mut string), false)
                if string.len() + piece.len() <= STRING_BYTES_MAX =>
            {
                string.append(piece);
                (*piece, record.is_first) = (string, true);
            }
            (Value::String(_), ..) | (_, Some(_), _) => return Err(Malformed),
            _ => {}
        }
        match record.value {
            Value::String(string) if !record.is_last => self.string = Some(string),
            _ => return Ok(Some(record)),
        }
        Ok(None)
    }
}

const fn piece_kind(is_first: bool, is_last: bool) -> u8 {
    PIECE | if is_first { FIRST } else { 0 } | if is_last { LAST } else { 0 }
}

/// The two series of objects of a backup.
pub(crate) struct Writers<'a> {
    pub(crate) records: FrameWriter<'a>,
    /// Ids, live keys and the index: all that the next backup reads.
    pub(crate) lists: FrameWriter<'a>,
}

/// Writes one layer.
#[derive(Default)]
pub(crate) struct LayerWriter {
    layer: Layer,
    /// Bytes of the earlier pieces of the last key.
    key_bytes: u64,
    ids: Vec<u8>,
    records: Vec<u8>,
}

impl LayerWriter {
    pub(crate) fn add(
        &mut self,
        id: EntryId,
        record: &Stored<'_>,
        to: &mut Writers<'_>,
    ) -> Result<(), Fatal> {
        record.put(&mut self.records);
        self.key_bytes += record.bytes();
        if record.is_last() {
            put_number(id.version, &mut self.ids);
            self.ids.extend(id.digest.to_le_bytes());
            put_number(self.key_bytes, &mut self.ids);
            self.layer.keys += 1;
            self.layer.bytes += std::mem::take(&mut self.key_bytes);
        }
        if self.ids.len() >= FRAME_BYTES {
            to.lists.append(&mut self.ids, &mut self.layer.ids)?;
        }
        if self.records.len() >= FRAME_BYTES {
            to.records.append(&mut self.records, &mut self.layer.records)?;
        }
        Ok(())
    }

    pub(crate) fn finish(mut self, index: u64, to: &mut Writers<'_>) -> Result<Layer, Fatal> {
        to.lists.append(&mut self.ids, &mut self.layer.ids)?;
        to.records.append(&mut self.records, &mut self.layer.records)?;
        Ok(Layer { index, ..self.layer })
    }
}

impl Layer {
    pub(crate) fn extents(&self) -> impl Iterator<Item = &Extent> {
        let databases = match &self.databases {
            Some(Databases::Each(extents)) => &extents[..],
            _ => &[],
        };
        self.ids.iter().chain(&self.records).chain(databases)
    }

    /// The database of each key.
    pub(crate) fn read_databases(&self, frames: &mut FrameReader<'_>) -> Result<Vec<u8>, Fatal> {
        let mut all = Vec::new();
        match &self.databases {
            // By the ids, whose number is checked.
            Some(Databases::Same(only)) => self.read_ids(frames, &mut |_, _| all.push(*only))?,
            Some(Databases::Each(extents)) => all = frames.read_all(extents)?,
            None => frames.read(&self.records, |mut rest, _| {
                while !rest.is_empty() {
                    let Some(stored) = Stored::take(&mut rest) else { return Ok(None) };
                    all.extend(stored.is_last().then_some(stored.database));
                }
                Ok(Some(()))
            })?,
        }
        match all.len() as u64 == self.keys {
            true => Ok(all),
            false => Err(frames.misfit(&self.records, "begins a layer that is not whole")),
        }
    }

    /// Stores the database of each key, unless that was done before.
    pub(crate) fn note_databases(&mut self, all: &[u8], to: &mut Writers<'_>) -> Result<(), Fatal> {
        if let (None, Some(&first)) = (&self.databases, all.first()) {
            self.databases = Some(match all.iter().all(|&it| it == first) {
                true => Databases::Same(first),
                false => Databases::Each(to.lists.append_all(all)?),
            });
        }
        Ok(())
    }

    /// Gives `take` the id and the bytes of each key, in their order.
    pub(crate) fn read_ids(
        &self,
        frames: &mut FrameReader<'_>,
        take: &mut dyn FnMut(EntryId, u64),
    ) -> Result<(), Fatal> {
        let mut count = 0;
        let mut take_all = |mut rest: &[u8]| {
            while !rest.is_empty() {
                let version = take_number(&mut rest)?;
                let digest = u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?);
                take(EntryId { version, digest }, take_number(&mut rest)?);
                count += 1;
            }
            Some(())
        };
        frames.read(&self.ids, |content, _| Ok(take_all(content)))?;
        match count == self.keys {
            true => Ok(()),
            false => Err(frames.misfit(&self.ids, "begins another number of ids than it should")),
        }
    }
}

fn put_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take_number(rest: &mut &[u8]) -> Option<u64> {
    let len = rest.iter().take(10).position(|&byte| byte < 0x80)? + 1;
    let bytes = rest.split_off(..len)?.iter().rev();
    Some(bytes.fold(0, |number, &byte| number << 7 | u64::from(byte & 0x7F)))
}

fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(take_number(rest)?).ok()?;
    rest.split_off(..len)
}
