//! An index of the keys that unapplied entries write, so that no check goes through all of those.
//!
//! It is made on demand, grows with the log, and is dropped when entries are applied. It goes by
//! hashes: a collision only makes a key look busier than it is.

use ahash::RandomState;
use coracle_raft::{EntryKind, LogIndex, LogPosition, Raft};
use hashbrown::HashTable;

use crate::command::encoding::{CommandView, Op};
use crate::execute::growth::Growth;
use crate::group::blocked::BlockedBuckets;
use crate::planted::{Bug, planted};

/// Keys for which an empty index keeps its memory.
const KEPT_KEYS: usize = 64;

#[derive(Debug)]
pub(super) struct UnappliedKeys {
    /// It has the entries after `applied`, up to `last`.
    applied: LogIndex,
    last: LogPosition,
    /// One of them is not in memory.
    is_incomplete: bool,
    /// One of them may change any key.
    changes_any: bool,
    keys: HashTable<(u64, Changes)>,
    hasher: RandomState,
}

/// What unapplied entries do to one key.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::group) struct Changes {
    /// Pieces do not count: their keys stay locked until they are applied.
    pub(in crate::group) may_change: bool,
    pub(super) growth: Growth,
}

impl UnappliedKeys {
    pub(super) fn new(hasher: RandomState) -> Self {
        let (applied, last, keys) = Default::default();
        Self { applied, last, is_incomplete: false, changes_any: false, keys, hasher }
    }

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

    /// Adds the entries that are new in the log, or begins again if it has changed otherwise.
    pub(super) fn update(&mut self, raft: &Raft, applied: LogIndex, blocked: &BlockedBuckets) {
        let is_valid = self.applied == applied
            && self.last.index >= applied
            && raft.term_of(self.last.index) == Some(self.last.term);
        if !is_valid {
            self.clear();
            (self.applied, self.last.index) = (applied, applied);
            blocked.commands().for_each(|(_, it)| self.add(&it.view()));
        }
        let last = raft.last_index();
        for index in self.last.index.next().get()..=last.get() {
            let Some(entry) = raft.recent_entry(LogIndex::new(index)) else {
                self.is_incomplete = true;
                break;
            };
            let command = (entry.kind == EntryKind::Command).then(|| entry.payload.bytes());
            if let Some(view) = command.and_then(CommandView::parse) {
                self.add(&view);
            }
        }
        self.last = LogPosition { term: raft.term_of(last).unwrap_or_default(), index: last };
    }

    fn add(&mut self, entry: &CommandView<'_>) {
        // A new distance from the wall clock may end any key.
        self.changes_any |= matches!(entry.op, Op::Flush | Op::Time);
        if planted(Bug::ConditionIgnoresSweep) && entry.op.is_sweep() {
            return;
        }
        for step in entry.steps().filter(CommandView::may_write) {
            for (position, key) in step.keys().enumerate() {
                let hash = self.hasher.hash_one(key);
                let place = self.keys.entry(hash, |it| it.0 == hash, |it| it.0);
                let (_, changes) = place.or_insert((hash, Changes::default())).into_mut();
                changes.may_change |= entry.op != Op::Stage;
                changes.growth.add(&step, position);
            }
        }
    }

    /// `None` if an entry is not in memory.
    pub(super) fn get(&self, key: &[u8]) -> Option<Changes> {
        if self.is_incomplete {
            return None;
        }
        let hash = self.hasher.hash_one(key);
        let found = self.keys.find(hash, |it| it.0 == hash).map(|it| it.1).unwrap_or_default();
        Some(Changes { may_change: found.may_change || self.changes_any, ..found })
    }
}
