//! Locations of values in the core's log, and requests to read them.

use std::collections::BTreeMap;

use coracle_raft::{EntryKind, GroupId, LogIndex, LogLocation, Payload, Record};

use crate::command::encoding::CommandView;
use crate::planted::{Bug, planted};
use crate::values::record::{HEADER_BYTES, ValueRecord};
use crate::{BucketId, Slice};

/// The location of a value in a record of the core's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Located {
    /// The record, or the command in it if that is a part of a transaction;
    /// [`LogLocation::NOWHERE`] if it could not be read and nobody else had the value.
    pub(crate) location: LogLocation,
    /// Length of the value.
    pub(crate) len: u32,
    /// Which argument of the command it is, or [`Located::MOVED`].
    pub(crate) arg: u16,
}

impl Located {
    /// The record is no command but a value on its own, see [`crate::values::record`].
    pub(crate) const MOVED: u16 = u16::MAX;

    /// The last argument of a command that is looked up in its record; values behind it are kept
    /// in memory until they are written out on their own.
    pub(crate) const ARG_MAX: usize = 512;

    /// The value of `key` in the record's payload; `None` if that is not what the index says. It is
    /// the only way from a record to a value.
    ///
    /// [`crate::store::Item::checksum`] identifies the version of the bytes. The log index cannot:
    /// a new expiry gives the key another one, and leaves its record where it is.
    pub(crate) fn slice(&self, key: &[u8], checksum: u32, payload: &Payload) -> Option<Slice> {
        let bytes = payload.bytes();
        let (start, end, found) = if self.arg == Self::MOVED {
            let moved = ValueRecord::parse(bytes).filter(|moved| moved.key == key)?;
            (bytes.len() - moved.value.len(), bytes.len(), moved.checksum)
        } else {
            let (start, end) = CommandView::find(bytes, usize::from(self.arg.checked_sub(1)?))?;
            if bytes[start..end] != *key {
                return None;
            }
            let len = bytes.get(end..)?.first_chunk::<4>()?;
            (end + 4, end + 4 + u32::from_le_bytes(*len) as usize, payload.checksum())
        };
        let is_version = found == checksum || planted(Bug::ValueVersionUnchecked);
        let fits = is_version && end <= bytes.len() && end - start == self.len as usize;
        fits.then(|| Slice::new(payload.clone(), start, end))
    }

    /// What was read at its location, if that can hold a value of a group that `is_own`. A part
    /// does not tell its group, but its checksum covers its key.
    pub(crate) fn payload_in<'a>(
        &self,
        record: &'a Record,
        is_own: impl FnOnce(GroupId) -> bool,
    ) -> Option<&'a Payload> {
        let payload = match record {
            Record::Entry { entry, .. } if entry.kind == EntryKind::Command => &entry.payload,
            Record::Value { payload, .. } => payload,
            _ => return None,
        };
        (self.location.is_part() || is_own(record.group())).then_some(payload)
    }

    /// A lower bound on the length of the record's payload; exact in most cases.
    pub(crate) fn payload_len(&self, key: &[u8]) -> usize {
        let around = if self.arg == Self::MOVED { HEADER_BYTES } else { CommandView::AROUND_PAIR };
        around + key.len() + self.len as usize
    }
}

/// A value that must be read from the disk first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) key: Box<[u8]>,
    pub(crate) located: Located,
    /// See [`Located::slice`].
    pub(crate) checksum: u32,
}

impl Wanted {
    /// The value in a record's payload; `None` if that holds another one.
    pub(crate) fn slice(&self, payload: &Payload) -> Option<Slice> {
        self.located.slice(&self.key, self.checksum, payload)
    }
}

/// Records that were read from the disk for one write.
pub(crate) type Fetched = BTreeMap<LogLocation, Payload>;

/// For the first try of a command. Even an empty map takes time to drop.
pub(crate) static NOT_FETCHED: Fetched = Fetched::new();

/// A value record on its way to the log: the index refers to it once its location is known.
#[derive(Debug)]
pub(crate) struct Relocation {
    pub(crate) group: GroupId,
    pub(crate) bucket: BucketId,
    pub(crate) key: Box<[u8]>,
    pub(crate) from: OldValue,
}

/// The value that the index must still hold for a relocation to take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OldValue {
    /// The value in memory of this version.
    Memory(LogIndex),
    /// The value at this location.
    Log(LogLocation),
}
