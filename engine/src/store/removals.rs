//! What a bucket remembers of the keys that it has removed.

use coracle_raft::LogIndex;

use crate::store::bucket::Bucket;
use crate::store::item::Item;

impl Bucket {
    /// Records that keys of versions up to `index` may have been removed.
    pub(super) fn note_removal(&mut self, index: LogIndex) {
        (self.removed, self.removed_by) = (self.removed.max(index), None);
    }

    /// Records that the entries up to `applied` have made all removals so far.
    pub(super) fn date_removals(&mut self, applied: LogIndex) {
        self.removed_by.get_or_insert(applied);
    }

    /// No later entry has removed a key.
    pub(crate) fn removed_by(&self) -> LogIndex {
        self.removed_by.unwrap_or(LogIndex::new(u64::MAX))
    }

    /// Records that the transaction at `index` has created a key, and removed it again.
    pub(crate) fn note_transient(&mut self, key: &[u8], index: LogIndex) {
        self.absences.end(key, &self.hasher);
        self.note_removal(index);
    }

    /// The version of a key that is missing. If it is no higher later, on any replica, the key has
    /// been missing all the time: one that was written since would have had a newer version.
    pub(crate) fn removal(&self, key: &[u8]) -> LogIndex {
        self.removal_given(key, self.peek(key))
    }

    /// The same for a caller that has looked for the expired item of the key.
    pub(crate) fn removal_given(&self, key: &[u8], dead: Option<&Item>) -> LogIndex {
        let dead = dead.map_or(LogIndex::ZERO, |item| item.version);
        let of_any_key = self.removed.max(self.base.index).max(dead);
        self.absences.since(key, &self.hasher).unwrap_or(of_any_key)
    }

    /// If a key is missing, keeps the removal of other keys from raising its version here.
    pub(crate) fn watch(&self, key: &[u8]) {
        if self.peek(key).is_none() {
            self.absences.add(key, self.removal(key), &self.hasher);
        }
    }
}
