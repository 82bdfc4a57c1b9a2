//! Decoders for log records and checkpoint sections, for offline tools. All of them accept
//! untrusted bytes.

use std::ops::Range;

use coracle_raft::{GroupId, LogLocation, LogPosition, Record};

use crate::command::encoding::CommandView;
use crate::snapshot::pieces::Piece;
use crate::snapshot::section;
use crate::values::located::Located;
use crate::values::record::ValueRecord;
use crate::{BucketId, SlotId};

/// A command of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described<'a> {
    /// Its name, in upper case: `SET`, `INCRBY`, …
    pub name: String,
    /// Its keys.
    pub keys: Vec<&'a [u8]>,
    /// The last of its arguments that are no keys: the value of a `SET`, the number of an `INCRBY`.
    pub value: Option<&'a [u8]>,
}

/// Reads the payload of a command.
pub fn command(payload: &[u8]) -> Option<Described<'_>> {
    let view = CommandView::parse(payload)?;
    let keys: Vec<&[u8]> =
        if view.ranges().next().is_some() { view.keys().collect() } else { Vec::new() };
    let count = view.ranges().count();
    let is_one = view.parts().next().is_none();
    let value = (count > 0 && is_one).then(|| view.arg(count - 1)).filter(|last| {
        let is_key = keys.iter().any(|key| std::ptr::eq(*key, *last));
        !is_key
    });
    let name = match view.flushed_database() {
        Some(database) => format!("FLUSHDB {}", database.get()),
        None => format!("{:?}", view.op).to_ascii_uppercase(),
    };
    Some(Described { name, keys, value })
}

/// The entry at which a bucket's snapshot was taken, if this state record is the first of one:
/// everything up to it was committed.
pub fn taken_at(state: &[u8]) -> Option<LogPosition> {
    match Piece::parse(state) {
        Ok(Piece::Begin(begin)) => Some(begin.at),
        _ => None,
    }
}

/// The header of a checkpoint section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Section {
    /// The group of the bucket.
    pub group: GroupId,
    /// The bucket.
    pub bucket: BucketId,
    /// The last entry whose effect is in it.
    pub at: LogPosition,
    /// Milliseconds of the group's log clock there.
    pub clock: u64,
    /// Items in it.
    pub items: u64,
}

/// The location of a section's value that is stored in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredAt {
    /// The record.
    pub location: LogLocation,
    /// A lower bound on the length of the record's payload, in bytes.
    pub payload_len: usize,
    located: Located,
    checksum: u32,
}

impl StoredAt {
    /// Whether the record holds the value of this key in the version that the index says.
    pub fn matches(&self, group: GroupId, key: &[u8], record: &Record) -> bool {
        let payload = self.located.payload_in(record, |of| of == group);
        payload.and_then(|it| self.located.slice(key, self.checksum, it)).is_some()
    }
}

/// The entry after which a section was taken.
pub fn about(section: &[u8]) -> Option<LogPosition> {
    section::about(section).ok().map(|about| about.at)
}

/// Reads a section: calls `each` with every key whose value stands in the log. `None` if the bytes
/// are no section, or hold a key of another bucket than they say, of `buckets` in all.
pub fn section(
    bytes: &[u8],
    buckets: u16,
    each: &mut dyn FnMut(&[u8], StoredAt),
) -> Option<Section> {
    let about = section::about(bytes).ok()?;
    let mut items = 0;
    let take = &mut |item: crate::store::Item| {
        let key = item.key();
        if ![SlotId::of_key(key), SlotId::CONTROLLER]
            .iter()
            .any(|slot| slot.bucket(buckets) == about.bucket)
        {
            return Err(section::Malformed);
        }
        items += 1;
        if let Some(located) = item.value().located() {
            let (payload_len, checksum) = (located.payload_len(key), item.checksum);
            each(key, StoredAt { location: located.location, payload_len, located, checksum });
        }
        Ok(())
    };
    section::each(bytes, take).ok()?;
    section::tables(bytes).ok()?;
    let section::About { group, bucket, at, clock, .. } = about;
    Some(Section { group, bucket, at, clock: clock.log, items })
}

/// The key of a value record, and the range of the value in its payload.
pub fn value(payload: &[u8]) -> Option<(&[u8], Range<usize>)> {
    let moved = ValueRecord::parse(payload)?;
    Some((moved.key, payload.len() - moved.value.len()..payload.len()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::WallMillis;
    use crate::command::decode;

    /// Every kind of command with its keys and what it carries.
    #[test]
    fn commands_are_described() {
        let cases: &[(&str, &str, &[&str], Option<&str>)] = &[
            ("SET k v", "SET", &["k"], Some("v")),
            ("APPEND k more", "APPEND", &["k"], Some("more")),
            ("DEL a", "DEL", &["a"], None),
            ("MSET {t}a 1 {t}b 2", "MSET", &["{t}a", "{t}b"], Some("2")),
            ("GETDEL k", "GETDEL", &["k"], None),
            ("PERSIST k", "PERSIST", &["k"], None),
        ];
        for &(text, name, keys, value) in cases {
            let args: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
            let payload = decode(&args, WallMillis(1)).unwrap().payload().clone();
            let seen = command(payload.bytes()).unwrap();
            assert_eq!(seen.name, name);
            let keys: Vec<_> = keys.iter().map(|key| key.as_bytes()).collect();
            assert_eq!((seen.keys, seen.value), (keys, value.map(str::as_bytes)), "{text}");
        }
    }

    proptest! {
        /// No bytes make a reader panic.
        #[test]
        fn any_bytes_may_be_given(bytes: Vec<u8>) {
            let _ = (command(&bytes), taken_at(&bytes), value(&bytes));
            let _ = section(&bytes, 16, &mut |_, _| {});
        }
    }
}
