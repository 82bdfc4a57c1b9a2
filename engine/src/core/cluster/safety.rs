//! What a core tells its driver about the failures that its groups survive.

use std::collections::BTreeMap;

use coracle_control::{Safety, VoterReport};
use coracle_raft::{GroupId, NodeId};

use crate::core::Core;
use crate::core::context::Context;
use crate::core::space::disk_space;
use crate::group::Group;
use crate::{DiskCapacity, DiskRoom};

impl Core {
    /// By group led here, what [`Core::report`] does not tell about its voters, if there is any.
    pub fn voter_reports(&self) -> BTreeMap<u32, VoterReport> {
        let led = self.ctx.groups.iter().filter(|group| group.leads());
        let all = led.map(|group| (group.id.get(), self.voter_report(group)));
        all.filter(|(_, report)| *report != VoterReport::default()).collect()
    }

    /// The safety of each group that is led here. It knows nothing of the links between followers.
    pub fn safety(&self) -> impl Iterator<Item = (GroupId, Safety)> {
        let (ctx, map) = (&self.ctx, &self.ctx.config.map);
        ctx.groups.iter().filter(|group| group.leads() && map.number() > 0).map(move |group| {
            let report = self.voter_report(group);
            let is_healthy = |id: u32| {
                let (node, at) = (NodeId::new(id), ctx.replica_at(group.id, NodeId::new(id)));
                self.is_reachable(at)
                    && !disk_space::is_short_of_space(ctx, at)
                    && !group.checks.has_diverged(node)
                    && !report.lagging.contains(&id)
            };
            let voters = numbers(&group.raft.membership().voters);
            (group.id, report.safety(map.configuration(), group.id.get(), &voters, is_healthy))
        })
    }

    /// Whether a voter here has had to drop entries, or has needed a snapshot, and has not caught
    /// up since. Call it like [`Core::poll_caught_up`].
    pub fn poll_fallen_behind(&mut self) -> bool {
        let Context { fallen_behind, groups, .. } = &mut self.ctx;
        fallen_behind.retain(|&id| {
            let is_behind =
                groups.get_mut(id).is_some_and(|it| it.votes() && !it.raft.poll_caught_up());
            if is_behind {
                groups.mark(id);
            }
            is_behind
        });
        !fallen_behind.is_empty()
    }

    /// Says what the log has room for, after all that was drained. Call it whenever the log has
    /// grown by a small part of a segment.
    pub const fn set_disk_room(&mut self, room: DiskRoom) {
        self.ctx.room = room;
    }

    /// Says what the disk could hold, while it is full.
    pub const fn set_disk_capacity(&mut self, capacity: Option<DiskCapacity>) {
        self.rebuild.capacity = capacity;
    }

    /// Says whether little more data would make the disk refuse writes. Such a core takes no
    /// replica from a move that [leaves room](coracle_control::Configuration::moves_leave_room).
    pub const fn set_disk_nearly_full(&mut self, is_nearly_full: bool) {
        self.ctx.is_disk_nearly_full = is_nearly_full;
    }

    /// What the driver has last said in [`Core::set_disk_nearly_full`].
    pub const fn is_disk_nearly_full(&self) -> bool {
        self.ctx.is_disk_nearly_full
    }

    fn voter_report(&self, group: &Group) -> VoterReport {
        let membership = group.raft.membership();
        let both = || [numbers(&membership.outgoing), numbers(&membership.voters)];
        VoterReport {
            lagging: self.commit_marks.lagging(group),
            joint: membership.is_joint().then(both),
        }
    }
}

fn numbers(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().copied().map(NodeId::get).collect()
}
