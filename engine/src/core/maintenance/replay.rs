//! The order of replay and catch-up on a node whose memory is more than half full.
//!
//! A returning node may hold data that one shard has deleted meanwhile, and lack what another has
//! added in its place. The deletion comes behind the replay of the local log. So catch-up waits for
//! that replay, or both would be in memory at once.

use coracle_raft::{Body, GroupId, LogIndex, Message};

use crate::core::groups::Groups;
use crate::group::Group;

/// A replay that applies nothing for so many ticks holds up no other group.
const STALLED_TICKS: u64 = 20;
/// A group applies so many entries in no time that clients would notice.
const SHORT_ENTRIES: u64 = 256;

/// The progress of a core in applying the entries that it found at its start.
#[derive(Debug)]
pub(in crate::core) struct Replay {
    /// The last such entry of each group that has not applied it yet.
    ends: Vec<(GroupId, LogIndex)>,
    /// How many of them are committed and not applied, and the tick at which that last changed.
    backlog: u64,
    changed_at: u64,
    /// Whether this core counts among those of its node that replay.
    pub(in crate::core) is_published: bool,
    /// The node is more than half full, and one of its cores replays.
    pub(in crate::core) goes_first: bool,
}

impl Replay {
    /// Whether it has ended, and no longer holds anything up.
    pub(in crate::core) const fn is_over(&self) -> bool {
        self.ends.is_empty() && !self.is_published && !self.goes_first
    }

    pub(in crate::core) fn new(groups: &Groups) -> Self {
        let ends = groups.iter().map(|group| (group.id, group.raft.last_index())).collect();
        Self { ends, backlog: 0, changed_at: 0, is_published: false, goes_first: false }
    }

    /// Returns whether the replay is under way.
    pub(in crate::core) fn update(&mut self, groups: &Groups, now: u64) -> bool {
        let mut backlog = 0;
        self.ends.retain(|&(id, end)| {
            let Some(group) = groups.get(id) else { return false };
            backlog += end.min(group.raft.commit()).since(group.applied());
            group.applied() < end
        });
        if backlog != self.backlog {
            (self.backlog, self.changed_at) = (backlog, now);
        }
        backlog > 0 && now - self.changed_at < STALLED_TICKS
    }

    /// Whether some group has much of its replay before it.
    pub(in crate::core) fn is_long(&self, groups: &Groups) -> bool {
        self.ends.iter().any(|&(id, end)| {
            // A leader may have cut the log since.
            let left = |it: &Group| end.min(it.raft.last_index()).since(it.applied());
            groups.get(id).is_some_and(|it| it.may_serve() && left(it) > SHORT_ENTRIES)
        })
    }

    /// Whether to drop a message of catch-up; its leader repeats it. A group that still replays
    /// takes everything, so that its deletions follow without a gap.
    pub(in crate::core) fn defers(&self, id: GroupId, message: &Message) -> bool {
        let is_catch_up = || match &message.body {
            Body::Append { entries, commit, .. } => {
                entries.last().is_some_and(|last| last.index <= *commit)
            }
            Body::Snapshot { .. } => true,
            _ => false,
        };
        self.goes_first && is_catch_up() && self.ends.iter().all(|&(group, _)| group != id)
    }
}
