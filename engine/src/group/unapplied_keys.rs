//! An index of the keys that unapplied entries write, so that no check goes through all of those.
//!
//! It is made on demand, grows with the log, and is dropped when entries are applied. It goes by
//! hashes: a collision only makes a key look busier than it is.

use ahash::RandomState;
use coracle_raft::{LogIndex, LogPosition};
use hashbrown::HashTable;

use crate::command::encoding::{CommandView, Op};
use crate::execute::growth::Growth;
use crate::planted::{Bug, planted};

/// Keys for which an empty index keeps its memory.
const KEPT_KEYS: usize = 64;

#[derive(Debug, Default)]
pub(super) struct UnappliedKeys {
    /// It has the entries after `applied`, up to `last`.
    pub(super) applied: LogIndex,
    pub(super) last: LogPosition,
    /// One of them is not in memory.
    pub(super) is_incomplete: bool,
    /// One of them may change any key.
    pub(super) changes_any: bool,
    keys: HashTable<Key>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Key {
    hash: u64,
    /// By another entry than a piece, whose keys stay locked until it is applied.
    pub(super) is_written: bool,
    pub(super) growth: Growth,
}

impl UnappliedKeys {
    #[inline]
    pub(super) fn clear(&mut self) {
        if self.last.index == LogIndex::ZERO {
            return;
        }
        (self.last, self.is_incomplete, self.changes_any) = Default::default();
        match self.keys.capacity() > KEPT_KEYS {
            true => self.keys = HashTable::new(),
            false => self.keys.clear(),
        }
    }

    pub(super) fn add(&mut self, entry: &CommandView<'_>, hasher: &RandomState) {
        // A new distance from the wall clock may end any key.
        self.changes_any |= matches!(entry.op, Op::Flush | Op::Time);
        if planted(Bug::ConditionIgnoresSweep) && entry.op.is_sweep() {
            return;
        }
        for step in entry.steps().filter(CommandView::may_write) {
            for (position, key) in step.keys().enumerate() {
                let hash = hasher.hash_one(key);
                let place = self.keys.entry(hash, |it| it.hash == hash, |it| it.hash);
                let key = place.or_insert(Key { hash, ..Key::default() }).into_mut();
                key.is_written |= entry.op != Op::Stage;
                key.growth.add(&step, position);
            }
        }
    }

    pub(super) fn get(&self, key: &[u8], hasher: &RandomState) -> Key {
        let hash = hasher.hash_one(key);
        self.keys.find(hash, |it| it.hash == hash).copied().unwrap_or_default()
    }
}
