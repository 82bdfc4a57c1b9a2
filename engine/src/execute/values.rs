//! Access to the values in the log that are in memory: cached, just loaded, or in a recent entry.

use coracle_raft::{Entry, EntryKind, LogIndex, Raft};

use crate::command::encoding::{CommandView, Op, op_of};
use crate::events::EventList;
use crate::execute::lookups::KeyLookups;
use crate::store::{Item, ValueRef};
use crate::values::bytes::checksummed;
use crate::values::cache::Cache;
use crate::values::located::{Fetched, Located, Wanted};
use crate::{Reply, Slice};

pub(crate) const FOREIGN_SLOT: &str = "ERR the slot is not in this group";

/// Entries before an outcome in which its prepare is looked for.
const PREPARE_DISTANCE_MAX: usize = 1024;

/// The places in memory where a value of the log may be.
pub(crate) struct Values<'a> {
    pub(crate) cache: &'a mut Cache,
    /// The Raft instance, which has the newest entries in memory.
    pub(crate) raft: Option<&'a Raft>,
    /// What was read from the disk for this write.
    pub(crate) fetched: &'a Fetched,
    /// What the reads with these values have looked up. The caller counts it if a client gets the
    /// result, and not for other replicas or for attempts that fail.
    pub(crate) lookups: KeyLookups,
    /// The work of the commands on collections, by which the caller ends its turn.
    pub(crate) work: u64,
    /// What the writes have done to keys. A caller that wants it puts in a list that records.
    pub(crate) events: EventList,
    /// The log still has the entries after this one.
    pub(crate) log_base: LogIndex,
    /// A command has met a limit, which tests allow no log entry.
    pub(crate) has_met_limit: bool,
}

impl<'a> Values<'a> {
    #[inline]
    pub(crate) fn new(cache: &'a mut Cache, raft: Option<&'a Raft>, fetched: &'a Fetched) -> Self {
        let (lookups, events) = Default::default();
        let log_base = LogIndex::new(u64::MAX);
        Self { cache, raft, fetched, log_base, lookups, work: 0, events, has_met_limit: false }
    }

    /// As [`Values::new`] on a replica, whose recent entries count as a part of the cache.
    #[inline]
    pub(crate) fn of_replica(cache: &'a mut Cache, raft: &'a Raft, fetched: &'a Fetched) -> Self {
        let raft = cache.is_on().then_some(raft);
        Self::new(cache, raft, fetched)
    }

    /// The value of an item. A record in memory that holds another value counts as absent, so the
    /// disk is read, and the value is then repaired.
    pub(crate) fn slice(&mut self, item: &Item, located: &Located) -> Result<Slice, Wanted> {
        if let Some(slice) = self.recent(item, located) {
            return Ok(slice);
        }
        let location = located.location;
        let payload = self.fetched.get(&location).or_else(|| self.cache.get(location));
        payload.and_then(|payload| item.slice(payload)).ok_or_else(|| item.wanted(*located))
    }

    /// The value of an item whose entry consensus still has. The entry of its version may be one
    /// that changed only the expiry; then it is not found this way.
    pub(super) fn recent(&self, item: &Item, located: &Located) -> Option<Slice> {
        let raft = self.raft.filter(|_| located.arg != Located::MOVED)?;
        let entry = raft.recent_entry(item.version)?;
        if located.location.is_part() {
            return in_transaction(raft, entry, item);
        }
        let is_one = op_of(entry.payload.bytes()).is_some_and(Op::is_part);
        is_one.then(|| item.slice(&entry.payload)).flatten()
    }

    /// A string as a reply; null for a collection.
    pub(crate) fn reply(&mut self, item: &Item) -> Result<Reply, Wanted> {
        Ok(match item.value() {
            ValueRef::Memory(bytes) => Reply::Bulk(bytes.to_vec()),
            ValueRef::Log(located) => Reply::Value(self.slice(item, located)?),
            ValueRef::Missing(_) => unknown_here(),
            ValueRef::Collection(_) => Reply::Null,
        })
    }

    /// A copy of the value's bytes, which are in memory, with room for `len`.
    pub(super) fn copy(&mut self, item: &Item, len: usize) -> Vec<u8> {
        let mut copy = Vec::with_capacity(len);
        match item.value() {
            ValueRef::Memory(bytes) => copy.extend_from_slice(bytes),
            ValueRef::Log(located) => {
                let slice = self.slice(item, located);
                let slice = slice.expect("values are read and checked before the command");
                copy.extend_from_slice(slice.bytes());
            }
            ValueRef::Collection(rows) => rows.range(0..rows.len()).for_each(|it| copy.extend(it)),
            ValueRef::Missing(_) => {
                unreachable!("only known bytes are copied")
            }
        }
        copy
    }

    /// Evicts the value of a replaced or removed item from the cache.
    pub(super) fn forget(&mut self, old: Option<&Item>) {
        if let Some(located) = old.and_then(|old| old.value().located()) {
            self.cache.remove(located.location);
        }
    }
}

/// The value of an item in the parts of the entry of its version, or of the prepare of that.
#[inline(never)]
fn in_transaction(raft: &Raft, entry: &Entry, item: &Item) -> Option<Slice> {
    fn view_of(entry: &Entry) -> Option<CommandView<'_>> {
        (entry.kind == EntryKind::Command).then(|| CommandView::of_stored(entry.payload.bytes()))
    }
    let mut view = view_of(entry)?;
    if matches!(view.op, Op::Finish | Op::Decide) {
        let indexes = (1..entry.index.get()).rev().take(PREPARE_DISTANCE_MAX).map(LogIndex::new);
        let mut earlier = indexes.map_while(|it| raft.recent_entry(it)).filter_map(view_of);
        view = earlier.find(|it| it.op == Op::Prepare && it.txn_id() == view.txn_id())?;
    }
    let len = item.value().len();
    let mut parts = view.parts().filter(|it| it.bytes().len() > len);
    parts.find_map(|it| {
        it.keys().any(|key| key == item.key()).then(|| item.slice(&checksummed(it.bytes())))?
    })
}

/// The reply of a write that would return a [`Value::Missing`].
pub(super) fn unknown_here() -> Reply {
    Reply::uncertain("its old value cannot be read on this replica")
}
