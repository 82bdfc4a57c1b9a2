//! The groups without a replica on a core, and the conditions for creating one.

use coracle_raft::{BatchSeq, Body, Config, GroupId, HardState, Message, Raft, Recovered, Term};

use crate::CoreConfig;
use crate::core::context::Context;
use crate::group::turn::OpenBatch;
use crate::planted::{Bug, planted};
use crate::recovery::Absence;
use crate::sorted::SortedMap;

/// The state that a core keeps of groups without a replica on it.
#[derive(Debug, Default)]
pub(in crate::core) struct Absent {
    groups: SortedMap<GroupId, Absence>,
    /// Resets for the next batch.
    unwritten: Vec<(GroupId, HardState)>,
    /// Groups whose resets are not durable yet, and the batches that hold them.
    writing: Vec<(GroupId, BatchSeq)>,
    /// Replicas that this process has deleted.
    deleted: u64,
}

impl Absent {
    pub(in crate::core) fn insert(&mut self, id: GroupId, absence: Absence) {
        self.groups.insert(id, absence);
    }

    pub(in crate::core) fn remove(&mut self, id: GroupId) {
        self.groups.remove(&id);
    }

    /// The replica of a group has had records, which are of no use.
    pub(in crate::core) fn note_doubt(&mut self, id: GroupId) {
        self.insert(id, Absence::InDoubt);
    }

    /// Whether no replica of a group is known to have been here.
    pub(in crate::core) fn is_untouched(&self, id: GroupId) -> bool {
        let never = [Absence::InDoubt, Absence::Since(Term::default())];
        self.groups.get(&id).is_some_and(|it| never.contains(it))
    }

    /// A replica was deleted. Its log will hold nothing but the term.
    pub(in crate::core) fn removed(&mut self, id: GroupId, term: Term) {
        let term = if planted(Bug::RemovalTermForgotten) { Term::new(1) } else { term };
        self.deleted += 1;
        self.groups.insert(id, Absence::Since(term));
        self.unwritten.push((id, HardState { term, ..HardState::FORGOTTEN }));
    }

    /// The replica that a message creates: only a leader's does, since leaders write to members.
    pub(in crate::core) fn invited(
        &mut self,
        ctx: &Context,
        id: GroupId,
        message: &Message,
    ) -> Option<Raft> {
        let is_of_leader = matches!(message.body, Body::Append { .. } | Body::Heartbeat { .. });
        let &Absence::Since(term) = self.groups.get(&id)? else { return None };
        // A disk without a configuration must be sure that it never held more than its first
        // groups.
        let may_join = ctx.config.map.number() > 0 && !self.is_resetting(id) && can_hold(ctx, id);
        if !is_of_leader || message.term == Term::default() || !may_join {
            return None;
        }
        self.groups.remove(&id);
        // After a failed campaign the kept term is above the leader's. The replica does not follow
        // that leader, but has to tell it, or it would wait for ever.
        let term = term.max(Term::new(1));
        Some(Raft::joining(self.config(&ctx.config, id), ctx.config.map.first_membership(id), term))
    }

    /// Settings for a replica that may have had a predecessor here. It must draw other random
    /// numbers: they name its questions, and a late answer to the predecessor would delete it.
    fn config(&self, core: &CoreConfig, id: GroupId) -> Config {
        let mut config = core.raft(id);
        config.seed ^= self.deleted.wrapping_mul(0xD6E8_FEB8_6659_FD93);
        config
    }

    /// Once shards can move, a disk that has forgotten may have held any of them. Each gets a
    /// replica that asks its leader, and most are removed again. After that nothing is in doubt.
    pub(in crate::core) fn take_doubtful(&mut self, ctx: &Context) -> Vec<(GroupId, Raft)> {
        let mut lost = Vec::new();
        self.groups.retain(|&id, absence| {
            let is_due =
                *absence == Absence::InDoubt && ctx.config.map.number() > 0 && can_hold(ctx, id);
            lost.extend(is_due.then(|| (id, first_replica(ctx, id, true))));
            !is_due
        });
        lost
    }

    /// A founder's replica of the controller, when its time has come. `is_unborn` is what the other
    /// founders say about it.
    pub(in crate::core) fn found_controller(
        &mut self,
        ctx: &Context,
        is_unborn: Option<bool>,
    ) -> Option<Raft> {
        let (id, me) = (ctx.config.map.controller(), ctx.config.addr.node);
        // The first configuration records the feature level of all founders.
        let has_met_all = is_unborn == Some(false)
            || ctx.cores_for(id).into_iter().all(|to| ctx.peers.level(to).is_some());
        let &Absence::Unfounded { is_in_doubt } = self.groups.get(&id)? else { return None };
        if !has_met_all || self.is_resetting(id) {
            return None;
        }
        if is_in_doubt && is_unborn? && !planted(Bug::ReplacementForever) {
            // The lost disk never knew this group. That is recorded before it takes part, because
            // afterwards the others no longer say so.
            self.groups.insert(id, Absence::Unfounded { is_in_doubt: false });
            self.unwritten.push((id, HardState { term: Term::default(), vote: Some(me) }));
            return None;
        }
        self.groups.remove(&id);
        Some(first_replica(ctx, id, is_in_doubt))
    }

    /// Whether this core is still to found the controller.
    pub(in crate::core) fn is_unfounded(&self, id: GroupId) -> bool {
        matches!(self.groups.get(&id), Some(Absence::Unfounded { .. }))
    }

    pub(in crate::core) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    pub(in crate::core) fn write(&mut self, batch: &mut OpenBatch<'_>, deleted: &mut Vec<GroupId>) {
        for (group, hard_state) in self.unwritten.drain(..) {
            batch.reset(group, hard_state);
            self.writing.push((group, batch.number));
            deleted.extend((hard_state.term > Term::default()).then_some(group));
        }
    }

    pub(in crate::core) fn persisted(&mut self, batch: BatchSeq) {
        self.writing.retain(|&(_, written)| written > batch);
    }

    fn is_resetting(&self, id: GroupId) -> bool {
        self.unwritten.iter().any(|it| it.0 == id) || self.writing.iter().any(|it| it.0 == id)
    }
}

/// Until its split, a core has no other shard than its whole group. The split would overwrite it.
fn can_hold(ctx: &Context, id: GroupId) -> bool {
    let map = &ctx.config.map;
    !map.is_whole()
        || id == map.controller()
        || map.parent_on(ctx.config.addr) == Some(id)
        || planted(Bug::WholeCoreCreatesChild)
}

fn first_replica(ctx: &Context, id: GroupId, has_forgotten: bool) -> Raft {
    let membership = ctx.config.map.first_membership(id);
    Raft::new(ctx.config.raft(id), Recovered { has_forgotten, membership, ..Recovered::default() })
}

#[cfg(test)]
mod tests {
    use coracle_raft::NodeId;

    use super::*;
    use crate::testing::{addr, map_of};

    #[test]
    fn an_answer_to_a_deleted_replica_does_not_delete_the_next() {
        let core = CoreConfig::new(addr(1, 0), map_of(3, 1, 8, 1));
        let (id, leader, term) = (GroupId::new(0), NodeId::new(2), Term::new(2));
        let asking = |absent: &Absent| {
            let mut raft =
                Raft::joining(absent.config(&core, id), core.map.first_membership(id), term);
            raft.ask_membership(leader);
            raft
        };
        let mut absent = Absent::default();
        let mut first = asking(&absent);
        let question = first.take_messages().next().expect("it has asked");
        let Body::MembershipQuery { context, .. } = question.body else { panic!("{question:?}") };
        let body = Body::MembershipAnswer { context, is_member: false };
        let answer = Message { from: leader, to: question.from, term, body };
        first.step(answer.clone());
        assert_eq!(first.removed_in(), Some(term));
        absent.removed(id, term);
        let mut next = asking(&absent);
        next.step(answer);
        assert_eq!(next.removed_in(), None);
    }
}
