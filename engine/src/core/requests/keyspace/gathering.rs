//! The keys that a `SCAN` or `KEYS` gathers part by part, and their limits. No turn moves
//! or frees more than a few of them.

use std::collections::BTreeSet;

use coracle_raft::GroupId;

use super::read_ahead::ReadAhead;
use super::{KEYS_BYTES_MAX, Keyspace, Work};
use crate::execute::corrections::{Corrections, cursor_of};
use crate::execute::listings::bytes_of;
use crate::execute::scan::Part;
use crate::{Database, Reply};

/// How long `KEYS` may take.
const TIME_MS_MAX: u64 = 60_000;
/// The time after which a call of `SCAN` returns what it has, before its client times out.
const SCAN_TIME_MS_MAX: u64 = 2000;
/// Keys that it looks at however long that takes.
const SCAN_ASSURED_KEYS: u64 = 100_000;
/// Bytes of keys that any call of `SCAN` may return, without a reservation and on a full node.
const SCAN_ASSURED_BYTES: usize = 256 << 10;
/// Bytes that a call of `SCAN` may return for each key of its `COUNT`.
const SCAN_KEY_BYTES: u64 = 256;
/// Memory of a key beside its bytes: its place in the list, and the rounding of the allocator.
const EACH_BYTES: usize = size_of::<Reply>() + 16;
/// Memory that each `KEYS` may take however little is free, so that a full node can be looked at.
const ASSURED_BYTES: usize = 16 << 20;
/// Keys that one turn moves or frees.
const TURN_KEYS: usize = 50_000;
/// Corrections that one turn looks up.
const TURN_CORRECTIONS: usize = 2048;
/// A longer list gets room for all keys that fit the memory, up to so many. Only the part that is
/// filled takes memory.
const CAPACITY_MAX: usize = 1 << 28;

/// Keys that come part by part.
#[derive(Debug, Default)]
pub(super) struct Gathering {
    pub(super) pattern: Option<Vec<u8>>,
    /// For a `RANDOMKEY` that has drawn no key: chooses among the first ones that the walk finds.
    pub(super) dice: Option<u64>,
    pub(super) keys: Vec<Reply>,
    pub(super) bytes: usize,
    pub(super) seen: u64,
    pub(super) parts: ReadAhead,
    /// The group whose part comes next.
    pub(super) awaited: Option<GroupId>,
    /// The reading of the boot clock when it began.
    pub(super) began_ms: u64,
    /// Those that are not applied yet.
    pub(super) corrections: Corrections,
    /// The keys that corrections have added at the end. All others are ordered by their cursors.
    pub(super) added: usize,
    /// The positions `lo..hi` of the keys that corrections have overruled.
    pub(super) overruled: BTreeSet<(usize, usize)>,
}

/// The memory of a core's `KEYS` and `SCAN` commands.
#[derive(Debug)]
pub(super) struct KeysMemory {
    /// By how much they may still grow.
    free_bytes: usize,
    /// The keys of those that were given up.
    garbage: Vec<Vec<Reply>>,
}

impl Default for KeysMemory {
    fn default() -> Self {
        Self { free_bytes: usize::MAX, garbage: Vec::new() }
    }
}

impl KeysMemory {
    pub(super) const fn has_room(&self) -> bool {
        self.free_bytes > 0
    }

    /// Frees the keys of a command that has ended, if it still has any.
    pub(super) fn discard(&mut self, work: &mut Work) {
        if let Work::Keys(Gathering { keys, .. }) | Work::Scan(Gathering { keys, .. }, _) = work
            && keys.len() > TURN_KEYS
        {
            self.garbage.push(std::mem::take(keys));
        }
    }
}

impl Gathering {
    pub(super) fn take(&mut self, part: Part, memory: &mut KeysMemory) {
        let len = |key: &Reply| if let Reply::Bulk(key) = key { key.len() } else { 0 };
        let (count, bytes) = (part.keys.len(), part.keys.iter().map(len).sum::<usize>());
        if self.keys.len() > TURN_KEYS && self.keys.len() + count > self.keys.capacity() {
            let fitting = memory.free_bytes.max(ASSURED_BYTES) / EACH_BYTES;
            // If the system refuses that, the list grows by moving.
            let _ = self.keys.try_reserve(fitting.min(CAPACITY_MAX));
        }
        memory.free_bytes = memory.free_bytes.saturating_sub(bytes + EACH_BYTES * count);
        (self.bytes, self.seen) = (self.bytes + bytes, self.seen + part.seen);
        self.keys.extend(part.keys);
    }

    /// The reply of `KEYS` or `RANDOMKEY`.
    pub(super) fn take_reply(&mut self) -> Reply {
        let mut keys = std::mem::take(&mut self.keys);
        let Some(dice) = self.dice else { return Reply::Array(keys) };
        dice.checked_rem(keys.len() as u64).map_or(Reply::Null, |at| keys.swap_remove(at as usize))
    }

    /// Applies some corrections. Returns whether none is left.
    pub(super) fn correct(&mut self, database: Database) -> bool {
        let Self { keys, corrections, added, overruled, .. } = self;
        let cursor = |name: &Reply| cursor_of(&database.key(bytes_of(name)));
        for _ in 0..TURN_CORRECTIONS {
            let Some(((at, name), is_listed)) = corrections.keys.pop_first() else { break };
            let walked = &keys[..keys.len() - *added];
            let rest = walked.partition_point(|it| cursor(it) < at)..walked.len();
            let mut alike = rest.take_while(|&index| cursor(&walked[index]) == at);
            let found = alike.find(|&index| bytes_of(&walked[index]) == name);
            overruled.extend(found.filter(|_| !corrections.is_flushed(at)).map(|it| (it, it + 1)));
            *added += usize::from(is_listed);
            keys.extend(is_listed.then_some(Reply::Bulk(name)));
        }
        if !corrections.keys.is_empty() {
            return false;
        }
        while let Some((start, end)) = corrections.flushed.pop_first() {
            let position = |at| keys[..keys.len() - *added].partition_point(|it| cursor(it) < at);
            overruled.insert((position(start), position(end)));
        }
        for _ in 0..TURN_KEYS {
            let Some((lo, hi)) = overruled.pop_last() else { break };
            if lo < hi {
                keys.swap_remove(hi - 1);
                overruled.insert((lo, hi - 1));
            }
        }
        overruled.is_empty()
    }

    /// Whether a `SCAN` is answered before it has seen `count` keys.
    pub(super) fn ends_scan(&self, count: u64, memory: &KeysMemory, now_ms: u64) -> bool {
        let room = scan_room_bytes(count).filter(|_| memory.has_room());
        self.bytes >= room.unwrap_or(SCAN_ASSURED_BYTES)
            || self.memory_bytes() >= KEYS_BYTES_MAX
            || (self.seen > SCAN_ASSURED_KEYS && now_ms - self.began_ms > SCAN_TIME_MS_MAX)
    }

    /// Why `KEYS` is given up, if it is.
    pub(super) fn refusal(&self, memory: &KeysMemory, now_ms: u64) -> Option<Reply> {
        let bytes = self.memory_bytes();
        let text = if memory.free_bytes == 0 && bytes > ASSURED_BYTES {
            format!("OOM KEYS is given up: it needs more than the {bytes} bytes that are free")
        } else if now_ms - self.began_ms > TIME_MS_MAX {
            format!("ERR KEYS is given up: it takes more than {} s", TIME_MS_MAX / 1000)
        } else {
            return None;
        };
        Some(Reply::Error(format!("{text}, use SCAN instead")))
    }

    const fn memory_bytes(&self) -> usize {
        self.bytes + EACH_BYTES * self.keys.len() + self.corrections.bytes
    }
}

/// The room that is reserved for the reply of a `SCAN` with this `COUNT`, if it needs any.
pub(in crate::core) fn scan_room_bytes(count: u64) -> Option<usize> {
    let bytes = count.saturating_mul(SCAN_KEY_BYTES).min(KEYS_BYTES_MAX as u64) as usize;
    (bytes > SCAN_ASSURED_BYTES).then_some(bytes)
}

impl Keyspace {
    /// See [`Core::share_keys_memory`](crate::Core::share_keys_memory).
    pub(in crate::core) fn share_memory(&mut self, free_bytes: usize) -> usize {
        let Self { memory, open, guards, .. } = self;
        memory.free_bytes = free_bytes;
        if let Some(keys) = memory.garbage.last_mut() {
            keys.truncate(keys.len().saturating_sub(TURN_KEYS));
        }
        memory.garbage.pop_if(|keys| keys.is_empty());
        let gathered = open.values().map(|open| match &open.work {
            Work::Keys(gathering) | Work::Scan(gathering, _) => {
                gathering.memory_bytes() + gathering.parts.bytes()
            }
            _ => 0,
        });
        let garbage = memory.garbage.iter().map(|keys| EACH_BYTES * keys.len());
        gathered.chain(garbage).sum::<usize>() + guards.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_bounded_by_memory_and_time_and_move_only_while_they_are_few() {
        let mut memory = KeysMemory { free_bytes: 2 * ASSURED_BYTES, ..KeysMemory::default() };
        let (mut gathering, mut moved) = (Gathering::default(), 0);
        assert_eq!(gathering.refusal(&memory, TIME_MS_MAX), None);
        let late = Reply::error("ERR KEYS is given up: it takes more than 60 s, use SCAN instead");
        assert_eq!(gathering.refusal(&memory, TIME_MS_MAX + 1), Some(late));
        while gathering.refusal(&memory, 0).is_none() {
            let (count, capacity) = (gathering.keys.len(), gathering.keys.capacity());
            let keys = vec![Reply::Bulk(vec![0; 16]); 1000];
            gathering.take(Part { next: None, seen: 1000, keys }, &mut memory);
            moved = if gathering.keys.capacity() > capacity { count } else { moved };
        }
        let fitting = 2 * ASSURED_BYTES / (16 + EACH_BYTES);
        assert_eq!(gathering.keys.len(), fitting.next_multiple_of(1000));
        assert!(moved <= 2 * TURN_KEYS, "{moved}");
    }
}
