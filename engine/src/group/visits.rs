//! What a core has seen of a group at its visits.

use std::cell::Cell;

use coracle_control::ShardLoad;
use coracle_raft::{BatchSeq, GroupId, NodeId, Term};

use crate::group::turn::OpenBatch;

/// The leader, as far as this replica knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) term: Term,
    pub(crate) leader: Option<NodeId>,
    /// This replica leads.
    pub(crate) here: bool,
    /// An entry of the term is known to be committed: what earlier ones left is settled.
    pub(crate) is_settled: bool,
}

/// What the core knows of a group already.
///
/// Invariant: nothing reaches the core twice. The group is at most once in the list of groups to
/// visit and in that of a batch, and each change of leadership is reported and handled once.
#[derive(Debug, Default)]
pub(super) struct Visits {
    /// Whether the group is in the core's list of groups to visit.
    dirty: bool,
    /// The newest batch of the log with records of its consensus.
    last_batch: BatchSeq,
    /// The leadership that was last reported to the core.
    seen: Leadership,
    /// The term in which this replica led at its last turn.
    led: Option<Term>,
    /// The last tick at which it led.
    led_at: Option<u64>,
    /// The work that they have found. In a cell, because some reads only borrow the group.
    load: Cell<ShardLoad>,
}

impl Visits {
    pub(super) const fn load(&self) -> ShardLoad {
        self.load.get()
    }

    #[inline]
    pub(super) fn count(&self, add: impl FnOnce(&mut ShardLoad)) {
        let mut load = self.load.get();
        add(&mut load);
        self.load.set(load);
    }

    pub(super) const fn is_dirty(&self) -> bool {
        self.dirty
    }

    pub(super) const fn set_dirty(&mut self, dirty: bool) -> bool {
        std::mem::replace(&mut self.dirty, dirty)
    }

    /// Has the group told when the batch is durable.
    #[inline]
    pub(super) fn join_batch(&mut self, group: GroupId, batch: &mut OpenBatch<'_>) {
        if std::mem::replace(&mut self.last_batch, batch.number) != batch.number {
            batch.groups.push(group);
        }
    }

    pub(super) const fn seen(&self) -> Leadership {
        self.seen
    }

    /// Records the leadership as it is `now`, and returns the one before if that differs.
    pub(super) fn see(&mut self, now: Leadership) -> Option<Leadership> {
        (now != self.seen).then(|| std::mem::replace(&mut self.seen, now))
    }

    pub(super) const fn led(&self) -> Option<Term> {
        self.led
    }

    /// Returns whether this replica has begun or ceased to lead a term since its last turn.
    pub(super) fn begin_turn(&mut self, leads_in: Option<Term>) -> bool {
        let has_changed = leads_in != self.led;
        if has_changed {
            self.led = leads_in;
        }
        has_changed
    }

    pub(super) const fn led_at(&self) -> Option<u64> {
        self.led_at
    }

    pub(super) const fn note_leading(&mut self, now: u64) {
        self.led_at = Some(now);
    }
}
