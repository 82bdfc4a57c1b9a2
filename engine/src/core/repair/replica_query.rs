//! Asks the other replicas of a group one at a time, for the repair of entries and of values.

use coracle_raft::GroupId;

use crate::CoreAddr;
use crate::core::context::Context;

/// Ticks until the next replica is asked, if there is no answer.
const ANSWER_TICKS: u64 = 20;

/// A request to one replica that is not answered yet.
#[derive(Clone, Copy, Debug)]
pub(in crate::core) struct Query {
    /// The answer repeats it.
    pub(in crate::core) id: u64,
    pub(in crate::core) to: CoreAddr,
    deadline: u64,
}

impl Query {
    pub(super) fn is_answered_by(self, from: CoreAddr, id: u64) -> bool {
        (self.to, self.id) == (from, id)
    }

    pub(super) const fn is_overdue(self, now: u64) -> bool {
        self.deadline <= now
    }
}

/// One pass over the other replicas of a group.
#[derive(Debug, Default)]
pub(in crate::core) struct ReplicaCursor {
    /// Replicas that were asked or skipped.
    passed: usize,
}

impl ReplicaCursor {
    pub(super) const fn is_at_start(&self) -> bool {
        self.passed == 0
    }

    /// A query for the next replica whose link is up, with the id after `last_id`. The caller
    /// sends it. `None` ends the pass.
    pub(super) fn next_query(
        &mut self,
        ctx: &Context,
        group: GroupId,
        last_id: &mut u64,
    ) -> Option<Query> {
        for to in ctx.peers_of(group).into_iter().skip(self.passed) {
            self.passed += 1;
            if ctx.peers.is_linked(to) {
                *last_id = last_id.wrapping_add(1);
                return Some(Query { id: *last_id, to, deadline: ctx.ticks + ANSWER_TICKS });
            }
        }
        None
    }
}
