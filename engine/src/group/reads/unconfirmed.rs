//! Reads of a replica without a round, for a batch of its own core
//! (`docs/internals/leader-execution.md`).
//!
//! They show only committed entries, but perhaps not all. The batch finds that out when it commits
//! or verifies.

use coracle_raft::{LogIndex, Term};

use crate::SlotId;
use crate::command::encoding::{Op, op_of};
use crate::execute::carried_expiry::ShardTime;
use crate::execute::fetch::{Found, Need, fetched_expiry};
use crate::execute::values::Values;
use crate::group::Group;
use crate::group::time::clocks::Clocks;
use crate::request::Task;
use crate::store::{LogClock, ValueRef, prefetch_keys};
use crate::values::cache::Cache;
use crate::values::located::Fetched;

/// Entries that are looked through for the keys that they write.
const UNAPPLIED_MAX: u64 = 4096;
/// Bytes of a string that is read this way. A fetch has the limits for longer ones.
const STRING_BYTES_MAX: usize = 64 << 10;

/// What a replica knows about the entries of its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Knowledge {
    /// It leads in this term, and there is no other replica.
    Sole(Term),
    /// It has all committed entries, unless it has been deposed since it won this term.
    Leader(Term),
    /// It may lack some, and its log time may be behind.
    Follower,
}

impl Knowledge {
    /// The term in which it leads.
    pub(crate) const fn term(self) -> Option<Term> {
        match self {
            Self::Sole(term) | Self::Leader(term) => Some(term),
            Self::Follower => None,
        }
    }
}

/// A replica that is being read, within one turn.
pub(crate) struct Unconfirmed<'a> {
    group: &'a Group,
    clocks: &'a Clocks,
    pub(crate) knowledge: Knowledge,
    pub(crate) now: LogClock,
}

impl Group {
    /// `None` while this replica is not to be read without a round.
    pub(crate) fn knowledge(&self, clocks: &Clocks) -> Option<Knowledge> {
        let term = self.raft.term();
        if !self.may_serve() {
            None
        } else if self.leads() {
            let is_ready = self.knows_locks() && self.can_stamp() && self.raft.accepts_proposals();
            let kind = if self.is_only_replica() { Knowledge::Sole } else { Knowledge::Leader };
            is_ready.then(|| kind(term))
        } else {
            let knows_time = self.store.clock().ahead.is_none()
                || self.known_time(clocks).is_some_and(|(of, _)| of == term);
            (self.votes() && self.raft.leader().is_some() && knows_time)
                .then_some(Knowledge::Follower)
        }
    }

    /// See [`Group::knowledge`].
    pub(crate) fn unconfirmed<'a>(&'a self, clocks: &'a Clocks) -> Option<Unconfirmed<'a>> {
        Some(Unconfirmed {
            group: self,
            clocks,
            knowledge: self.knowledge(clocks)?,
            now: self.now(clocks),
        })
    }

    /// As leader: serves a read without a round, once all that is in the log now is applied.
    /// For outcomes it waits only if it meets their locks.
    pub(crate) fn read_behind_log(&mut self, task: Task) {
        let op_at = |index| op_of(self.raft.recent_entry(index)?.payload.bytes());
        let mut last = self.raft.last_index();
        while last > self.raft.commit() && matches!(op_at(last), Some(Op::Finish | Op::Forget)) {
            last = last.prev();
        }
        self.reads.push_unconfirmed(task, last, self.applied());
    }
}

impl Unconfirmed<'_> {
    /// The last entry that its keys reflect.
    pub(crate) const fn applied(&self) -> LogIndex {
        self.group.applied()
    }

    /// Whether a write or a transaction is on its way to a key.
    #[inline]
    pub(crate) fn is_changing(&self, key: &[u8]) -> bool {
        self.group.raft.last_index().since(self.group.applied()) > UNAPPLIED_MAX
            || self.group.unapplied_may_change(key)
            || self.group.newest_lock(key).is_some()
    }

    /// Prefetches keys that are about to be read.
    pub(crate) fn prefetch(&self, keys: &[(SlotId, &[u8])]) {
        let store = &self.group.store;
        prefetch_keys(
            keys.iter().filter_map(|&(slot, key)| Some((store.bucket(slot)?, slot, key))),
        );
    }

    /// `None` if the key needs a fetch.
    pub(crate) fn read(
        &self,
        (slot, key): (SlotId, &[u8]),
        need: Need,
        cache: &mut Cache,
    ) -> Option<Found> {
        let (group, now) = (self.group, self.now);
        let is_from_follower = self.knowledge == Knowledge::Follower;
        let glance = group.glance(slot, key, self.clocks).filter(|_| !self.is_changing(key))?;
        group.count_reads(1, 0);
        let time = ShardTime { wall: now.wall(), log: now.ahead.map(|_| now.log) };
        // A handle of a collection costs no more than its kind.
        let need = if need >= Need::Value { Need::Whole } else { need };
        let (version, told_us) = (glance.version, group.store.told_times.get(key, time.wall));
        let found = Found { version, time, told_us, need, is_from_follower, ..Found::default() };
        let Some(item) = glance.item else { return Some(Found { need: Need::Whole, ..found }) };
        if is_from_follower && (item.expires_at != 0 || item.first_field_time() != 0) {
            return None;
        }
        let found = Found { expires_at: fetched_expiry(item, now), ..found };
        Some(match item.value() {
            ValueRef::Collection(rows) => {
                Found { collection: Some(rows.clone()), need: Need::Whole, ..found }
            }
            _ if need == Need::Metadata => found,
            value if value.len() > STRING_BYTES_MAX => return None,
            ValueRef::Memory(bytes) => Found { value: bytes.to_vec(), ..found },
            ValueRef::Log(located) => {
                let fetched = Fetched::new();
                let slice =
                    Values::of_replica(cache, &group.raft, &fetched).slice(item, located).ok()?;
                Found { value: slice.bytes().to_vec(), ..found }
            }
            ValueRef::Missing(_) => return None,
        })
    }
}
