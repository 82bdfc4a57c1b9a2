//! Holds a subscription to notifications, or `CLIENT TRACKING ON`, until the feeds of all shards
//! are up to date. The client then gets every later event, and no earlier one.

use coracle_engine::command::CommandId;
use coracle_engine::{EventClasses, Reply};

use super::feeds::{Wait, all_shards};
use crate::call::Call;
use crate::clients::commands::waiting::{Preparation, Progress, Reason};
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::subscriptions::{Space, may_get_events};
use crate::failure::Failure;

/// Longer than an election.
const PATIENCE_MS: u64 = 3000;

/// Has a command or transaction that subscribes to notifications wait for the feeds. The failure
/// says that they have not begun.
pub(crate) fn for_subscriptions(
    connection: &Connection,
    call: &Call<'_>,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Result<Result<(), Failure>, Reason> {
    let mut queued = connection.state.transaction.keyless_calls();
    if !subscribes(call) && !queued.any(|it| it.lend(subscribes)) {
        return Ok(Ok(()));
    }
    context.feeds.subscribe(context.core);
    // Pub/sub by itself needs no shard. The feeds run all the same, for a later `CONFIG SET`.
    if context.feeds.classes() == EventClasses::NONE {
        return Ok(Ok(()));
    }
    if progress.preparation == Preparation::None {
        return Err(Reason::Feeds(wait_for_all(context)));
    }
    // A feed that is only late loses nothing.
    let has_begun = |&it: &_| context.core.event_lag_ticks(it).is_some();
    Ok(if all_shards(context.core).iter().all(has_begun) { Ok(()) } else { Err(refusal().into()) })
}

fn subscribes(call: &Call<'_>) -> bool {
    let space = match call.id {
        CommandId::Subscribe => Space::Channels,
        CommandId::PSubscribe => Space::Patterns,
        _ => return false,
    };
    call.rest().iter().any(|name| may_get_events(space, name))
}

/// The wait for all shards, which are followed.
pub(crate) fn wait_for_all(context: &mut Context<'_>) -> Wait {
    context.feeds.wait_for(&all_shards(context.core), PATIENCE_MS, context.core)
}

/// The error for a command whose feeds have not begun in time.
pub(crate) fn refusal() -> Reply {
    Reply::error(
        "TRYAGAIN a shard does not answer, so changes of its keys would be missed; see \
         'coracle ctl status'",
    )
}
