//! Admission control: refuses commands that are too long, need a higher feature level or name an
//! unknown session, and applies backpressure when too many writes or reads are in flight.

use crate::command::encoding::Op;
use crate::command::error::CommandError;
use crate::command::step::Size;
use crate::command::{Command, ENTRY_BYTES_MAX, is_client_id};
use crate::core::cluster::upgrade::refusal_if_held;
use crate::core::context::Context;
use crate::request::{
    Origin, Task, TaskOutcome, not_configured, not_upgraded, overloaded, refused,
};
use crate::{FeatureLevel, Reply};

/// The outcome of a request that no log entry or peer frame holds. A coordinator makes a large
/// command of it, which it cuts up. A piece or a decision cannot be cut any further.
#[cold]
pub(super) fn oversized(ctx: &Context, task: &Task) -> TaskOutcome {
    let can_be_cut = matches!(
        task.origin,
        Origin::Coordinated { .. } | Origin::Waiter(_) | Origin::Forwarded { .. }
    ) && !matches!(task.command.op(), Op::Stage | Op::Decide);
    if can_be_cut && ctx.config.map.level() >= FeatureLevel::V6 {
        return TaskOutcome::Large;
    }
    let limit = CommandError::limit(format_args!(
        "not executed: the command needs a request of {} bytes to one shard, which exceeds maximum \
         allowed size of {ENTRY_BYTES_MAX}; use shorter names, or fewer keys at once",
        task.command.payload().len()
    ));
    TaskOutcome::from(Reply::from(limit)).into_limit()
}

/// The refusal of a command that must reach no log and no other node, if it is one.
#[inline(always)]
pub(in crate::core) fn version_refusal(ctx: &Context, command: &Command) -> Option<TaskOutcome> {
    if ctx.config.map.level() >= FeatureLevel::NEWEST && !command.has_tag() {
        return None;
    }
    level_refusal(ctx, command).or_else(|| unknown_session(ctx, command))
}

/// As [`version_refusal`], for a coordinator. Without a session, a command of level 1 is not
/// refused here: it waits for the first configuration.
pub(in crate::core) fn coordinated_refusal(
    ctx: &Context,
    command: &Command,
) -> Option<TaskOutcome> {
    let level = ctx.config.map.level();
    if command.size() != Size::Small && level < FeatureLevel::V6 {
        let what = "commands above 9 MiB and strings above 8 MiB work";
        return Some(lack_of_level(ctx, FeatureLevel::V6, what));
    }
    let is_checked = command.has_tag()
        || (level < FeatureLevel::NEWEST && command.view().level() > FeatureLevel::V1);
    is_checked.then(|| version_refusal(ctx, command))?
}

/// Refuses a command that some node may not know: that node could not apply its entry.
#[inline(never)]
fn level_refusal(ctx: &Context, command: &Command) -> Option<TaskOutcome> {
    let level = ctx.config.map.level();
    if level >= FeatureLevel::NEWEST {
        return None;
    }
    let needed = Some(command.view().level()).filter(|&needed| needed > level)?;
    if command.has_tag() || command.op() == Op::NewClient {
        return refusal_if_held(ctx, needed).or_else(|| Some(not_upgraded("sessions begin")));
    }
    Some(lack_of_level(ctx, needed, "this command works"))
}

/// The refusal of what needs a higher feature level. `what` is a subject with its verb.
pub(in crate::core) fn lack_of_level(
    ctx: &Context,
    needed: FeatureLevel,
    what: &str,
) -> TaskOutcome {
    let is_upgrading = ctx.peers.has_node_below(needed);
    refusal_if_held(ctx, needed)
        .unwrap_or_else(|| if is_upgrading { not_upgraded(what) } else { not_configured() })
}

/// Refuses a client id that this cluster has not issued.
#[inline(never)]
fn unknown_session(ctx: &Context, command: &Command) -> Option<TaskOutcome> {
    if !command.has_tag() || !ctx.config.checks_client_ids {
        return None;
    }
    let client = command.view().tag()?.0.client;
    (!is_client_id(ctx.config.map.configuration().cluster_id, client)).then(|| {
        refused(format!("SESSIONUNKNOWN {client} is no client id of this cluster; use KV.SESSION"))
    })
}

/// `None` if another read may wait. The fetch of a transaction that holds locks always may: the
/// others might be waiting for just those.
pub(super) fn admit_read(ctx: &mut Context, task: &Task) -> Option<TaskOutcome> {
    let is_full = ctx.groups.reads_open() + ctx.reads.readers() >= ctx.config.reads_max;
    (is_full && task.command.view().txn_id().is_none()).then(|| {
        ctx.counters.refused_overload += 1;
        overloaded("waiting reads", ctx.config.reads_max)
    })
}
