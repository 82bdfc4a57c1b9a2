//! `KV.LOAD ABANDON`. Each node refuses clients by its own configuration, so the reply waits until
//! all reachable nodes follow the one without the load.

use std::time::{Duration, Instant};

use coracle_engine::command::Command;
use coracle_engine::{Reply, Token};

use super::changes;
use super::connection::Connection;
use super::context::Context;

/// Marks the engine's reply.
pub(super) const TOKEN: Token = Token(changes::TOKEN.0 - 2);
/// How long the nodes may take to follow.
const SPREAD_MAX: Duration = Duration::from_secs(5);

/// The one command of a core that is not answered yet.
pub(super) struct Abandon {
    token: Token,
    /// That of the configuration without the load.
    number: u64,
    /// The engine's reply, and when it came.
    stored: Option<(Reply, Instant)>,
}

/// Submits the `command` that stores the next configuration. [`take_finished`] returns the reply.
pub(super) fn begin(connection: &mut Connection, command: Command, context: &mut Context<'_>) {
    if context.changes.abandon.is_some() {
        return connection.answer(Reply::error("TRYAGAIN another client is abandoning the load"));
    }
    let (token, number) = (connection.expect_exclusive(), context.core.config().map.number() + 1);
    context.changes.abandon = Some(Abandon { token, number, stored: None });
    changes::submit(TOKEN, command, context);
}

/// Takes the engine's reply with [`TOKEN`].
pub(super) fn answered(reply: Reply, context: &mut Context<'_>) {
    let abandon = context.changes.abandon.as_mut().expect("it has sent the command");
    abandon.stored = Some((reply, Instant::now()));
}

/// The reply, if it is due. Called at each tick.
pub(super) fn take_finished(context: &mut Context<'_>) -> Option<(Token, Reply)> {
    let Abandon { token, number, stored } = context.changes.abandon.as_ref()?;
    let followed = context.shared.configuration_of_all().min(context.core.config().map.number());
    let reply = match stored.as_ref()? {
        (Reply::Null, _) => Reply::error("TRYAGAIN another change of the configuration came first"),
        (refusal @ Reply::Error(_), _) => refusal.clone(),
        _ if followed >= *number => Reply::OK,
        (_, at) if at.elapsed() < SPREAD_MAX => return None,
        _ => Reply::error(
            "ERR the load is abandoned, but a node still refuses clients; see 'coracle ctl status'",
        ),
    };
    let token = *token;
    context.changes.abandon = None;
    Some((token, reply))
}
