//! Hands admitted commands on keys and scripts to the engine.

use std::sync::atomic::Ordering;

use coracle_engine::command::{Access, Command, CommandId, ReplyShape, Scope, Spec};
use coracle_engine::{Input, Reply, ReplySize, Request};
use coracle_net::resp::Protocol;

use super::waiting::{Begun, Body, Progress};
use super::{client_ids, functions, refusals, scripts};
use crate::audit::Entry;
use crate::call::Call;
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::large;
use crate::clients::lifecycle::Closing;
use crate::clients::memory::budget::ClientMemory;
use crate::clients::memory::gates;
use crate::clients::state::ClientState;
use crate::clients::tracking::commands as tracking;
use crate::clients::transaction::exec;
use crate::scripts::is_function_call;

/// Decodes and submits a command that is no part of a transaction.
#[inline]
pub(crate) fn run(
    connection: &mut Connection,
    call: &Call<'_>,
    progress: &mut Progress,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> Begun {
    let (caller, now) = (connection.state.caller(), context.now);
    let decoded = if progress.body.is_some() {
        let Body::Command(decoded) = large::commands::decode(connection, call, progress, context)?
        else {
            unreachable!("no transaction begins while a command waits")
        };
        decoded
    } else if call.spec.scope != Scope::Script {
        exec::decode(caller, call.spec, call.args, now)
    } else if is_function_call(call.spec) {
        functions::decode(connection, call, context)
    } else {
        let decode =
            |_: &mut Connection, call: &Call<'_>| exec::decode(caller, call.spec, call.args, now);
        scripts::with_text(connection, call, progress, context, decode)?
    };
    match decoded {
        Ok(command) => submit_decoded(connection, call, command, memory, context),
        Err(failure) => refusals::refuse(connection, call, failure, context),
    }
    Ok(())
}

#[inline]
fn submit_decoded(
    connection: &mut Connection,
    call: &Call<'_>,
    mut command: Command,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    if connection.life.is_gone() && skip_for_gone(connection, call.spec, &command) {
        return;
    }
    if call.id == CommandId::KvSession {
        return client_ids::ask(connection, command, context);
    }
    if matches!(call.id, CommandId::FlushAll | CommandId::FlushDb) {
        note_flush(connection, call, context);
    }
    if call.id == CommandId::KvOnce
        && let Err(refusal) = client_ids::check(connection, call.args, context)
    {
        return refusals::refuse_for_limit(connection, refusal);
    }
    let mut shape = ReplyShape::of(call.spec, call.args);
    if command.blocks() {
        connection.report_unread(context.core);
        shape = connection.blocking.begin(call, shape);
    }
    let size = estimate(connection, &command, context);
    if command.access() == Access::Read
        && size.is_known
        && size.bytes <= connection.limits.long
        && connection.replies.is_empty()
        && connection.state.tracker.is_none()
        && let Some(read) =
            context.core.read_at_once(connection.client(), &mut command, connection.limits.long)
    {
        if read.has_searched {
            connection.calls.read_clock();
        }
        let before = connection.output.encoded_bytes();
        let is_flat = connection.state.protocol == Protocol::Resp2 && shape != ReplyShape::Plain;
        let reply = if is_flat { shape.flatten(read.reply) } else { read.reply };
        connection.answer_shaped(&reply, &shape);
        return memory.add(connection, connection.output.encoded_bytes() - before);
    }
    submit_sized(connection, command, (shape, size), memory, context);
    if call.treatment.is_pop {
        connection.replies.note_pop();
    }
}

#[cold]
fn note_flush(connection: &Connection, call: &Call<'_>, context: &Context<'_>) {
    Entry::of(call, &connection.state).log("a flush of keys begins");
    context.shared.timings.flushes.fetch_add(1, Ordering::Relaxed);
}

/// Leaves out a command of a client that is gone, if it is of no use without its reply. Returns
/// whether it did. A blocking pop would lose its element, and what follows may depend on it.
#[cold]
fn skip_for_gone(connection: &mut Connection, spec: &Spec, command: &Command) -> bool {
    let is_skipped = command.blocks() || spec.has_flag("readonly");
    if is_skipped {
        connection.answer(Reply::Null);
    }
    if command.blocks() {
        connection.life.close(Closing::ClientLeft);
    }
    is_skipped
}

/// Hands a command to the engine, where it waits until its reply of this shape has room.
pub(crate) fn submit(
    connection: &mut Connection,
    command: Command,
    shape: ReplyShape,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let size = estimate(connection, &command, context);
    submit_sized(connection, command, (shape, size), memory, context);
}

/// Counts the keys of a command, and returns the size of its reply.
#[inline(always)]
fn estimate(connection: &Connection, command: &Command, context: &mut Context<'_>) -> ReplySize {
    if !connection.state.no_touch {
        context.key_stats.note(command, connection.large.bytes() > 0, context.now);
    }
    // To look up all keys of a large command would take too long. The engine asks for more room.
    match connection.large.bytes() {
        1.. if !command.blocks() => ReplySize::known(connection.limits.long),
        _ => context.core.reply_size(command),
    }
}

#[inline(always)]
fn submit_sized(
    connection: &mut Connection,
    mut command: Command,
    (shape, size): (ReplyShape, ReplySize),
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let before = connection.replies.room().bytes();
    let token = connection.expect_sized(shape, size);
    memory.add(connection, connection.replies.room().bytes() - before);
    if connection.replies.gate().is_some() {
        gates::reserve_or_close(connection, memory, context.core);
    }
    // A client that mutes its replies wants no element, nor does an import that replays pops.
    if command.has_pops()
        && !connection.replies.is_last_muted()
        && connection.state.loader.is_none()
    {
        command.hold_elements();
        connection.deliveries.note_held(connection.replies.next_sequence());
    }
    if command.is_keyspace_wide() {
        connection.replies.note_wait();
    }
    connection.state.transaction.sent(token);
    let (client, ClientState { via, read_mode, .. }) = (connection.client(), &connection.state);
    let request =
        Request { client, token, via: *via, read_mode: *read_mode, at: context.now, command };
    if connection.state.tracker.is_some() {
        return tracking::submit(connection, request, context);
    }
    context.core.handle(Input::Request(request));
}
