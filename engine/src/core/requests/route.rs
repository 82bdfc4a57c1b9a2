//! Routing: a command is executed here, forwarded, redirected, or parked until its group has a
//! leader.

use coracle_raft::{GroupId, LogIndex, NodeId, ProposeError};

use crate::command::encoding::{CommandView, Op};
use crate::command::{Access, Command, KEY_BYTES_MAX};
use crate::core::Core;
use crate::core::admission;
use crate::core::blocking::leader;
use crate::core::context::Context;
use crate::core::proposal::{self, Obstacle};
use crate::core::reads::follower_reads;
use crate::core::requests::{back_pressure, mixed_run};
use crate::core::space::disk_space;
use crate::group::Group;
use crate::planted::{Bug, planted};
use crate::request::{
    Origin, Task, TaskOutcome, cross_slot, disk_full, frozen, not_served, out_of_memory,
    overloaded, queue_too_long, refused,
};
use crate::{CoreAddr, Database, DiskSpace, Outcome, ReadMode, Reply, SlotId, Via};

/// Times a command is sent on at once before it waits for a tick.
const HOPS_AT_ONCE_MAX: u8 = 3;

/// Where [`Core::route`] has left a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum Routed {
    /// The write is in the log of this core.
    Appended,
    /// It waits at the replica here, in the order of its arrival: for locks, or as a read.
    Held,
    /// It is on its way to a leader: forwarded, or kept until it can be.
    Sent,
    /// It has its outcome, which may be a refusal or a redirection.
    Answered,
    /// Its outcome is [`TaskOutcome::Large`], so it is still to be executed, by a coordinator.
    TooLarge,
}

impl Core {
    /// Routes a command that has just arrived.
    pub(in crate::core) fn route(&mut self, task: Task) -> Routed {
        let command = &task.command;
        if command.slot() != SlotId::CONTROLLER && !matches!(command.op(), Op::Backup | Op::Events)
        {
            self.pace.command(command.payload().len());
        }
        if let Some(reply) = self.check(&task) {
            return self.answer_now(&task, reply);
        }
        if let Some(refusal) = back_pressure::forward_refusal(&mut self.ctx, &task) {
            return self.answer_now(&task, refusal);
        }
        let (is_batch, access) = (command.op().is_batch(), command.access());
        let group = self.ctx.config.map.group_of_slot(command.slot());
        if let Some(term) = task.origin.term()
            && self.ctx.groups.get(group).and_then(Group::leads_in) != Some(term)
        {
            return self.answer_now(&task, TaskOutcome::OutOfOrder);
        }
        if access == Access::Write && self.would_pass_unsynced(group, &task) {
            if task.is_pipelined {
                return self.answer_now(&task, TaskOutcome::OutOfOrder);
            }
            self.withhold_write(task);
            return Routed::Sent;
        }
        let is_passed_on = matches!(task.origin, Origin::Forwarded { .. } | Origin::Step { .. });
        if !is_passed_on && self.parked.holds(group) {
            return self.park(group, task);
        }
        let Some(here) = self.ctx.groups.get(group) else {
            return self.route_without_replica(group, is_passed_on, task);
        };
        let leads = here.leads() && here.may_serve() && !here.is_closed();
        let reads_as_follower = !leads
            && access == Access::Read
            && follower_reads::is_wanted(&task)
            && follower_reads::is_possible(&self.ctx, group);
        if (leads || reads_as_follower) && is_batch {
            // Its parts are not to wait one by one: they would change places.
            return match here.can_stamp() || access == Access::Read {
                true => {
                    let steps = self.forwarded_batches.begin(&self.ctx, task);
                    self.route_in_order(steps);
                    Routed::Held
                }
                false => self.route_to_leader(group, None, task),
            };
        }
        match access {
            Access::Write if leads => self.propose(group, task),
            Access::Read if reads_as_follower => {
                match admission::admit_read(&mut self.ctx, &task) {
                    Some(refusal) => self.answer_now(&task, refusal),
                    None => {
                        follower_reads::read(&mut self.ctx, group, task);
                        Routed::Held
                    }
                }
            }
            Access::Read if leads || self.reads_here(group, &task) => self.read(group, task),
            _ => self.route_to_leader(group, None, task),
        }
    }

    /// Ends the way of a command at this core.
    pub(super) fn answer_now(&mut self, task: &Task, outcome: impl Into<TaskOutcome>) -> Routed {
        self.ctx.answer(task, outcome);
        Routed::Answered
    }

    /// Sends a command to the sibling for its group if that can take it, or else to the leader.
    #[inline(never)]
    fn route_without_replica(
        &mut self,
        group: GroupId,
        is_passed_on: bool,
        mut task: Task,
    ) -> Routed {
        let me = self.ctx.config.addr;
        let sibling = self.ctx.replica_at(group, me.node);
        if sibling != me && !is_passed_on {
            task.is_for_follower = task.command.access() == Access::Read
                && task.via == Via::Plain
                && follower_reads::is_wanted(&task)
                && follower_reads::reading_sibling(&self.ctx, group).is_some();
            if task.is_for_follower
                || task.command.is_local_fetch()
                || task.command.is_for_sibling()
            {
                return self.forward(group, sibling, task);
            }
        }
        self.route_to_leader(group, None, task)
    }

    /// Retries a command that was certainly not executed, at `hint` if given.
    pub(in crate::core) fn retry(&mut self, mut task: Task, hint: Option<NodeId>) {
        task.is_pipelined &= !planted(Bug::PipelineScattered);
        if task.is_pipelined {
            return self.ctx.answer(&task, TaskOutcome::OutOfOrder);
        }
        if task.deadline <= self.ctx.ticks {
            return self.refuse_late(&task);
        }
        if matches!(task.origin, Origin::Waiter(id) if self.is_try_abandoned(id)) {
            return self.ctx.answer(&task, TaskOutcome::given_up());
        }
        let group = self.ctx.config.map.group_of_slot(task.command.slot());
        (task.hops, task.follower_ticks, task.is_for_follower) = (task.hops + 1, 0, false);
        if matches!(task.origin, Origin::Forwarded { .. }) {
            self.route_to_leader(group, None, task);
        } else if task.hops >= HOPS_AT_ONCE_MAX || self.parked.holds(group) {
            self.park(group, task);
        } else if hint.is_some() {
            self.route_to_leader(group, hint, task);
        } else {
            self.route(task);
        }
    }

    /// Routes the parked commands of a group again.
    pub(in crate::core) fn retry_parked(&mut self, group: GroupId) {
        for mut task in self.parked.take(group) {
            if task.deadline <= self.ctx.ticks {
                self.refuse_late(&task);
            } else {
                task.hops = 0;
                self.route(task);
            }
        }
    }

    /// The time of a command that was certainly not executed is over.
    fn refuse_late(&mut self, task: &Task) {
        let group = self.ctx.config.map.group_of_slot(task.command.slot());
        match task.command.access() {
            Access::Write if !is_served(&self.ctx, group) => self.ctx.answer(task, not_served()),
            _ => self.ctx.answer(task, TaskOutcome::given_up()),
        }
    }

    /// Refuses what no store may see, whichever core sent it. All that is appended or forwarded for
    /// a client comes by here, so this is what bounds entries and requests.
    fn check(&self, task: &Task) -> Option<TaskOutcome> {
        let (command, map) = (&task.command, &self.ctx.config.map);
        if !command.fits_entry() {
            return Some(admission::oversized(task));
        }
        let view = command.view();
        if (command.is_keyspace_wide() && view.op != Op::Keys)
            || matches!(view.op, Op::Resolve | Op::Renew | Op::Delegate)
        {
            return None;
        }
        if matches!(view.op, Op::Backup | Op::Release) {
            return admission::version_refusal(&self.ctx, command);
        }
        if view.op.is_two_phase() || view.op == Op::Fetch {
            let group = map.group_of_slot(view.slot);
            let fits = |key| map.group_of_slot(SlotId::of_key(key)) == group;
            // This core has sorted the keys of its own attempts by their shards.
            let is_own = matches!(task.origin, Origin::Coordinated { .. });
            let is_sound = is_own || view.keys().all(|key| !is_too_long(key) && fits(key));
            return match is_sound {
                true => admission::version_refusal(&self.ctx, command),
                false => Some(Reply::error("ERR malformed command").into()),
            };
        }
        let Some(first) = view.first_key() else {
            return Some(Reply::error("ERR the command has no key").into());
        };
        let is_ours = matches!(task.origin, Origin::Client(_) | Origin::Waiter(_));
        if (!is_ours && view.slot.of_keys() != SlotId::of_key(first)) || is_too_long(first) {
            return Some(Reply::error("ERR malformed command").into());
        }
        // Of a batch its leader checks each command.
        if !view.op.is_batch() && self.ctx.spans_buckets(command) {
            return Some(cross_slot());
        }
        if command.needs_coordinator() {
            return Some(Reply::error("ERR malformed command").into());
        }
        admission::version_refusal(&self.ctx, command)
            .or_else(|| mixed_run::refusal(&self.ctx, command))
    }

    /// Whether this follower may serve the read by asking the leader for a read index.
    fn reads_here(&self, id: GroupId, task: &Task) -> bool {
        let group = &self.ctx.groups[id];
        task.read_mode == ReadMode::AnyReplica
            && !task.is_pipelined
            && task.command.op() != Op::Backup
            && group.keeps_up(self.ctx.ticks)
            && self.ctx.space < DiskSpace::Out
            && group.raft.leader().is_some()
            && group.may_serve()
    }

    #[inline(always)]
    fn propose(&mut self, id: GroupId, mut task: Task) -> Routed {
        if self.ctx.groups[id].is_fenced(&task.command) {
            return self.route_to_leader(id, None, task);
        }
        if task.command.op() == Op::Delegate {
            self.take_delegation(id, &task);
            return Routed::Held;
        }
        let ctx = &mut self.ctx;
        if planted(Bug::RefusedPushWakesForEver) {
            ctx.polls.note_proposal(&ctx.groups[id].store, &task.command.view());
        }
        let survey = match proposal::check(ctx, id, &task) {
            Ok(survey) => survey,
            Err(obstacle) => return self.turn_away(id, task, obstacle),
        };
        if survey.replies_at_commit
            && planted(Bug::ReplyBeforeCommit)
            && ctx.groups[id].raft.propose(task.command.payload().clone()).is_ok()
        {
            ctx.groups.mark(id);
            return self.answer_now(&task, Reply::OK);
        }
        if planted(Bug::ReplySavedBeforeCommit) && has_appended(ctx, id, &task.command) {
            return self.answer_now(&task, Reply::OK);
        }
        match proposal::append(ctx, id, &mut task, survey) {
            Ok(position) => {
                proposal::await_outcome(ctx, (id, position), task, survey);
                if ctx.groups[id].has_commands_to_release() {
                    self.release_held(id);
                }
                Routed::Appended
            }
            Err(None) if task.is_pipelined => self.answer_now(&task, TaskOutcome::OutOfOrder),
            Err(None) => self.park(id, task),
            Err(Some(ProposeError::TooManyUncommitted { .. })) => {
                ctx.counters.refused_overload += 1;
                let limit = ctx.config.inflight_bytes_max;
                self.answer_now(&task, overloaded("uncommitted bytes of the group", limit))
            }
            Err(_) => self.route_to_leader(id, None, task),
        }
    }

    /// Holds or refuses a write.
    #[inline(never)]
    fn turn_away(&mut self, id: GroupId, task: Task, obstacle: Obstacle) -> Routed {
        let ctx = &mut self.ctx;
        let (counter, refusal) = match obstacle {
            Obstacle::Waits => return self.hold(id, task),
            Obstacle::Conflict(vote) => return self.answer_now(&task, vote),
            Obstacle::Large => {
                ctx.answer(&task, TaskOutcome::Large);
                return Routed::TooLarge;
            }
            Obstacle::Overload => {
                ctx.counters.refused_overload += 1;
                let limit = ctx.config.inflight_bytes_max;
                return self.answer_now(&task, overloaded("bytes of writes in flight", limit));
            }
            Obstacle::Frozen => return self.refuse_new_write(id, task, frozen()),
            Obstacle::Memory(node) => (&mut ctx.counters.refused_memory, out_of_memory(node)),
            Obstacle::Reserve(node) => (&mut ctx.counters.refused_memory, queue_too_long(node)),
            // It waits for the follower that takes over, as long as it may wait for a leader.
            Obstacle::Disk { .. } if disk_space::shed_for_space(ctx, id) => {
                return self.route_to_leader(id, None, task);
            }
            Obstacle::Disk { adds_memory } => {
                (&mut ctx.counters.refused_disk, disk_full(adds_memory))
            }
        };
        *counter += 1;
        self.refuse_new_write(id, task, refusal)
    }

    fn read(&mut self, id: GroupId, task: Task) -> Routed {
        if task.command.op() == Op::Poll {
            leader::take_poll(&mut self.ctx, id, task);
            return Routed::Held;
        }
        if task.command.op() == Op::Events {
            self.event_source.take_poll(&mut self.ctx, id, &task);
            return Routed::Held;
        }
        if let Some(txn_id) = task.command.renewed() {
            self.ctx.groups[id].renew(txn_id, self.ctx.ticks);
            return self.answer_now(&task, Reply::OK);
        }
        if task.is_pipelined && self.ctx.groups[id].holds_command_before(&task) {
            return self.hold(id, task);
        }
        let ctx = &mut self.ctx;
        if let Some(reply) = admission::admit_read(ctx, &task) {
            return self.answer_now(&task, reply);
        }
        if task.is_pipelined && task.origin.term().is_some() {
            ctx.groups.change_reads(id, |group| group.read_behind_log(task));
            ctx.groups.mark(id);
            return Routed::Held;
        }
        let now = ctx.lease_clock();
        ctx.groups.change_reads(id, |group| {
            ctx.counters.lease_reads += u64::from(ctx.read_rounds.read(group, task, now));
        });
        if ctx.groups[id].has_reads_for_turn() {
            ctx.groups.mark(id);
        } else {
            ctx.groups.wake(id);
        }
        Routed::Held
    }

    /// Forwards, redirects, parks or refuses a command whose group this core does not lead.
    pub(super) fn route_to_leader(
        &mut self,
        group: GroupId,
        hint: Option<NodeId>,
        task: Task,
    ) -> Routed {
        if task.is_pipelined || task.origin.term().is_some() {
            return self.answer_now(&task, TaskOutcome::OutOfOrder);
        }
        let leader = hint.or_else(|| self.ctx.current_leader(group));
        if matches!(task.origin, Origin::Forwarded { .. }) {
            self.ctx.counters.forwards_refused += 1;
            return self.answer_now(&task, TaskOutcome::NotExecuted { hint: leader });
        }
        let to = leader.map(|node| self.ctx.replica_at(group, node));
        match to.filter(|&to| to != self.ctx.config.addr) {
            Some(to) if task.via == Via::Core => {
                self.redirect(to, &task);
                Routed::Answered
            }
            Some(to) if self.ctx.peers.is_linked(to) => self.forward(group, to, task),
            _ => self.park(group, task),
        }
    }

    /// `-MOVED slot host:port` (Redis Cluster spec, "MOVED Redirection").
    #[inline(never)]
    pub(in crate::core) fn redirect(&mut self, to: CoreAddr, task: &Task) {
        let Some(node) = self.ctx.config.map.node(to.node) else {
            return self.ctx.answer(task, not_served());
        };
        let port = u32::from(node.core_port) + u32::from(to.core.0);
        let text = format!("MOVED {} {}:{port}", task.command.slot().get(), node.host);
        self.ctx.counters.moved += 1;
        self.ctx.answer(task, refused(text));
    }

    fn forward(&mut self, group: GroupId, to: CoreAddr, task: Task) -> Routed {
        let (limit, bytes) = (self.ctx.config.inflight_bytes_max, task.size_bytes());
        let open_bytes = self.forwards.bytes() + self.tagged.doubt_bytes;
        // A single command always fits, or it would be refused for ever. `Resolve` is exempt from
        // this limit.
        if open_bytes > 0 && open_bytes + bytes > limit && task.command.op() != Op::Resolve {
            self.ctx.counters.refused_overload += 1;
            let what = "bytes of forwarded commands";
            return self.answer_now(&task, overloaded(what, limit));
        }
        self.send_on(group, to, task, bytes);
        Routed::Sent
    }

    #[inline(never)]
    fn park(&mut self, group: GroupId, task: Task) -> Routed {
        let ctx = &mut self.ctx;
        let (count_max, bytes_max) = (ctx.config.parked_max, ctx.config.inflight_bytes_max);
        let refusal = match () {
            () if task.deadline <= ctx.ticks => TaskOutcome::given_up(),
            () if ctx.is_splitting() && task.origin.has_chosen_group() => TaskOutcome::given_up(),
            () if self.parked.len() >= count_max => {
                overloaded("commands that wait for a leader", count_max)
            }
            () if self.parked.bytes() + task.size_bytes() > bytes_max => {
                overloaded("bytes of commands that wait for a leader", bytes_max)
            }
            () => {
                self.parked.push(group, task);
                return Routed::Sent;
            }
        };
        let refusal = if is_served(ctx, group) { refusal } else { not_served() };
        self.answer_now(&task, refusal)
    }

    /// Handles the answer to a forwarded command.
    pub(in crate::core) fn forward_reply(&mut self, from: CoreAddr, id: u64, outcome: Outcome) {
        let Some(sent) = self.forwards.answered(from, id) else {
            return self.share_answered(from, id, TaskOutcome::from_wire(outcome, false));
        };
        let is_batch = matches!(sent.task.origin, Origin::Batch { .. });
        let outcome = TaskOutcome::from_wire(outcome, is_batch);
        if let Some(numbers) = &sent.numbers {
            let reply_bytes = match &outcome {
                // The next leader may know more.
                TaskOutcome::Unknown(why) => return self.resolve(sent, why),
                _ if outcome.has_unknown() => {
                    return self.resolve(sent, "the leader does not know the result of the write");
                }
                TaskOutcome::NotExecuted { .. } => 0,
                _ => outcome.bytes(),
            };
            self.tagged.close(&self.ctx, sent.task.command.slot(), numbers, reply_bytes);
        }
        let task = sent.task;
        if outcome == TaskOutcome::Locked {
            return self.wait_again(task);
        }
        let TaskOutcome::NotExecuted { hint } = outcome else {
            return self.ctx.out.deliver(&task, outcome);
        };
        let (ctx, here) = (&self.ctx, self.ctx.config.addr);
        let group = ctx.config.map.group_of_slot(task.command.slot());
        // A sibling may lead what this core takes for the group of the command.
        let is_other = |&node: &NodeId| node != from.node && ctx.replica_at(group, node) != here;
        let may_lead = |&node: &NodeId| ctx.is_replica(group, ctx.replica_at(group, node));
        let hint = hint.filter(is_other).filter(may_lead);
        if hint.is_some() || task.is_for_follower {
            self.retry(task, hint);
        } else {
            self.park(group, task);
        }
    }
}

/// The prefix of a database does not count.
fn is_too_long(key: &[u8]) -> bool {
    key.len() > KEY_BYTES_MAX && Database::split(key).1.len() > KEY_BYTES_MAX
}

/// Whether a group has a leader that can be reached from here. Then no command is told that the
/// cluster is down: it may have spent its time waiting for locks, or for a hand-over.
fn is_served(ctx: &Context, group: GroupId) -> bool {
    let is_recent = |tick| ctx.ticks - tick <= 2 * u64::from(ctx.config.leads_interval_ticks);
    let hint = ctx.peers.hint(group);
    let is_linked = |node| ctx.peers.is_linked(ctx.replica_at(group, node));
    // A leader that has handed over hears of the next one a moment later.
    let has_led = |here: &Group| here.leads() || here.led_at().is_some_and(is_recent);
    ctx.groups.get(group).is_some_and(|here| has_led(here) && here.may_serve())
        || (is_recent(hint.told_at) && hint.last.is_some_and(is_linked))
}

/// Whether an attempt at the same `SET` is in the log, and not committed.
fn has_appended(ctx: &Context, id: GroupId, command: &Command) -> bool {
    let name = |view: CommandView<'_>| view.tag().map(|(tag, _)| (tag.client, tag.number));
    let (raft, view) = (&ctx.groups[id].raft, command.view());
    let indexes = raft.commit().next().get()..=raft.last_index().get();
    let mut entries = indexes.filter_map(|index| raft.recent_entry(LogIndex::new(index)));
    view.is_plain_set()
        && command.has_tag()
        && entries
            .any(|entry| CommandView::parse(entry.payload.bytes()).and_then(name) == name(view))
}
