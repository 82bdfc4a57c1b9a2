//! The leader's table of replication progress for the other members of its group.

use std::ops::Range;

use crate::{Membership, NodeId, Progress};

/// The progress of each follower, ordered by id. There are few, so a contiguous list is faster than
/// a map.
#[derive(Debug, Default)]
pub(crate) struct Followers {
    list: Vec<(NodeId, Progress)>,
    /// The followers and the leader are exactly the voters, and the membership is not joint.
    all_vote: bool,
}

impl Followers {
    /// Adds and removes followers of `leader` to match `membership`.
    pub(crate) fn follow(&mut self, membership: &Membership, leader: NodeId, new: &Progress) {
        let members = membership.members();
        self.all_vote = Self::would_all_vote(membership, leader);
        self.list.retain(|(node, _)| members.contains(node));
        for node in members.into_iter().filter(|&node| node != leader) {
            if let Err(at) = self.list.binary_search_by_key(&node, |(node, _)| *node) {
                self.list.insert(at, (node, new.clone()));
            }
        }
    }

    pub(crate) fn would_all_vote(membership: &Membership, leader: NodeId) -> bool {
        !membership.is_joint()
            && membership.members() == membership.voters
            && membership.voters.contains(&leader)
    }

    pub(crate) const fn all_vote(&self) -> bool {
        self.all_vote
    }

    /// Both followers of a group of exactly three voters: the fast path for computing a quorum.
    pub(crate) fn of_three_voters(&self) -> Option<[&Progress; 2]> {
        match &self.list[..] {
            [(_, first), (_, second)] if self.all_vote => Some([first, second]),
            _ => None,
        }
    }

    pub(crate) fn clear(&mut self) {
        self.list.clear();
        self.all_vote = false;
    }

    pub(crate) const fn len(&self) -> usize {
        self.list.len()
    }

    /// Panics unless `at` is below [`Self::len`].
    pub(crate) fn node_at(&self, at: usize) -> NodeId {
        self.list[at].0
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<&Progress> {
        self.list.iter().find(|it| it.0 == node).map(|it| &it.1)
    }

    pub(crate) fn get_mut(&mut self, node: NodeId) -> Option<&mut Progress> {
        self.list.iter_mut().find(|it| it.0 == node).map(|it| &mut it.1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Progress)> {
        self.list.iter().map(|(node, progress)| (*node, progress))
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Progress> {
        self.list.iter().map(|it| &it.1)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Progress> {
        self.list.iter_mut().map(|it| &mut it.1)
    }

    /// See [`crate::Raft::prefetch`].
    #[inline]
    pub(crate) fn prefetch_range(&self) -> Range<*const u8> {
        let Range { start, end } = self.list.as_ptr_range();
        start.cast()..end.cast()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LogIndex;

    fn ids(ids: &[u32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId::new).collect()
    }

    #[test]
    fn only_three_plain_voters_with_the_leader_among_them_take_the_short_way() {
        type Case<'a> = (&'a [u32], &'a [u32], &'a [u32], &'a [u32], bool);
        let cases: [Case<'_>; 6] = [
            (&[1, 2, 3], &[], &[], &[2, 3], true),
            (&[1, 3], &[], &[2], &[2, 3], false),
            (&[1, 2, 3], &[1, 2], &[], &[2, 3], false),
            (&[2, 3], &[], &[], &[2, 3], false),
            (&[1, 2, 3, 4], &[], &[], &[2, 3, 4], false),
            (&[1, 4, 5], &[], &[], &[4, 5], true),
        ];
        let mut followers = Followers::default();
        for (voters, outgoing, learners, tracked, is_short) in cases {
            let (voters, outgoing, learners) = (ids(voters), ids(outgoing), ids(learners));
            let membership = Membership { voters, outgoing, learners, ..Membership::default() };
            followers.follow(&membership, NodeId::new(1), &Progress::new(LogIndex::new(1), 0));
            assert_eq!(followers.iter().map(|(node, _)| node).collect::<Vec<_>>(), ids(tracked));
            assert_eq!(followers.of_three_voters().is_some(), is_short, "{membership:?}");
        }
    }
}
