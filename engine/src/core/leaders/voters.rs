//! Which voters store entries, as their leader sees it. The others do not help a group to survive
//! a failure, although they answer and vote.

use std::collections::BTreeMap;

use coracle_raft::{GroupId, LogIndex, NodeId, SendState};

use crate::core::context::Context;
use crate::group::Group;
use crate::planted::{Bug, planted};

/// Election timeouts between two marks. A voter lags if it lacks an entry that was committed one to
/// two of these periods ago.
const MARK_TIMEOUTS: u64 = 2;

/// The commit indexes of each group at the last two marks, the older one first. Followers keep them
/// too, so that a new leader can judge at once.
#[derive(Debug, Default)]
pub(in crate::core) struct CommitMarks(BTreeMap<GroupId, [LogIndex; 2]>);

impl CommitMarks {
    pub(in crate::core) fn tick(&mut self, ctx: &Context) {
        if ctx.ticks.is_multiple_of(MARK_TIMEOUTS * u64::from(ctx.config.election_timeout_ticks)) {
            self.0.retain(|&id, _| ctx.groups.contains(id));
            for group in ctx.groups.iter() {
                let marks = self.0.entry(group.id).or_default();
                *marks = [marks[1], group.raft.commit()];
            }
        }
    }

    pub(in crate::core) fn lagging(&self, group: &Group) -> Vec<u32> {
        let mark = self.0.get(&group.id).map_or(LogIndex::ZERO, |marks| marks[0]);
        let lags = group.raft.progress().filter(|(_, progress)| match progress.state {
            _ if planted(Bug::LaggingVoterCounts) => false,
            SendState::Replicate => progress.matched < mark,
            // A new leader knows no match yet, and lowers `next` when it is refused.
            SendState::Probe => progress.next <= mark,
            _ => true,
        });
        lags.map(|(node, _)| node)
            .filter(|&node| group.raft.membership().is_voter(node))
            .map(NodeId::get)
            .collect()
    }
}

/// Records that a replica misses entries that no append will bring soon.
#[cold]
pub(in crate::core) fn note_fallen_behind(ctx: &mut Context, id: GroupId) {
    if let Some(group) = ctx.groups.get_mut(id).filter(|group| group.votes()) {
        group.raft.restart_catch_up();
        ctx.fallen_behind.insert(id);
    }
}
