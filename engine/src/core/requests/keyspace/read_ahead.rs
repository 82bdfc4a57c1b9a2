//! `KEYS`, or a `SCAN` that is likely to get through several groups, asks them at once. Otherwise
//! one call on a small database would take a round trip for each shard.

use coracle_raft::GroupId;

use crate::Reply;
use crate::execute::scan::Part;
use crate::request::TaskOutcome;
use crate::sorted::SortedMap;

/// Groups that are asked ahead of their turn.
pub(super) const GROUPS_MAX: u64 = 16;

/// The parts that a call has asked for and not taken yet, at most one of each group.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// `None` until it has answered.
    asked: SortedMap<GroupId, Option<Result<Part, TaskOutcome>>>,
    /// Groups whose end the call has reached.
    pub(super) finished: u64,
}

impl ReadAhead {
    /// How many groups are worth asking, by the keys that the finished ones had.
    pub(super) fn width(&self, seen: u64, left: u64) -> usize {
        // The call may have begun near the end of its first group.
        (left * self.finished.saturating_sub(1) / (seen + 1)).min(GROUPS_MAX) as usize
    }

    /// Records that a group is asked. Returns false if it was before.
    pub(super) fn ask(&mut self, group: GroupId) -> bool {
        let is_new = self.asked.get(&group).is_none();
        self.asked.get_or_insert_with(group, || None);
        is_new
    }

    pub(super) fn answered(&mut self, group: GroupId, answer: Result<Part, TaskOutcome>) {
        self.asked.insert(group, Some(answer));
    }

    pub(super) fn has_answer(&self, group: GroupId) -> bool {
        self.asked.get(&group).is_some_and(Option::is_some)
    }

    /// Takes the answer of a group, if it has come.
    pub(super) fn take(&mut self, group: GroupId) -> Option<Result<Part, TaskOutcome>> {
        if self.has_answer(group) { self.asked.remove(&group)? } else { None }
    }

    /// Bytes of the keys that wait for their turn.
    pub(super) fn bytes(&self) -> usize {
        self.asked.values().flatten().flatten().flat_map(|part| &part.keys).map(Reply::bytes).sum()
    }
}
