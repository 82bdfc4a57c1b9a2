//! The groups whose leaders a core asks for read indexes in its next round, and their last answers.

use coracle_raft::{GroupId, LogIndex, Term};

use crate::ClusterMap;
use crate::api::signal::Signal;
use crate::core::groups::Groups;
use crate::group::signal_queue::SignalQueue;
use crate::planted::{Bug, planted};

/// The questions of one core to the leaders of its groups.
#[derive(Debug)]
pub(in crate::core) struct Asks {
    /// The groups to ask about in the next round.
    due: Vec<GroupId>,
    /// By the number of the group.
    by_group: Vec<Asked>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Asked {
    is_due: bool,
    /// The newest round that was answered, and its read index.
    round: u64,
    index: LogIndex,
}

impl Asks {
    pub(in crate::core) fn new(group_count: u32) -> Self {
        Self { due: Vec::new(), by_group: vec![Asked::default(); group_count as usize] }
    }

    pub(in crate::core) fn add(&mut self, id: GroupId) {
        if !std::mem::replace(&mut self.by_group[id.get() as usize].is_due, true) {
            self.due.push(id);
        }
    }

    /// Records the answer to `round`.
    pub(in crate::core) fn note_index(&mut self, id: GroupId, round: u64, index: LogIndex) {
        let asked = &mut self.by_group[id.get() as usize];
        if round > asked.round {
            (asked.round, asked.index) = (round, index);
        }
    }

    /// The read index for reads that wait for `round`, if it has arrived.
    pub(in crate::core) fn index(&self, id: GroupId, round: u64) -> Option<LogIndex> {
        let asked = self.by_group[id.get() as usize];
        (asked.round >= round).then_some(asked.index)
    }

    /// Looks at each replica once more: it must be in the leader's term after its reads arrived.
    /// Returns whether a leader was asked.
    pub(in crate::core) fn send(
        &mut self,
        round: u64,
        map: &ClusterMap,
        groups: &Groups,
        signals: &mut SignalQueue,
    ) -> bool {
        let mut has_asked = false;
        for id in self.due.drain(..) {
            self.by_group[id.get() as usize].is_due = false;
            let Some(group) = groups.get(id) else { continue };
            let term = group.raft.term();
            if planted(Bug::FollowerAsksOldLeader) {
                let ask = Signal::Ask(id, Term::new(term.get().saturating_sub(1)), round);
                group
                    .members()
                    .into_iter()
                    .for_each(|node| signals.push(map.replica_at(id, node), ask));
            } else if let Some(leader) = group.leader_to_ask() {
                signals.push(map.replica_at(id, leader), Signal::Ask(id, term, round));
                has_asked = true;
            }
        }
        has_asked
    }
}
