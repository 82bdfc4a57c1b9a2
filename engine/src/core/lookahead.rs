//! Prefetches the groups that come next in a loop that steps many.

use coracle_raft::GroupId;

use crate::core::groups::Groups;

/// Runs two groups ahead of the loop, one for each stage of the prefetch. `None` stands for a pass
/// of the loop that steps no group.
pub(super) struct Lookahead {
    /// The group whose first stage is under way.
    fetching: Option<GroupId>,
}

impl Lookahead {
    /// Called before the loop, with its first two groups.
    pub(super) fn new(groups: &Groups, first: [Option<GroupId>; 2]) -> Self {
        let mut ahead = Self { fetching: None };
        first.into_iter().for_each(|id| ahead.advance(groups, id));
        ahead
    }

    /// At the start of each pass, with the group that comes after the next one.
    pub(super) fn advance(&mut self, groups: &Groups, coming: Option<GroupId>) {
        if let Some(group) = coming.and_then(|id| groups.get(id)) {
            group.prefetch_for_step();
        }
        let fetched = std::mem::replace(&mut self.fetching, coming);
        if let Some(group) = fetched.and_then(|id| groups.get(id)) {
            group.prefetch_raft_queues();
        }
    }
}
