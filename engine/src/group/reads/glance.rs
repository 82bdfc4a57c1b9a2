//! Unconfirmed looks at single keys, for reads that span shards.

use crate::Reply;
use crate::SlotId;
use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::execute::lookups::KeyLookups;
use crate::execute::read::{Occasion, PartialReply, ReadBlocked, read, readable};
use crate::execute::values::Values;
use crate::group::Group;
use crate::group::time::clocks::Clocks;
use crate::planted::{Bug, planted};
use crate::store::{Item, Kind};
use crate::values::cache::Cache;
use crate::values::located::Fetched;

/// A key as the entries that are applied here have left it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Glance<'a> {
    pub(crate) item: Option<&'a Item>,
    /// It is the same later only if the key has not changed. That of a missing key is not positive.
    pub(crate) version: i64,
}

/// The result of a read on the entries that are applied here.
#[derive(Debug)]
pub(crate) struct Peek {
    pub(crate) reply: Result<Reply, Box<PartialReply>>,
    pub(crate) lookups: KeyLookups,
    pub(crate) work: u64,
}

impl Group {
    /// Executes a read in one bucket, all of whose keys allow a [glance](Group::glance). `None` if
    /// it needs more than values from the disk.
    #[inline]
    pub(crate) fn peek(
        &self,
        view: &CommandView<'_>,
        seed: u64,
        cache: &mut Cache,
        clocks: &Clocks,
    ) -> Option<Peek> {
        let (fetched, now) = (Fetched::new(), self.now(clocks));
        let is_due = |key| self.has_due_fields(key, now.wall());
        if self.store.totals().timed_hashes > 0 && view.keys().any(is_due) {
            return None;
        }
        let mut values = Values::of_replica(cache, &self.raft, &fetched);
        let seed = !seed ^ now.log.rotate_left(32);
        let occasion = Occasion { now, seed, is_local: true, is_tentative: false, previews: &[] };
        let reply = match read(&self.store, &mut values, view, occasion) {
            Ok(reply) => Ok(reply),
            Err(ReadBlocked::Cold(partial)) => Err(Box::new(partial)),
            Err(_) => return None,
        };
        self.count_reads(0, values.work);
        Some(Peek { reply, lookups: values.lookups, work: values.work })
    }

    /// For a sole replica: whether a [peek](Group::peek) is a linearizable read of durable keys.
    #[inline]
    pub(crate) fn is_readable_at_once(&self, read: &Command) -> bool {
        let is_locked = |key| self.store.lock(key).is_some();
        // A plain `SET` is answered when it is committed.
        (self.applied() == self.raft.commit() || planted(Bug::PeekPassesAnsweredSet))
            && self.knows_locks()
            && self.may_serve()
            && self.blocked.is_empty()
            && !self.awaits_time()
            && !self.guards.hold_up_read(read)
            && !(self.store.totals().prepared > 0 && read.keys().any(is_locked))
            && !self.shows_unsynced(&read.view())
    }

    /// `None` if a read of the key must wait: for a lock, a value, a flush, a sweep or the log
    /// clock.
    pub(crate) fn glance(&self, slot: SlotId, key: &[u8], clocks: &Clocks) -> Option<Glance<'_>> {
        let index = self.store.index_of_slot(slot)?;
        let bucket = &self.store.buckets()[index];
        let is_locked = self.store.totals().prepared > 0
            && bucket.transactions().lock(key).is_some()
            && !planted(Bug::SpanningReadIgnoresLock);
        let waits = is_locked || self.blocked.holds(index) || self.guards.is_flushing();
        if waits || !self.may_serve() || self.awaits_time() {
            return None;
        }
        let stored = bucket.peek_in(slot, key);
        let item = stored.filter(|item| !item.is_expired(self.store.clock()));
        let now = self.now(clocks);
        let item = readable(item, now).ok()?;
        if self.store.totals().timed_hashes > 0
            && item.is_some_and(|it| it.has_due_fields(now.wall()))
        {
            return None;
        }
        let version = item.map_or_else(
            || bucket.removal_given(key, stored).get().wrapping_neg(),
            |it| it.version.get(),
        );
        Some(Glance { item, version: version.cast_signed() })
    }

    /// The string of an item here as a reply, and null for a collection. For one on the disk, the
    /// error becomes a list with that string.
    #[inline]
    pub(crate) fn string_reply(
        &self,
        item: &Item,
        cache: &mut Cache,
    ) -> Option<Result<Reply, Box<PartialReply>>> {
        if item.value().collection().is_some_and(|it| it.kind() == Kind::String) {
            return None;
        }
        let fetched = Fetched::new();
        match Values::of_replica(cache, &self.raft, &fetched).reply(item) {
            Ok(Reply::Error(_)) => None,
            Ok(reply) => Some(Ok(reply)),
            Err(wanted) => {
                Some(PartialReply::of_list(vec![Reply::Null], vec![(0, wanted)]).map_err(Box::new))
            }
        }
    }

    /// Whether a read shows entries that a crash would undo (`docs/internals/eager-commits.md`).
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
