//! Cuts a collection into *pieces*, which are values as applications see them: for backups and
//! `DUMP`. [`restore`](super::restore) puts them together again.

use coracle_rdb::Value;

use crate::execute::collections::shared::FieldRows;
use crate::execute::collections::sorted_set::SortedSet;
use crate::execute::collections::stream;
use crate::store::{Collection, Kind};

/// Elements of a piece.
const ELEMENTS_MAX: usize = 16_384;
/// What each string counts beside its bytes, as an argument of a command does.
const STRING_BYTES: usize = 4;
const TIME_BYTES: usize = 8;

/// The size of a piece that is being filled.
#[derive(Debug)]
pub(super) struct Room {
    elements_max: usize,
    bytes_max: usize,
    pub(super) elements: usize,
    pub(super) bytes: usize,
}

impl Room {
    pub(super) const fn new(elements_max: usize, bytes_max: usize) -> Self {
        Self { elements_max, bytes_max, elements: 0, bytes: 0 }
    }

    /// Counts an element with these strings, if it fits. The first one always does.
    pub(super) fn take<'a>(&mut self, strings: impl IntoIterator<Item = &'a [u8]>) -> bool {
        let bytes = strings.into_iter().fold(self.bytes, |sum, it| sum + STRING_BYTES + it.len());
        let fits =
            self.elements == 0 || (self.elements < self.elements_max && bytes <= self.bytes_max);
        if fits {
            (self.elements, self.bytes) = (self.elements + 1, bytes);
        }
        fits
    }
}

/// The piece that begins at the position `from`, and the position of the next one if there is any.
///
/// The first position is 0, and later ones are greater. They have a meaning only for the same rows,
/// but no position panics. A piece has about `bytes_max` at most, unless it has only one element.
pub(crate) fn piece(
    collection: &Collection,
    from: usize,
    bytes_max: usize,
) -> (Value, Option<usize>) {
    cut(collection, from, &mut Room::new(ELEMENTS_MAX, bytes_max))
}

/// As [`piece`], with any limits.
pub(super) fn cut(collection: &Collection, from: usize, room: &mut Room) -> (Value, Option<usize>) {
    let (set, mut len) = (SortedSet::of(collection), collection.field_count());
    let rows = collection.range(from.min(len)..len);
    let split = |row| FieldRows::UNTAGGED.split(row);
    let value = match collection.kind() {
        Kind::List => Value::List(rows.take_while(|&it| room.take([it])).map(Vec::from).collect()),
        Kind::Set => {
            let members = rows.map(|row| split(row).0).take_while(|&it| room.take([it]));
            Value::Set(members.map(Vec::from).collect())
        }
        Kind::Hash if collection.has_field_times() => {
            let time = &[0; TIME_BYTES][..];
            let pairs =
                rows.map(split).take_while(|&(field, value)| room.take([field, value, time]));
            let timed = |(field, value): (&[u8], &[u8])| {
                let at_ms = collection.field_time(field).map_or(0, |(at_ms, _)| at_ms);
                ((field.into(), value.into()), at_ms)
            };
            let (fields, times) = pairs.map(timed).unzip();
            Value::Hash(fields, times)
        }
        Kind::Hash => {
            let pairs = rows.map(split).take_while(|&(field, value)| room.take([field, value]));
            Value::hash(pairs.map(|(field, value)| (field.into(), value.into())).collect())
        }
        Kind::SortedSet => {
            len = set.len();
            let entries = set.range(from.min(len)..len);
            let entries = entries.take_while(|(it, score)| room.take([*it, &score.to_le_bytes()]));
            Value::SortedSet(entries.map(|(member, score)| (member.into(), score)).collect())
        }
        Kind::String => {
            Value::String(Vec::from_iter(rows.take_while(|&it| room.take([it]))).concat())
        }
        Kind::Stream => {
            let (piece, next) = stream::cut(collection, from, room);
            return (Value::Stream(piece), next);
        }
    };
    (value, Some(from + room.elements).filter(|&next| next < len))
}
