//! The entries of a group's log that its store does not reflect yet.

pub(crate) mod entry_locations;
mod large_writes;
pub(crate) mod leaps;
mod unapplied_keys;

use std::cell::RefCell;
use std::collections::VecDeque;

use ahash::RandomState;
use coracle_raft::{LogIndex, LogLocation, LogPosition, Raft, queue_ends};

use crate::command::Command;
use crate::group::backlog::entry_locations::EntryLocations;
use crate::group::backlog::leaps::{Leaps, Survey};
use crate::group::backlog::unapplied_keys::{Changes, UnappliedKeys};
use crate::group::blocked::BlockedBuckets;
use crate::group::turn::rewind;
use crate::request::Requester;
use crate::store::prefetch_value;

/// Committed entries taken from consensus ahead of the state machine.
const QUEUE_BYTES_MAX: usize = 4 << 20;

/// A committed entry, and the local client that waits for its result.
pub(super) struct Committed {
    pub(super) position: LogPosition,
    pub(super) size_bytes: usize,
    /// `Ok(None)` for an entry of consensus itself; `Err` if the command is unknown.
    pub(super) command: Result<Option<Command>, UnknownEntry>,
    pub(super) requester: Option<Requester>,
    /// It came from another replica, and may not be readable at its location.
    pub(super) is_fetched: bool,
}

/// An entry of the log is no command that this version understands, or has a key that this version
/// would take for one of another database. The replica stops before it: the others may have applied
/// it.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnknownEntry;

/// The applied index, and what is known about the entries after it.
///
/// Invariant: the queue has consecutive entries, and begins right after the applied index. That
/// advances by one entry or to a snapshot, and what is known about earlier entries goes with it.
pub(super) struct Backlog {
    applied: LogIndex,
    queue: VecDeque<Committed>,
    queue_bytes: usize,
    locations: EntryLocations,
    /// In a cell, because it is brought up to date when it is read.
    keys: RefCell<UnappliedKeys>,
    leaps: Leaps,
}

impl Backlog {
    pub(super) fn new(applied: LogIndex, locations: EntryLocations, hasher: RandomState) -> Self {
        let (keys, leaps) = (RefCell::new(UnappliedKeys::new(hasher)), Leaps::default());
        Self { applied, queue: VecDeque::new(), queue_bytes: 0, locations, keys, leaps }
    }

    pub(super) const fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The committed entries that were taken from consensus.
    pub(super) const fn queue(&self) -> &VecDeque<Committed> {
        &self.queue
    }

    pub(super) const fn queue_bytes(&self) -> usize {
        self.queue_bytes
    }

    /// The bytes that the queue still takes, if any.
    pub(super) fn room(&self) -> Option<usize> {
        (self.queue_bytes < QUEUE_BYTES_MAX).then(|| QUEUE_BYTES_MAX - self.queue_bytes)
    }

    pub(super) const fn locations(&self) -> &EntryLocations {
        &self.locations
    }

    const fn leaps(&self) -> &Leaps {
        &self.leaps
    }

    /// Whether a write that is not overdue waits for its result.
    pub(super) fn has_writers(&self, now: u64) -> bool {
        self.queue.iter().any(|it| it.requester.is_some_and(|it| it.deadline > now))
    }

    /// Records the leaps of the write that this leader has appended at `index`.
    #[inline]
    pub(super) fn appended(&mut self, index: LogIndex, survey: Survey) {
        self.leaps.note(survey, index, self.applied);
    }

    /// Records where an entry is in the core's log.
    #[inline]
    pub(super) fn written(&mut self, position: LogPosition, location: LogLocation) {
        self.locations.put(position, location);
    }

    #[inline(always)]
    pub(super) fn push(&mut self, entry: Committed) {
        self.queue_bytes += entry.size_bytes;
        self.queue.push_back(entry);
    }

    /// Takes out the next entry, which then counts as applied. Its location is known until
    /// [`Self::forget_applied`].
    #[inline(always)]
    pub(super) fn pop(&mut self) -> Option<Committed> {
        let next = self.queue.pop_front()?;
        assert_eq!(next.position.index, self.applied.next(), "entries are applied one by one");
        self.applied = next.position.index;
        self.queue_bytes -= next.size_bytes;
        Some(next)
    }

    /// Drops what is known about applied entries.
    #[inline]
    pub(super) fn forget_applied(&mut self) {
        rewind(&mut self.queue);
        self.locations.forget(self.applied);
        self.forget_keys();
    }

    /// Drops the index of keys, because entries have taken effect in a bucket.
    #[inline]
    pub(super) fn forget_keys(&mut self) {
        self.keys.get_mut().clear();
    }

    /// Goes on after the base of a snapshot. Returns those who wait for the entries that it drops.
    pub(super) fn skip_to(&mut self, base: LogIndex) -> impl Iterator<Item = Requester> {
        (self.applied, self.queue_bytes) = (base, 0);
        self.locations.forget(base);
        self.queue.drain(..).filter_map(|it| it.requester)
    }

    /// What the entries do to a key, with those that wait in a bucket; `None` if one of them is not
    /// in memory.
    pub(super) fn changes_of(
        &self,
        key: &[u8],
        raft: &Raft,
        blocked: &BlockedBuckets,
    ) -> Option<Changes> {
        let mut keys = self.keys.borrow_mut();
        keys.update(raft, self.applied, blocked);
        keys.get(key)
    }

    /// See [`Leaps::has_extreme_after`].
    fn may_store_extreme(&mut self, raft: &Raft) -> bool {
        self.leaps.has_extreme_after(raft, self.applied)
    }

    #[inline]
    pub(super) fn prefetch_applied(&self) {
        prefetch_value(&self.applied);
    }

    #[inline]
    pub(super) fn prefetch_queue_end(&self) {
        prefetch_value(queue_ends(&self.queue)[1].cast::<Committed>());
    }
}
