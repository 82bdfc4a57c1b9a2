//! Forwarded commands, and what becomes of them when their leader is replaced or its link breaks.
//!
//! Reads go to the next leader at once: to read twice does no harm. A write may have been executed,
//! or may still be, so it is [resolved](super::resolution) first.

use coracle_raft::{GroupId, NodeId, Term};

use crate::api::peer::{Forward, PeerMessage};
use crate::command::encoding::Op;
use crate::command::{Access, Command};
use crate::core::Core;
use crate::core::context::Context;
use crate::core::leaders::members::must_change_members;
use crate::core::requests::forward::{NO_DEADLINE, Sent};
use crate::group::visits::Leadership;
use crate::planted::{Bug, planted};
use crate::request::{DURABLE, Origin, Task, TaskOutcome};
use crate::{CoreAddr, Effects, NewLeader, ReadMode, Reply, SlotId};

impl Core {
    /// Handles a change of the term or the leader that a replica here has seen.
    pub(in crate::core) fn leadership_changed(
        &mut self,
        id: GroupId,
        before: Leadership,
        now: Leadership,
        effects: &mut Effects,
    ) {
        self.ctx.promises.carry_over(id, before.leader.map(|node| self.ctx.replica_at(id, node)));
        let is_first = self.ctx.peers.hint(id).last.is_none();
        if let Some(leader) = now.leader.filter(|_| now.leader != before.leader) {
            self.ctx.counters.leader_changes += 1;
            effects.leaders.push(NewLeader { group: id, term: now.term, leader });
        }
        if now.here && !(before.here && before.term == now.term) {
            self.ctx.counters.elections_won += 1;
            self.feeds.note_leadership(id, now.term);
            let is_moving = must_change_members(&self.ctx, &self.ctx.groups[id]);
            self.leaderships.won(&self.ctx, id, is_first || is_moving);
            announce(&mut self.ctx, vec![(id, now.term)]);
        }
        if let Some(leader) = now.leader {
            self.leader_known(id, now.term, leader);
        }
    }

    /// Forwards a command to the last known leader of its group.
    pub(super) fn send_on(&mut self, group: GroupId, to: CoreAddr, task: Task, bytes: usize) {
        let ctx = &mut self.ctx;
        let raft = ctx.groups.get(group).map(|group| &group.raft);
        let followed = raft.filter(|raft| raft.remembers() && raft.leader() == Some(to.node));
        let known = ctx.peers.hint(group).term;
        let term = followed.map_or(known, |raft| raft.term().max(known));
        let (command, numbers) = match self.tagged.tag(ctx, &task.command, (group, term), to) {
            Some((tagged, numbers)) => (tagged, Some(numbers)),
            None => (task.command.clone(), None),
        };
        let deadline = match task.origin {
            // The write that it asks about has used a part of the time.
            Origin::Resolution { .. } => task.deadline,
            // The sibling always answers, and may wait for locks as long as this core would.
            _ if command.is_for_sibling() => NO_DEADLINE,
            _ => ctx.deadline(),
        };
        let (at, is_for_follower) = (task.at, task.is_for_follower);
        let id = self.forwards.send(Sent { task, to, group, term, numbers, deadline, bytes });
        ctx.counters.forwarded += 1;
        let is_whole = ctx.config.map.is_whole();
        let forward = Forward { is_whole, ..Forward::new(id, at, &command) };
        let message = match is_for_follower {
            true => PeerMessage::FollowerRead(forward),
            false => PeerMessage::Forward(forward),
        };
        ctx.outgoing.send(to, message);
    }

    /// Handles a forwarded command. `is_for_follower`: see [`Task::is_for_follower`].
    pub(in crate::core) fn take_forward(
        &mut self,
        from: CoreAddr,
        link: u32,
        forward: Forward,
        is_for_follower: bool,
    ) {
        self.ctx.counters.forwards_received += 1;
        let Forward { id, at, slot, access, is_whole, payload } = forward;
        let origin = Origin::Forwarded { from, id, link };
        let is_meant = |command: &Command| (command.slot(), command.access()) == (slot, access);
        let Some(command) = Command::parse(payload).filter(is_meant) else {
            return self.ctx.out.reply(origin, Reply::error("ERR malformed command"));
        };
        if is_whole != self.ctx.config.map.is_whole() && !crosses_split(&command, is_whole) {
            self.ctx.counters.forwards_refused += 1;
            return self.ctx.out.reply(origin, TaskOutcome::NotExecuted { hint: None });
        }
        let group = self.ctx.config.map.group_of_slot(slot);
        let mut task =
            Task { follows: DURABLE, ..Task::new(origin, command, at, self.ctx.deadline()) };
        if from.node == self.ctx.config.addr.node {
            if task.command.is_for_sibling() {
                return self.take_delegation(group, &task);
            }
            if task.command.is_local_fetch() {
                task.read_mode = ReadMode::AnyReplica;
            }
            task.is_for_follower = is_for_follower;
        }
        self.route(task);
    }

    /// Handles the list of groups that `from` leads.
    pub(in crate::core) fn leads(&mut self, from: CoreAddr, led: &[(GroupId, Term)]) {
        for &(group, term) in led {
            if self.ctx.is_replica(group, from) {
                self.leader_known(group, term, from.node);
            } else {
                self.ctx.counters.ignored_messages += 1;
            }
        }
    }

    /// Records that `leader` leads a group in `term`, and turns to it with the parked commands
    /// and those that were forwarded to an earlier leader.
    pub(super) fn leader_known(&mut self, group: GroupId, term: Term, leader: NodeId) {
        let known = self.ctx.peers.note_leader(group, term, leader, self.ctx.ticks);
        if term < known {
            return;
        }
        if term > known {
            let here = self.ctx.config.addr.node;
            let stale = self.forwards.take(|sent| {
                let command = &sent.task.command;
                // A coordinator has its own inquiry. Any other write without a tag is waited for
                // while its receiver lives, since only that can answer.
                let has_other_way = is_repeatable(command)
                    || sent.numbers.is_some()
                    || (has_inquiry(command) && sent.to.node != here);
                sent.group == group && sent.term < term && sent.to.node != leader && has_other_way
            });
            let hint = Some(leader).filter(|&node| node != here);
            for sent in stale {
                self.unanswered(sent, hint, "the leader was replaced before it answered");
            }
        }
        self.retry_parked(group);
    }

    /// Goes on with the commands that were forwarded over a link that broke.
    pub(in crate::core) fn forwards_lost(&mut self, to: CoreAddr) {
        for sent in self.forwards.take(|sent| sent.to == to) {
            self.unanswered(sent, None, "the link to the leader broke");
        }
    }

    /// Stops waiting for forwarded commands to which no answer will come.
    pub(in crate::core) fn expire_forwards(&mut self) {
        self.tick_resolutions();
        while let Some(sent) = self.forwards.overdue(self.ctx.ticks) {
            self.time_out(sent);
        }
        let ctx = &self.ctx;
        let pulse = u64::from(ctx.config.heartbeat_ticks);
        if !ctx.ticks.is_multiple_of(pulse) {
            return;
        }
        // A core that runs says at least so often which groups it leads.
        let patience = u64::from(ctx.config.leads_interval_ticks) + pulse;
        let (now, peers) = (ctx.ticks, &ctx.peers);
        let is_silent =
            |to: CoreAddr| peers.link(to).is_none_or(|link| now - link.heard > patience);
        // An answer can get lost unnoticed. The end of a write's time is kept for asking.
        let reserve = u64::from(ctx.config.forward_timeout_ticks) / 5;
        let given_up = self.forwards.take(|sent| match sent.numbers {
            Some(_) => sent.deadline <= now + reserve,
            None if is_repeatable(&sent.task.command) => sent.deadline <= now,
            None => peers.hint(sent.group).term > sent.term && is_silent(sent.to),
        });
        given_up.into_iter().for_each(|sent| self.time_out(sent));
    }

    fn time_out(&mut self, sent: Sent) {
        match is_repeatable(&sent.task.command) {
            true => self.ctx.answer(&sent.task, TaskOutcome::given_up()),
            false => self.resolve(sent, "the leader did not answer in time"),
        }
    }

    /// Repeats a command that gets no answer if that is harmless, and otherwise resolves it.
    fn unanswered(&mut self, sent: Sent, hint: Option<NodeId>, why: &str) {
        match is_repeatable(&sent.task.command) {
            true => self.retry(sent.task, hint),
            false => self.resolve(sent, why),
        }
    }
}

/// Whether a command may be executed twice. A client id that nobody gets is merely skipped.
fn is_repeatable(command: &Command) -> bool {
    command.access() == Access::Read
        || matches!(command.op(), Op::Resolve | Op::Release | Op::NewClient)
}

/// Whether a command is taken from a core on the other side of the split. One that has not split
/// may need the outcome of a transaction or a write before it can.
fn crosses_split(command: &Command, is_from_whole: bool) -> bool {
    command.slot() == SlotId::CONTROLLER
        || (is_from_whole && matches!(command.op(), Op::Decide | Op::Resolve))
        || planted(Bug::GroupingUnchecked)
}

/// Whether a coordinator can go on after an unknown outcome of this command.
fn has_inquiry(command: &Command) -> bool {
    command.op().is_two_phase() && command.op() != Op::Apply
}

/// Tells every other core about groups led here.
pub(in crate::core) fn announce(ctx: &mut Context, led: Vec<(GroupId, Term)>) {
    let here = ctx.config.addr;
    let others = ctx.config.map.cores().filter(|&addr| addr != here);
    ctx.outgoing.broadcast(others, &PeerMessage::Leads(led));
}
