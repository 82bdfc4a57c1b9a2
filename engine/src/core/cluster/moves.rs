//! Shard moves: a leader changes the membership of its group to match the configuration. It polls
//! the nodes concerned, and takes the next of the [`super::steps`] when they are ready.
//!
//! New replicas are copies of the leader's, so a difference that no check has found yet would
//! become the majority. The leader therefore compares digests before it copies, and again before a
//! copy votes.

use coracle_control::{Obstacle, ShardReport};
use coracle_raft::{GroupId, LogIndex, MembershipChange, NodeId, Raft, SendState, Term};

use crate::Standing;
use crate::core::cluster::steps::{Step, Survey, next_step};
use crate::core::context::Context;
use crate::core::control::message::{self, Control, Fitness, Poll};
use crate::core::leaders::members::{
    awaits_split, has_desired_members, must_change_members, must_confirm,
};
use crate::core::space::disk_space;
use crate::group::Group;
use crate::sorted::{SortedMap, SortedSet};

/// Ticks between the polls of a move that has no learner yet. Most moves wait like that.
const WAITING_POLL_TICKS: u64 = 4;
/// Election timeouts until a node that ran out of room during a copy is tried again.
const UNFIT_TIMEOUTS: u64 = 30;
/// How often that pause doubles: a shard that does not fit is copied about twice an hour.
const UNFIT_DOUBLINGS_MAX: u32 = 6;
/// Election timeouts until a learner that held something else is filled again. It has deleted its
/// replica by then.
const REFILL_TIMEOUTS: u64 = 5;
/// How often the pause between checks doubles. Each one that finds a difference is logged.
const CHECK_DOUBLINGS_MAX: u32 = 4;
/// Election timeouts between attempts to hand over. One that fails holds up writes.
const TRANSFER_TIMEOUTS: u64 = 3;

/// A leader's volatile state of one move. The next leader rebuilds it.
#[derive(Debug, Default)]
struct Move {
    term: Term,
    /// The tick at which this leader has taken it up.
    began: u64,
    /// A member has caught up if it reaches this entry before `goal_until` (thesis §4.2.1).
    goal: LogIndex,
    goal_until: u64,
    /// The last answer of each node, and until which tick it counts.
    answers: SortedMap<NodeId, (Fitness, u64)>,
    /// Learners without room or with a wrong copy, and until which tick they are left alone.
    unfit: SortedMap<NodeId, (Obstacle, u64)>,
    /// How often a pause of these has ended.
    retries: u32,
    transfer_after: u64,
    /// Checks from this entry on count for the members as they are now.
    checked_since: LogIndex,
    /// The learners at that entry.
    learners: Vec<NodeId>,
    /// Members that such a check has found right. The leader is among them, unless there are none.
    verified: SortedSet<NodeId>,
    /// The members for which the last check was asked.
    asked_for: Vec<NodeId>,
    /// The tick at which that is repeated, and how often it has been.
    ask_again: (u64, u32),
}

impl Move {
    fn obstacle(&self, node: NodeId) -> Option<Obstacle> {
        let told = self.answers.get(&node).map_or(Some(Obstacle::Unreachable), |it| it.0.obstacle);
        self.unfit.get(&node).map(|&(obstacle, _)| obstacle).or(told)
    }

    /// Takes the result of the newest check. Returns the learners that hold something else.
    fn verify(&mut self, group: &Group) -> Vec<NodeId> {
        let (raft, membership) = (&group.raft, group.raft.membership());
        // What an earlier replica on the node of a new learner has reported does not count.
        if membership.learners.iter().any(|node| !self.learners.contains(node)) {
            self.checked_since = self.checked_since.max(raft.membership_index());
        }
        self.learners.clone_from(&membership.learners);
        self.verified.retain(|&node| membership.has(node) && !group.checks.has_diverged(node));
        if group.checks.is_diverged() {
            self.verified = SortedSet::new();
        }
        let found = group.checks.confirmation(raft.node(), &membership.voters, self.checked_since);
        let Some((same, mut other)) = found else { return Vec::new() };
        self.verified.retain(|node| !other.contains(node));
        for node in same.into_iter().filter(|&node| membership.has(node)) {
            self.verified.insert(node);
        }
        other.retain(|node| membership.learners.contains(node));
        other
    }

    /// Leaves only verified members ready, and starts no copy of a leader that is not verified.
    /// Returns whether a check is due for the others.
    fn require_checks(&mut self, survey: &mut Survey, now: u64, timeout: u64) -> bool {
        let unverified: Vec<_> =
            survey.ready.extract_if(.., |node| !self.verified.contains(node)).collect();
        if self.verified.is_empty() {
            survey.willing.clear();
        }
        let is_new = unverified.iter().any(|node| !self.asked_for.contains(node));
        if !is_new && (unverified.is_empty() || now < self.ask_again.0) {
            return false;
        }
        let repeats = if is_new { 0 } else { (self.ask_again.1 + 1).min(CHECK_DOUBLINGS_MAX) };
        (self.asked_for, self.ask_again) =
            (unverified, (now + ((timeout / 2) << repeats), repeats));
        true
    }

    fn survey(&self, raft: &Raft) -> Survey {
        let index = raft.membership_index();
        let can_vote = |node| {
            self.answers.get(&node).is_some_and(|(it, _)| it.can_vote && it.membership == index)
        };
        let ready = raft.progress().filter(|&(node, progress)| {
            let has_caught_up = progress.matched >= self.goal.max(index);
            progress.state == SendState::Replicate && has_caught_up && can_vote(node)
        });
        let willing = self.answers.keys().copied().filter(|&node| self.obstacle(node).is_none());
        Survey {
            ready: ready.map(|(node, _)| node).chain([raft.node()]).collect(),
            willing: willing.collect(),
            unfit: self.unfit.keys().copied().collect(),
            failed: Vec::new(),
        }
    }
}

/// The moves of the groups that one core leads.
#[derive(Debug, Default)]
pub(in crate::core) struct Moves {
    open: SortedMap<GroupId, Move>,
}

impl Moves {
    /// Advances the move of one group; called once per tick.
    pub(in crate::core) fn tick(&mut self, id: GroupId, ctx: &mut Context) {
        let group = &ctx.groups[id];
        if !group.leads() || !must_change_members(ctx, group) {
            self.open.remove(&id);
            return;
        }
        let (now, timeout) = (ctx.ticks, u64::from(ctx.config.election_timeout_ticks));
        let (raft, open) = (&group.raft, self.open.get_or_default(id));
        if open.term != raft.term() {
            let checked_since = raft.last_index().next();
            *open = Move { term: raft.term(), began: now, checked_since, ..Move::default() };
        }
        open.answers.retain(|_, (_, until)| *until > now);
        let was_paused = !open.unfit.is_empty();
        open.unfit.retain(|_, (_, until)| *until > now);
        open.retries += u32::from(was_paused && open.unfit.is_empty());
        let wrong = open.verify(group);
        for &node in &wrong {
            let pause = (REFILL_TIMEOUTS * timeout) << open.retries.min(UNFIT_DOUBLINGS_MAX);
            open.unfit.insert(node, (Obstacle::Busy, now + pause));
        }
        let mut survey = open.survey(raft);
        let wants_check = open.require_checks(&mut survey, now, timeout);
        if now >= open.goal_until {
            (open.goal, open.goal_until) = (raft.commit(), now + timeout);
        }
        let mut desired: Vec<_> = match awaits_split(ctx, group) {
            true => raft.membership().voters.clone(),
            false => ctx.config.map.replicas(id).collect(),
        };
        // The later ones would hand a leadership on.
        desired.sort_by_key(|&node| {
            let is_unfit = group.checks.has_diverged(node)
                || disk_space::is_short_of_space(ctx, ctx.replica_at(id, node));
            (is_unfit, node != ctx.config.map.preferred_leader(id))
        });
        let (membership, zones) = (raft.membership(), ctx.config.map.configuration());
        let has_failed = |&node: &NodeId| {
            let at = ctx.replica_at(id, node);
            let is_silent = now > open.began + timeout && !open.answers.contains_key(&node);
            (node != raft.node() && (is_silent || !ctx.peers.is_linked(at)))
                || disk_space::is_short_of_space(ctx, at)
        };
        survey.failed = membership.voters.iter().copied().filter(has_failed).collect();
        let step = next_step(membership, &desired, raft.node(), &survey, zones).or_else(|| {
            let (voters, learners) = (membership.voters.clone(), membership.learners.clone());
            must_confirm(ctx, group).then_some(Step::Change(MembershipChange { voters, learners }))
        });
        if wants_check {
            ctx.groups[id].checks.schedule(now);
        }
        let raft = &mut ctx.groups[id].raft;
        if !wrong.is_empty() {
            // The same log would make the same copy again.
            raft.fill_learners_by_snapshot();
        }
        // What consensus refuses now, because a change is under way, comes again with a later tick.
        match step.filter(|_| raft.is_membership_settled()) {
            Some(Step::Change(change)) => {
                let _ = raft.propose_membership_for(change, ctx.config.map.number());
            }
            Some(Step::Transfer(to)) if now >= open.transfer_after => {
                open.transfer_after = now + TRANSFER_TIMEOUTS * timeout;
                let _ = raft.transfer_leadership(to);
            }
            _ => {}
        }
        let is_waiting = raft.membership().learners.is_empty();
        if !is_waiting
            || (now + u64::from(id.get())).is_multiple_of(WAITING_POLL_TICKS.min(timeout / 2))
        {
            poll(ctx, id, &desired);
        }
    }

    pub(in crate::core) fn answered(&mut self, ctx: &Context, from: NodeId, fitness: Fitness) {
        let id = fitness.group;
        let Some((open, group)) = self.open.get_mut(&id).zip(ctx.groups.get(id)) else { return };
        let timeout = u64::from(ctx.config.election_timeout_ticks);
        open.answers.insert(from, (fitness, ctx.ticks + timeout));
        if let Some(lack @ (Obstacle::Memory | Obstacle::Disk)) = fitness.obstacle
            && group.raft.membership().learners.contains(&from)
        {
            let pause = (UNFIT_TIMEOUTS * timeout) << open.retries.min(UNFIT_DOUBLINGS_MAX);
            open.unfit.insert(from, (lack, ctx.ticks + pause));
        }
    }

    /// The report on a group led here, for operators.
    pub(in crate::core) fn report(&self, ctx: &Context, group: &Group) -> ShardReport {
        let (membership, totals) = (group.raft.membership(), group.store.totals());
        let members = |is_meant: &dyn Fn(NodeId) -> bool| {
            group.members().into_iter().filter(|&node| is_meant(node)).map(NodeId::get).collect()
        };
        let newcomers =
            ctx.config.map.replicas(group.id).filter(|&node| !membership.is_voter(node));
        let open = self
            .open
            .get(&group.id)
            .filter(|open| !open.answers.is_empty() || membership.voters.len() == 1);
        let copied = membership.learners.iter().map(|&node| (node.get(), group.copied_bytes(node)));
        ShardReport {
            shard: group.id.get(),
            term: group.raft.term().get(),
            voters: members(&|node| membership.is_voter(node)),
            learners: members(&|node| !membership.is_voter(node)),
            is_moving: !has_desired_members(ctx, group) || !group.raft.is_membership_settled(),
            diverged: members(&|node| group.checks.has_diverged(node)),
            is_undecided: group.checks.standing() == Standing::Undecided,
            memory_bytes: totals.memory as u64,
            data_bytes: totals.data as u64,
            copied_bytes: copied.collect(),
            obstacles: newcomers
                .filter_map(|node| Some((node.get(), open?.obstacle(node)?)))
                .collect(),
        }
    }
}

fn poll(ctx: &mut Context, id: GroupId, desired: &[NodeId]) {
    let group = &ctx.groups[id];
    let memory_bytes = group.store.totals().memory as u64;
    let poll = Poll { group: id, membership: group.raft.membership_index(), memory_bytes };
    let mut nodes = group.members();
    nodes.extend(desired.iter().filter(|&&node| !group.has_member(node)));
    for node in nodes {
        if ctx.peers.is_linked(ctx.replica_at(id, node)) {
            message::send_control(ctx, ctx.replica_at(id, node), &Control::Poll(poll));
        }
    }
}
