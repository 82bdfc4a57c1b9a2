//! The leader's side of membership changes and leadership transfers. Each step is derived from the
//! current membership, so a new leader can continue a change.

use std::collections::BTreeMap;
use std::time::Instant;

use coracle_raft::{MembershipChange, NodeId, SendState};

use super::context::Context;
use crate::error::ChangeError;
use crate::options::{MEMBERS_MAX, Members};
use crate::protocol::{Content, Goal, Step};

#[derive(Default)]
pub(super) struct Steps {
    /// When each follower last said that it is able to vote.
    fit: BTreeMap<NodeId, Instant>,
}

impl Steps {
    pub(super) fn handle_fit(&mut self, from: NodeId, context: &Context) {
        self.fit.insert(from, context.now);
        self.fit.retain(|&id, _| context.raft.membership().has(id));
    }

    pub(super) fn take(&self, member: NodeId, goal: &Goal, context: &mut Context) -> Step {
        let raft = &context.raft;
        if !raft.can_read()
            || !raft.accepts_proposals()
            || !raft.is_membership_settled()
            || raft.membership_index() > raft.applied_index()
        {
            return Step::Later;
        }
        let step = match goal {
            Goal::Voter { address } => self.add(member, address, context),
            _ if !raft.membership().has(member) => Err(ChangeError::NotAMember(member.get())),
            Goal::Removed => self.remove(member, context),
            Goal::Leader if member == raft.node() => Ok(Step::Reached),
            Goal::Leader => {
                let has_begun = self.may_lead(member, context)
                    && context.raft.transfer_leadership(member).is_ok();
                has_begun.then_some(Step::Working).ok_or(ChangeError::NotReady(member.get()))
            }
        };
        step.unwrap_or_else(Step::Refused)
    }

    /// On a leader, transfers leadership to the most up-to-date eligible voter. Returns whether
    /// there is one.
    pub(super) fn hand_over(&self, context: &mut Context) -> bool {
        let able = context.raft.progress().filter(|it| self.may_lead(it.0, context));
        let Some((to, _)) = able.max_by_key(|it| it.1.matched) else { return false };
        // It is only refused if a transfer is under way.
        let _ = context.raft.transfer_leadership(to);
        true
    }

    fn add(
        &self,
        member: NodeId,
        address: &str,
        context: &mut Context,
    ) -> Result<Step, ChangeError> {
        let (id, membership) = (member.get(), context.raft.membership());
        let mut addresses = context.network.addresses();
        let is_there = addresses.get(&id).is_some_and(|known| known == address);
        addresses.retain(|&other, _| membership.has(NodeId::new(other)));
        if let Some((&other, _)) = addresses.iter().find(|it| (*it.0 == id) != (it.1 == address)) {
            return Err(ChangeError::Conflict(other));
        }
        let mut change = without(member, context);
        if membership.is_voter(member) {
            return Ok(Step::Reached);
        } else if membership.has(member) {
            if !self.is_fit(member, context) {
                return Ok(Step::Working);
            }
            change.voters.push(member);
        } else if membership.members().len() >= MEMBERS_MAX {
            return Err(ChangeError::TooMany(MEMBERS_MAX as u32));
        } else if !is_there || !context.network.is_connected(member) {
            context.network.learn(&Members::from([(id, address.to_owned())]));
            return Err(ChangeError::NotReady(id));
        } else {
            addresses.insert(id, address.to_owned());
            if context.raft.propose(Content::Addresses(addresses).encode()).is_err() {
                return Ok(Step::Later);
            }
            change.learners.push(member);
        }
        Ok(propose(change, context))
    }

    fn remove(&self, member: NodeId, context: &mut Context) -> Result<Step, ChangeError> {
        let change = without(member, context);
        let fit = change.voters.iter().filter(|&&id| self.is_fit(id, context)).count();
        if change.voters.is_empty() {
            Err(ChangeError::LastVoter(member.get()))
        } else if 2 * fit <= change.voters.len() {
            Err(ChangeError::NoMajority(member.get()))
        } else if member == context.raft.node() {
            // This saves the cluster an election timeout without a leader.
            self.hand_over(context);
            Ok(Step::Later)
        } else {
            Ok(propose(change, context))
        }
    }

    /// Whether `id` may be the target of a leadership transfer. A transfer blocks all commands
    /// until its target has the whole log, so the target must be accepting entries.
    fn may_lead(&self, id: NodeId, context: &Context) -> bool {
        let raft = &context.raft;
        raft.membership().voters.contains(&id)
            && self.is_fit(id, context)
            && raft.progress().any(|(node, it)| node == id && it.state == SendState::Replicate)
    }

    fn is_fit(&self, id: NodeId, context: &Context) -> bool {
        let is_recent = |&at| context.now - at < context.options.election_timeout;
        id == context.raft.node()
            || (context.network.is_connected(id) && self.fit.get(&id).is_some_and(is_recent))
    }
}

fn without(member: NodeId, context: &Context) -> MembershipChange {
    let others = |ids: &[NodeId]| ids.iter().copied().filter(|&id| id != member).collect();
    let membership = context.raft.membership();
    MembershipChange { voters: others(&membership.voters), learners: others(&membership.learners) }
}

fn propose(change: MembershipChange, context: &mut Context) -> Step {
    context.raft.propose_membership(change).map_or(Step::Later, |_| Step::Working)
}
