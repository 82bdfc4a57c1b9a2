//! What remains to be confirmed of an attempt's reads without a round.

use coracle_raft::{BatchSeq, GroupId, LogIndex, Term};

use crate::group::reads::unconfirmed::Knowledge;
use crate::sorted::SortedMap;

/// What an attempt has read on the replicas of its core.
#[derive(Debug, Default)]
pub(super) struct OwnReads {
    /// It may read them.
    pub(super) is_used: bool,
    /// Also those that follow.
    pub(super) uses_followers: bool,
    pub(super) has_follower_keys: bool,
    /// Its fetches may get [previews](crate::execute::preview).
    pub(super) takes_previews: bool,
    /// The newest batch whose unsynced entries it may have seen.
    pub(super) unsynced: BatchSeq,
    /// The earliest Unix time of those followers.
    pub(super) follower_wall: Option<u64>,
    /// The leading keys of those known that it has latched.
    pub(super) latched_count: usize,
    /// The shards that were led here when it first looked.
    leaders: SortedMap<GroupId, Knowledge>,
    /// By shard: the last applied index that it has read at, and the number of that snapshot.
    pub(super) snapshots: SortedMap<GroupId, (LogIndex, usize)>,
}

impl OwnReads {
    /// The term to which its requests to a shard are bound.
    pub(super) fn term(&self, group: GroupId) -> Option<Term> {
        self.leaders.get(&group)?.term()
    }

    /// Whether one of those leaders may have been deposed without knowing it.
    pub(super) fn has_unconfirmed_leaders(&self) -> bool {
        self.leaders.values().any(|it| matches!(it, Knowledge::Leader(_)))
    }

    /// Binds the attempt to the term of a leader, unless it is bound to an earlier one.
    pub(super) fn bind(&mut self, group: GroupId, knowledge: Knowledge) {
        self.leaders.get_or_insert_with(group, || knowledge);
    }
}
