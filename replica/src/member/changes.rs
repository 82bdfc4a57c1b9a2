//! The caller's side of membership changes and leadership transfers: it asks the leader for one
//! step at a time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coracle_raft::NodeId;

use super::context::Context;
use super::steps::Steps;
use crate::error::{ChangeError, Error};
use crate::protocol::{CallId, Goal, Note, Step};
use crate::request::Caller;

/// Time before a request is repeated. If its answer was only late, a refusal becomes uncertain.
const ANSWER_PATIENCE: Duration = Duration::from_secs(5);

struct Change {
    member: NodeId,
    goal: Goal,
    caller: Caller<()>,
    /// The leader whose answer is awaited, and since when.
    asked: Option<(NodeId, Instant)>,
    /// Requests for a step that were carried out, or have had no answer.
    possible_steps: u32,
    /// Since when the leader reports a member as down, which may be temporary.
    blocked_since: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Changes(BTreeMap<u64, Change>);

impl Changes {
    pub(super) fn push(
        &mut self,
        member: NodeId,
        goal: Goal,
        caller: Caller<()>,
        context: &mut Context,
    ) {
        let change =
            Change { member, goal, caller, asked: None, possible_steps: 0, blocked_since: None };
        self.0.insert(context.next_call().number, change);
    }

    pub(super) fn tick(&mut self, steps: &Steps, context: &mut Context) {
        let now = context.now;
        for (_, change) in self.0.extract_if(.., |_, change| change.caller.deadline <= now) {
            change.fail(Error::Unavailable);
        }
        let Some(leader) = context.raft.leader() else { return };
        let leads = leader == context.raft.node();
        if !leads && !context.network.is_connected(leader) {
            return;
        }
        let mut taken = Vec::new();
        let is_lost = |(asked, at)| asked != leader || now - at >= ANSWER_PATIENCE;
        for (&number, change) in self.0.iter_mut().filter(|it| it.1.asked.is_none_or(is_lost)) {
            change.asked = Some((leader, now));
            change.possible_steps += 1;
            let (member, goal) = (change.member, change.goal.clone());
            if leads {
                taken.push((number, steps.take(member, &goal, context)));
            } else {
                let call = CallId { start: context.start, number };
                context.tell(leader, &Note::Change { call, group: context.group(), member, goal });
            }
        }
        taken.into_iter().for_each(|(number, step)| self.handle_step(number, step, context));
    }

    pub(super) fn handle_step(&mut self, number: u64, step: Step, context: &Context) {
        let Some(mut change) = self.0.remove(&number) else { return };
        if step != Step::Working {
            change.possible_steps = change.possible_steps.saturating_sub(1);
        }
        let has_removed = change.goal == Goal::Removed && change.possible_steps > 0;
        match step {
            Step::Reached => return change.caller.answer(Ok(())),
            Step::Refused(ChangeError::NotAMember(_)) if has_removed => {
                return change.caller.answer(Ok(()));
            }
            Step::Refused(error @ (ChangeError::NotReady(_) | ChangeError::NoMajority(_))) => {
                let since = *change.blocked_since.get_or_insert(context.now);
                if context.now - since >= 3 * context.options.election_timeout {
                    return change.fail(error.into());
                }
            }
            Step::Refused(error) => return change.fail(error.into()),
            Step::Working | Step::Later => change.blocked_since = None,
        }
        change.asked = None;
        self.0.insert(number, change);
    }

    pub(super) fn stop(self, context: &Context) {
        let removed = context.raft.removed_in().map(|_| context.raft.node());
        for change in self.0.into_values() {
            if change.goal == Goal::Removed && removed == Some(change.member) {
                change.caller.answer(Ok(()));
            } else {
                change.fail(Error::Stopped);
            }
        }
    }
}

impl Change {
    fn fail(self, error: Error) {
        self.caller.answer(Err(if self.possible_steps > 0 { Error::Unknown } else { error }));
    }
}
