//! A coordinator's copies of keys, and the changes that make the keys equal to them.

use std::collections::BTreeMap;

use coracle_raft::LogIndex;

use crate::command::Command;
use crate::command::encoding::{Header, Op};
use crate::command::flags::{TIMED, set};
use crate::execute::carried_expiry::{CarriedExpiries, ShardTime};
use crate::execute::fetch::Found;
use crate::store::{Item, Key, LOG_TIME, Value};
use crate::{SlotId, WallMillis};

/// The version of a copy that a command has changed. No log entry has this index.
pub(super) const WRITTEN: LogIndex = LogIndex::new(i64::MAX as u64);

/// The copies of all keys of a command. Their values are in memory.
pub(super) struct Copies {
    keys: BTreeMap<Box<[u8]>, Copied>,
    /// Bytes of all values.
    bytes: usize,
    carried: CarriedExpiries,
}

/// The copy of one key.
struct Copied {
    /// Its expiry when it was fetched; `None` if it was missing.
    old_expiry: Option<u64>,
    item: Option<Item>,
    has_new_value: bool,
    time: ShardTime,
}

impl Copies {
    /// All keys were read within `fetch_ms`.
    pub(super) fn new(fetch_ms: u64, keys: impl Iterator<Item = (Box<[u8]>, Found)>) -> Self {
        let carried = CarriedExpiries::new(fetch_ms);
        let mut copies = Self { keys: BTreeMap::new(), bytes: 0, carried };
        for (key, Found { version, expires_at, value, time }) in keys {
            copies.carried.insert(expires_at, time);
            copies.bytes += value.len();
            let item = (version > 0).then(|| Item {
                key: Key::new(&key),
                value: Value::Memory(value),
                version: LogIndex::new(version.cast_unsigned()),
                expires_at,
                checksum: 0,
            });
            let old_expiry = item.is_some().then_some(expires_at);
            copies.keys.insert(key, Copied { old_expiry, item, has_new_value: false, time });
        }
        copies
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Bytes of all values.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the key was fetched, whether it exists or not.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.keys.contains_key(key)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Item> {
        self.keys.get(key)?.item.as_ref()
    }

    pub(super) fn insert(&mut self, item: Item) -> Option<Item> {
        let old = self.remove(item.key.bytes());
        let copied = self.keys.get_mut(item.key.bytes()).expect("all keys were fetched");
        self.bytes += item.value.len();
        (copied.item, copied.has_new_value) = (Some(item), true);
        old
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Item> {
        self.keys.get_mut(key)?.item.take().inspect(|old| self.bytes -= old.value.len())
    }

    /// Changes the value of an existing key.
    pub(super) fn update<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut Item) -> R,
    ) -> Option<R> {
        let copied = self.keys.get_mut(key)?;
        let item = copied.item.as_mut()?;
        self.bytes -= item.value.len();
        let result = change(item);
        self.bytes += item.value.len();
        copied.has_new_value = true;
        Some(result)
    }

    /// Changes an existing key, but not its value, which therefore need not be logged again.
    pub(super) fn update_metadata(&mut self, key: &[u8], change: impl FnOnce(&mut Item)) {
        if let Some(item) = self.keys.get_mut(key).and_then(|copied| copied.item.as_mut()) {
            change(item);
        }
    }

    /// The Unix time from which a key's time to live counts, if that is one of those fetched.
    pub(super) fn expiry_source(&self, key: &[u8]) -> Option<u64> {
        self.keys.get(key)?.expiry_source(&self.carried)
    }

    /// At most one command for each key, see [`crate::command::two_phase`].
    pub(super) fn changes(&self) -> Vec<Command> {
        self.keys.iter().filter_map(|(key, copied)| copied.change(key, &self.carried)).collect()
    }
}

impl Copied {
    fn expiry_source(&self, carried: &CarriedExpiries) -> Option<u64> {
        let expires_at = self.item.as_ref()?.expires_at;
        let is_own = self.old_expiry == Some(expires_at);
        carried.source(expires_at).map(|latest| if is_own { self.time.wall } else { latest })
    }

    /// The command that makes the key equal to its copy.
    fn change(&self, key: &[u8], carried: &CarriedExpiries) -> Option<Command> {
        let header = |op| Header::new(op, SlotId::of_key(key), WallMillis(0));
        let Some(item) = &self.item else {
            return self.old_expiry.map(|_| header(Op::Del).encode(&[key]));
        };
        let expiring = |op| match item.expires_at {
            LOG_TIME.. => {
                let (left, source) = (item.expires_at - LOG_TIME, self.expiry_source(carried));
                match source.and_then(|source| carried.translate(left, source, self.time)) {
                    Some(end) => Header { expires_at: end.cast_signed(), ..header(op) },
                    None => {
                        Header { flags: TIMED, expires_at: left.max(1).cast_signed(), ..header(op) }
                    }
                }
            }
            at => Header { expires_at: at.cast_signed(), ..header(op) },
        };
        if !self.has_new_value {
            let op = if item.expires_at == 0 { Op::Persist } else { Op::Expire };
            return (item.version == WRITTEN).then(|| expiring(op).encode(&[key]));
        }
        let Value::Memory(value) = &item.value else { unreachable!("copies are in memory") };
        let header = match self.old_expiry == Some(item.expires_at) {
            true => Header { flags: set::KEEP_TTL, ..header(Op::Set) },
            false => expiring(Op::Set),
        };
        Some(header.encode(&[key, value]))
    }
}
