//! Whether a read shows entries that a crash would undo (`docs/internals/eager-commits.md`).

use crate::SlotId;
use crate::command::encoding::{CommandView, Op};
use crate::group::Group;
use crate::planted::{Bug, planted};

impl Group {
    #[inline]
    pub(super) fn shows_unsynced(&self, read: &CommandView<'_>) -> bool {
        self.raft.has_unsynced_commits()
            && (read.op.is_keyspace_wide()
                || read.op == Op::Recall
                || read.keys().any(|key| self.is_unsynced(read.slot_of(key), key)))
    }

    /// Whether a key might be different after a crash.
    #[inline]
    pub(crate) fn is_unsynced(&self, slot: SlotId, key: &[u8]) -> bool {
        self.raft.has_unsynced_commits() && self.has_changed_since_sync(slot, key)
    }

    fn has_changed_since_sync(&self, slot: SlotId, key: &[u8]) -> bool {
        let Some(bucket) = self.store.bucket(slot) else { return true };
        let changed = match bucket.peek_in(slot, key) {
            None if planted(Bug::MissShowsUnsyncedDelete) => return false,
            None => bucket.removed_by(),
            Some(_) if planted(Bug::ReadShowsUnsynced) => return false,
            Some(item) if item.expires_at == 0 => item.version,
            // Any entry may have moved the log clock past its end.
            Some(item) if item.is_expired(self.store.clock()) => self.applied(),
            Some(item) => item.version.max(self.time.changed_at()),
        };
        changed > self.raft.durable_index()
    }
}
