//! What follows when the node refuses a command: for its reply, its transaction and its pipeline.

use coracle_engine::Reply;
use coracle_engine::command::{self, PausedBy};

use super::connection::Connection;
use super::context::Context;
use super::failure::Failure;
use super::lifecycle::Closing;
use super::state::ClientState;
use super::stopping;
use crate::access::Refusal;
use crate::call::Call;
use crate::denials::Place;

/// Answers a command that has not begun. That fails an open transaction, and ends it if the client
/// takes it for ended.
#[cold]
pub(super) fn refuse(
    connection: &mut Connection,
    call: &Call<'_>,
    failure: Failure,
    context: &Context<'_>,
) {
    let reply = explain(failure, &connection.state, context);
    let transaction = &mut connection.state.transaction;
    let may_write = transaction.is_open() || call.treatment.paused_by == PausedBy::Write;
    if transaction.is_ended_by(call) {
        *transaction = Default::default();
    }
    if may_write {
        stopping::stop_if_failed(connection, None, &reply);
    }
    connection.refuse_command(reply);
}

/// As [`refuse`], for a command that itself lacks a right.
#[cold]
pub(super) fn deny(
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
pub(super) fn refuse_unknown(connection: &mut Connection, args: &[&[u8]], context: &Context<'_>) {
    if is_http(args[0]) {
        let (core, client) = (context.me.core.0, &connection.state.peer);
        tracing::warn!(target: "net", core, client, "client closed: it speaks HTTP");
        connection.life.close(Closing::BadInput);
    } else {
        connection.refuse_command(command::unknown_command(args));
    }
}

/// The reply for a failure. A missing right is recorded.
pub(super) fn explain(failure: Failure, state: &ClientState, context: &Context<'_>) -> Reply {
    let refusal = match (failure, state.user.user()) {
        (Failure::Answered(reply), _) => return reply,
        (Failure::Denied(denial), Some(user)) => Refusal::Denied(user, denial),
        (Failure::Denied(_), None) => Refusal::NoLogin,
    };
    let place = if state.transaction.is_open() { Place::Transaction } else { Place::Connection };
    refusal.report(context.shared.denials(), place, || state.line(context.now, 0, 0), context.now)
}

/// Whether a line is an HTTP `Host:` header or begins a `POST`. This guards against cross-protocol
/// scripting: a web page can make a browser send commands in a body, so nothing after such a line
/// may be executed.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"host:") || name.eq_ignore_ascii_case(b"post")
}
