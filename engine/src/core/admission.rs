//! Admission control: refuses commands that are too long or need a higher feature level,
//! and applies backpressure when too many writes or reads are in flight.

use crate::command::encoding::Op;
use crate::command::error::CommandError;
use crate::command::{Command, ENTRY_BYTES_MAX};
use crate::core::context::Context;
use crate::core::upgrade::lack_of_level;
use crate::request::{Origin, Task, TaskOutcome, not_configured, overloaded};
use crate::{FeatureLevel, Reply};

/// The outcome of a request that no log entry or peer frame holds. A coordinator makes a large
/// command of it, which it cuts up. A piece or a decision cannot be cut any further.
#[cold]
pub(super) fn oversized(task: &Task) -> TaskOutcome {
    let can_be_cut = matches!(
        task.origin,
        Origin::Coordinated { .. } | Origin::Waiter(_) | Origin::Forwarded { .. }
    ) && !matches!(task.command.op(), Op::Stage | Op::Decide);
    if can_be_cut {
        return TaskOutcome::Large;
    }
    let limit = CommandError::limit(format_args!(
        "not executed: the command needs a request of {} bytes to one shard, which exceeds maximum \
         allowed size of {ENTRY_BYTES_MAX}; use shorter names, or fewer keys at once",
        task.command.payload().len()
    ));
    TaskOutcome::from(Reply::from(limit)).into_limit()
}

/// The refusal of a command that must reach no log and no other node yet, if it is one.
#[inline(always)]
pub(super) fn version_refusal(ctx: &Context, command: &Command) -> Option<TaskOutcome> {
    if ctx.config.map.level() >= FeatureLevel::NEWEST { None } else { level_refusal(ctx, command) }
}

/// Refuses a command that some node may not know: that node could not apply its entry.
#[inline(never)]
fn level_refusal(ctx: &Context, command: &Command) -> Option<TaskOutcome> {
    // Client ids depend on the id of the cluster, which the first configuration brings.
    if ctx.config.map.number() == 0 && (command.has_tag() || command.op() == Op::NewClient) {
        return Some(not_configured());
    }
    let needed = command.view().level();
    (needed > ctx.config.map.level()).then(|| lack_of_level(ctx, needed))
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
