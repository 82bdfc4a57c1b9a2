//! What follows when the node refuses a command: for its reply, its transaction and its pipeline.

use coracle_engine::Reply;
use coracle_engine::command::{self, CommandId, PausedBy, Reach};

use crate::access::Refusal;
use crate::call::Call;
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::lifecycle::stopping;
use crate::clients::lifecycle::{Closing, StopsAt};
use crate::clients::state::ClientState;
use crate::denials::Place;
use crate::failure::Failure;

/// Answers a command that has not begun. That fails an open transaction, and ends it if the client
/// takes it for ended.
#[cold]
pub(crate) fn refuse(
    connection: &mut Connection,
    call: &Call<'_>,
    failure: Failure,
    context: &Context<'_>,
) {
    let is_limit = matches!(failure, Failure::Limit(_));
    let reply = explain(failure, &connection.state, context);
    let transaction = &mut connection.state.transaction;
    let may_write = transaction.is_open() || call.treatment.paused_by == PausedBy::Write;
    if transaction.is_ended_by(call) {
        *transaction = Default::default();
    }
    if is_limit && call.id == CommandId::Watch {
        transaction.meet_limit();
    }
    if may_write {
        stopping::stop_if_failed(connection, None, &reply);
    }
    match is_limit && (may_write || call.treatment.reach == Reach::Keys) {
        true => refuse_for_limit(connection, reply),
        false => connection.refuse_command(reply),
    }
}

/// As [`refuse`], for one that has not reached its handler.
#[cold]
pub(crate) fn refuse_unbegun(
    connection: &mut Connection,
    call: &Call<'_>,
    failure: Failure,
    context: &Context<'_>,
) {
    if call.id == CommandId::Watch {
        connection.state.transaction.miss_watch(connection.state.selection, call);
    }
    refuse(connection, call, failure, context);
}

/// Answers a command on keys that Redis would have executed. Within a transaction it is the refusal
/// of `EXEC` that stops the pipeline.
pub(crate) fn refuse_for_limit(connection: &mut Connection, reply: Reply) {
    match connection.state.transaction.is_open() {
        true => connection.state.transaction.meet_limit(),
        false => stopping::stop(connection, None, StopsAt::NextWrite),
    }
    connection.answer(reply);
}

/// As [`refuse`], for a command that itself lacks a right.
#[cold]
pub(crate) fn deny(
    connection: &mut Connection,
    call: &Call<'_>,
    failure: Failure,
    context: &Context<'_>,
) {
    let mut reply = explain(failure, &connection.state, context);
    if let (true, Reply::Error(why)) = (connection.state.transaction.is_ended_by(call), &mut reply)
    {
        why.insert_str(0, "EXECABORT Transaction discarded because of: ");
    }
    refuse(connection, call, reply.into(), context);
}

#[cold]
pub(crate) fn refuse_unknown(connection: &mut Connection, args: &[&[u8]], context: &Context<'_>) {
    if is_http(args[0]) {
        let (core, client) = (context.me.core.0, &connection.state.peer);
        tracing::warn!(target: "net", core, client, "client closed: it speaks HTTP");
        connection.life.close(Closing::BadInput);
    } else if command::is_missing_on_keys(args[0])
        || (connection.state.transaction.is_open() && command::is_of_redis(args[0]))
    {
        refuse_for_limit(connection, command::unknown_command(args));
    } else {
        connection.refuse_command(command::unknown_command(args));
    }
}

/// The reply for a failure. A missing right is recorded.
pub(crate) fn explain(failure: Failure, state: &ClientState, context: &Context<'_>) -> Reply {
    let refusal = match (failure, state.user.user()) {
        (Failure::Answered(reply) | Failure::Limit(reply), _) => return reply,
        (Failure::Denied(denial), Some(user)) => Refusal::Denied(user, denial),
        (Failure::Denied(_), None) => Refusal::NoLogin,
    };
    let place = if state.transaction.is_open() { Place::Transaction } else { Place::Connection };
    refusal.report(&context.shared.denials, place, || state.line(context.now), context.now)
}

/// Whether a line is an HTTP `Host:` header or begins a `POST`. This guards against cross-protocol
/// scripting: a web page can make a browser send commands in a body, so nothing after such a line
/// may be executed.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"host:") || name.eq_ignore_ascii_case(b"post")
}
