//! Compares the members of a group with those that the configuration wants.

use coracle_control::Grouping;
use coracle_raft::GroupId;

use crate::core::context::Context;
use crate::group::Group;
use crate::planted::{Bug, planted};

/// Whether the leader of a group has to append a membership for the configuration of this core.
pub(in crate::core) fn must_change_members(ctx: &Context, group: &Group) -> bool {
    let number = ctx.config.map.number();
    // An outdated configuration would reverse a newer move.
    let is_current =
        number >= group.raft.membership().configuration || planted(Bug::OldConfigurationFollowed);
    if awaits_split(ctx, group) {
        return !group.raft.membership().learners.is_empty();
    }
    number > 0 && is_current && (!has_desired_members(ctx, group) || must_confirm(ctx, group))
}

/// Whether a group keeps its voters, because the shards that are to move are no groups yet.
pub(in crate::core) fn awaits_split(ctx: &Context, group: &Group) -> bool {
    let map = &ctx.config.map;
    map.grouping() == Grouping::Splitting
        && group.id != map.controller()
        && group.raft.membership().configuration <= map.number()
        && !planted(Bug::WholeGroupMovesOn)
}

pub(in crate::core) fn has_desired_members(ctx: &Context, group: &Group) -> bool {
    let (membership, map) = (group.raft.membership(), &ctx.config.map);
    membership.learners.is_empty()
        && !membership.is_joint()
        && map.replicas(group.id).count() == membership.voters.len()
        && map.replicas(group.id).all(|node| membership.voters.contains(&node))
}

/// Before a node is removed, every group logs the number of the configuration, also one whose
/// members stay. Then no leader with an older one can make that node a member again.
pub(in crate::core) fn must_confirm(ctx: &Context, group: &Group) -> bool {
    let map = &ctx.config.map;
    !map.leaving().is_empty() && group.raft.membership().configuration < map.number()
}

/// The groups led here that will never need the leaving nodes again.
pub(in crate::core) fn vacated(ctx: &Context) -> Vec<GroupId> {
    let is_vacated = |group: &&Group| {
        group.leads()
            && group.raft.is_membership_settled()
            && !must_confirm(ctx, group)
            && !ctx.config.map.leaving().iter().any(|&node| group.has_member(node))
    };
    ctx.groups.iter().filter(is_vacated).map(|group| group.id).collect()
}
