//! Gives each user client ids of its own, and refuses all others in `KV.ONCE`. Thus no user reads
//! the saved replies of another, or acknowledges them.

use coracle_acl::UserId;
use coracle_engine::command::{Command, is_client_id, parse_integer};
use coracle_engine::{Input, Reply, Request, Token};

use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::lifecycle::Closing;

/// Submits `KV.SESSION`. No further command is taken meanwhile, so the user stays the same.
pub(crate) fn ask(connection: &mut Connection, command: Command, context: &mut Context<'_>) {
    let (client, token) = (connection.client(), connection.expect_exclusive());
    connection.state.asks_client_id = Some(token);
    let (via, read_mode, at) = (connection.state.via, connection.state.read_mode, context.now);
    context.core.handle(Input::Request(Request { client, token, via, read_mode, at, command }));
}

/// Makes the engine's reply to any command that for the client.
#[inline]
pub(crate) fn answered(
    connection: &mut Connection,
    token: Token,
    reply: &mut Reply,
    context: &Context<'_>,
) {
    if connection.state.asks_client_id.take_if(|asked| *asked == token).is_some()
        && let Reply::Integer(id) = reply
    {
        let users = context.shared.users.current();
        let own = users.client_id(connection.state.user.id(), id.cast_unsigned());
        *id = own.map_or(*id, u64::cast_signed);
    }
}

/// Checks the client id of a `KV.ONCE` that has been decoded. The error is the reply.
pub(crate) fn check(
    connection: &mut Connection,
    args: &[&[u8]],
    context: &Context<'_>,
) -> Result<(), Reply> {
    let (state, map) = (&mut connection.state, &context.core.config().map);
    let (user, id) = (state.user.id(), parse_integer(args[2]).unwrap_or(0).cast_unsigned());
    // Without a configuration the id of the cluster is unknown, and the engine refuses all
    // sessions.
    if state.checked_client_id == Some((user, id)) || map.number() == 0 {
        return Ok(());
    }
    let own = context.shared.users.current().client_id(user, id);
    if own.map_or_else(|| is_client_id(map.configuration().cluster_id, id), |own| own == id) {
        state.checked_client_id = Some((user, id));
        return Ok(());
    }
    if own.is_some() {
        // The checksum is short, and an invented id would harm the sessions of others. So a guess
        // at it costs as much as one at a password.
        let delays = &context.shared.login_delays;
        delays.failed(state.ip, id, context.now);
        if delays.delay(state.ip, context.now).is_some() {
            connection.life.close(Closing::GuessedClientId);
        }
    }
    let whose = if user == UserId::DEFAULT { "this cluster" } else { "this cluster and user" };
    Err(Reply::Error(format!("SESSIONUNKNOWN {id} is no client id of {whose}; use KV.SESSION")))
}
