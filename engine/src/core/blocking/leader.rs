//! The leader's side of a poll: it answers at once, when a key has elements, or when time is up.

use coracle_raft::GroupId;

use crate::Reply;
use crate::command::Command;
use crate::core::context::Context;
use crate::execute::poll;
use crate::request::{Task, overloaded};

/// The answer that makes a core poll again.
pub(in crate::core) const NOTHING: Reply = Reply::Array(Vec::new());

/// Takes a poll for a group that this core leads.
pub(in crate::core) fn take_poll(ctx: &mut Context, group: GroupId, task: Task) {
    let limit = ctx.config.inflight_bytes_max;
    match evaluate(ctx, group, &task.command) {
        Some(reply) => ctx.out.reply(task.origin, reply),
        // Its sender asks again in every tick, so its clients are only served later.
        None if ctx.polls.bytes() >= limit => {
            ctx.answer(&task, overloaded("bytes of polls for blocked clients", limit));
        }
        None => ctx.polls.hold(group, task),
    }
}

/// Answers the polls whose keys have got elements in this turn.
pub(in crate::core) fn answer_polls(ctx: &mut Context) {
    while let Some(id) = ctx.polls.next_changed() {
        if let Some(reply) = ctx.polls.get(id).and_then(|poll| evaluate(ctx, id.0, poll)) {
            ctx.out.reply(ctx.polls.remove(id), reply);
        }
    }
}

/// Answers the polls whose keys are about to get elements. Returns whether there may be any.
#[inline]
pub(in crate::core) fn answer_promised_polls(ctx: &mut Context) -> bool {
    ctx.polls.has_promises() && {
        ctx.polls.take_promised().into_iter().for_each(|(origin, it)| ctx.out.reply(origin, it));
        true
    }
}

/// Sends back the polls of a group, whose leader may be another one now.
pub(in crate::core) fn release_polls(ctx: &mut Context, group: GroupId) {
    for id in ctx.polls.of_group(group) {
        ctx.out.reply(ctx.polls.remove(id), NOTHING);
    }
}

/// Sends polls back before their senders give up on them. Those of a group go together, so that
/// each sender merges them into few.
pub(super) fn expire_polls(ctx: &mut Context) {
    let period = u64::from(ctx.config.forward_timeout_ticks / 2).max(1);
    for group in ctx.polls.groups() {
        let is_served = ctx.groups.get(group).is_some_and(|it| it.leads() && it.may_serve());
        if !is_served || (ctx.ticks + u64::from(group.get())).is_multiple_of(period) {
            release_polls(ctx, group);
        }
    }
}

fn evaluate(ctx: &Context, group: GroupId, command: &Command) -> Option<Reply> {
    let group = ctx.groups.get(group)?;
    poll::evaluate(&group.store, &command.view(), group.now(&ctx.clocks))
}
