//! Holds a subscription to notifications, or `CLIENT TRACKING ON`, until the feeds of all shards
//! are up to date. The client then gets every later event, and no earlier one.

use coracle_engine::command::{CommandId, Spec};
use coracle_engine::{EventClasses, FeatureLevel, Reply};

use super::connection::Connection;
use super::context::Context;
use super::feeds::{Preparation, Wait, all_shards};
use super::pubsub::Held;
use super::subscriptions::{Space, may_get_events};
use super::transaction::Transaction;

/// Longer than an election.
const PATIENCE_MS: u64 = 3000;

/// Holds or refuses a command that subscribes to notifications, unless the feeds are ready for it.
/// Returns whether it did.
pub(super) fn hold_subscription(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    context: &mut Context<'_>,
) -> bool {
    let transaction = &mut connection.state.transaction;
    let is_meant = match spec.id {
        CommandId::Exec => transaction.keyless_calls().any(|(spec, args)| subscribes(spec, &args)),
        _ => subscribes(spec, args) && !transaction.takes(spec),
    };
    if !is_meant {
        return false;
    }
    context.feeds.subscribe(context.core);
    // Pub/sub by itself needs no shard. The feeds run all the same, for a later `CONFIG SET`.
    if context.feeds.classes() == EventClasses::NONE {
        return false;
    }
    if matches!(connection.preparation, Preparation::None) {
        let wait = wait_for_all(context);
        hold(connection, (spec, args), Preparation::Waiting(wait), context);
        return true;
    }
    // A feed that is only late loses nothing.
    if all_shards(context.core).iter().all(|&it| context.core.event_lag_ticks(it).is_some()) {
        return false;
    }
    if spec.id == CommandId::Exec {
        *transaction = Transaction::default();
    }
    connection.answer(refusal(context));
    true
}

fn subscribes(spec: &Spec, args: &[&[u8]]) -> bool {
    let space = match spec.id {
        CommandId::Subscribe => Space::Channels,
        CommandId::PSubscribe => Space::Patterns,
        _ => return false,
    };
    args[1..].iter().any(|name| may_get_events(space, name))
}

/// The wait for all shards, which are followed.
pub(super) fn wait_for_all(context: &mut Context<'_>) -> Wait {
    context.feeds.wait_for(&all_shards(context.core), PATIENCE_MS, context.core)
}

/// The command comes again when its preparation is no longer open.
pub(super) fn hold(
    connection: &mut Connection,
    (spec, args): (&'static Spec, &[&[u8]]),
    preparation: Preparation,
    context: &mut Context<'_>,
) {
    (connection.held, connection.preparation) = (Some(Held::new(spec, args)), preparation);
    context.feeds.waiting.insert(connection.slot());
}

pub(super) fn has_level(context: &Context<'_>) -> bool {
    context.core.config().map.level() >= FeatureLevel::V6
}

/// The error for a command whose feeds have not begun in time.
pub(super) fn refusal(context: &Context<'_>) -> Reply {
    Reply::error(match has_level(context) {
        true => {
            "TRYAGAIN a shard does not answer, so changes of its keys would be missed; see \
             'coracle ctl status'"
        }
        false => {
            "TRYAGAIN notifications and tracking work once all nodes have started with this \
             version; see 'coracle ctl status'"
        }
    })
}
