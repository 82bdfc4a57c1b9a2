//! Command dispatch: parses a connection's input, authorizes each command, and hands it to the
//! engine, to the connection's transaction, or to the node's own commands.

use std::ops::Range;

use coracle_engine::command::{self, Command, CommandId, ReplyShape, Scope, Spec};
use coracle_engine::{Input, ReadMode, Reply, ReplySize, Request, Via};
use coracle_net::resp::Parsed;

use super::changes::Change;
use super::connection::Connection;
use super::context::Context;
use super::failure::Failure;
use super::feeds::Preparation;
use super::lifecycle::Closing;
use super::memory::ClientMemory;
use super::pubsub::{Held, Lookup, commands as pubsub};
use super::reply_queue::slot_of;
use super::state::ClientState;
use super::tracking::commands as tracking;
use super::transaction::{Step, is_end};
use super::{
    blocked, changes, client_ids, gates, keyless, large_commands, large_input, logins, muting,
    order, pops, rights, scripts, stopping,
};
use crate::access::{authorize, is_closed_by_load, refusal_by_load};
use crate::admin::{self, Outcome};
use crate::denials::Place;

/// Commands with at most this many arguments need no allocation for their argument list.
const ARGS_INLINE: usize = 8;

/// Takes the commands that `connection.input` holds. Those of its next segment have to wait for the
/// next turn.
pub(super) fn take_buffered(
    connection: &mut Connection,
    ranges: &mut Vec<Range<usize>>,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let mut input = std::mem::take(&mut connection.input);
    let consumed = take_commands(connection, input.rest(), ranges, memory, context);
    input.consume(consumed);
    connection.paused = connection.paused || (!connection.life.is_closing() && input.advance());
    connection.input = input;
}

/// Goes on with the held command of a connection and with its buffered input, as far as they may.
/// Returns whether the next turn can take more.
#[inline]
pub(super) fn take_waiting(
    connection: &mut Connection,
    ranges: &mut Vec<Range<usize>>,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> bool {
    let may_resume = |connection: &Connection, memory: &ClientMemory, context: &Context<'_>| {
        connection.paused && connection.may_resume(memory.unread_limit(), context.core)
    };
    take_held(connection, memory, context);
    large_input::update_claim(connection, context);
    if !may_resume(connection, memory, context) {
        return false;
    }
    connection.paused = false;
    take_buffered(connection, ranges, memory, context);
    take_held(connection, memory, context);
    large_input::update_claim(connection, context);
    may_resume(connection, memory, context)
}

/// Takes commands off the front of `input` until it ends or the connection is full; returns how
/// many bytes they took.
pub(super) fn take_commands(
    connection: &mut Connection,
    input: &[u8],
    ranges: &mut Vec<Range<usize>>,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> usize {
    if connection.life.has_overflow() {
        return count_refused(connection, input, ranges, memory, context);
    }
    let mut taken = 0;
    while taken < input.len() && !connection.life.is_closing() {
        if connection.is_full(memory.unread_limit(), context.core) {
            connection.paused = true;
            break;
        }
        let rest = &input[taken..];
        if connection.large.is_arriving() {
            taken += large_commands::take(connection, rest, memory, context);
            if connection.large.is_arriving() && !connection.large.is_waiting() {
                connection.missing_bytes = 1;
                break;
            }
            continue;
        }
        ranges.clear();
        connection.deliveries.command = connection.deliveries.consumed + taken as u64;
        let consumed = match connection.parse(rest, ranges) {
            Ok(Some(Parsed::Complete { consumed })) => {
                connection.calls.begin(&rest[..consumed]);
                with_args(rest, ranges, |args| execute(connection, args, memory, context));
                consumed
            }
            Ok(Some(Parsed::Quoted { consumed, args })) => {
                let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
                connection.calls.begin(&rest[..consumed]);
                execute(connection, &args, memory, context);
                consumed
            }
            Ok(Some(Parsed::Empty { consumed })) => consumed,
            Ok(Some(Parsed::Incomplete { needed_bytes })) => {
                connection.missing_bytes = needed_bytes;
                break;
            }
            Ok(None) => 0,
            Err(error) => {
                connection.answer(error.reply());
                connection.refuse();
                0
            }
        };
        connection.timeouts.progressed = true;
        taken += consumed;
    }
    connection.deliveries.consumed += taken as u64;
    taken
}

/// As [`take_commands`] after an [`overflow`](super::overflow), when commands are only counted.
#[cold]
fn count_refused(
    connection: &mut Connection,
    input: &[u8],
    ranges: &mut Vec<Range<usize>>,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> usize {
    let (mut taken, mut count) = (0, 0);
    while taken < input.len() && !connection.life.is_closing() {
        if connection.large.is_arriving() {
            taken += large_commands::take(connection, &input[taken..], memory, context);
            if connection.large.is_arriving() {
                connection.missing_bytes = 1;
                break;
            }
            continue;
        }
        ranges.clear();
        match connection.parse(&input[taken..], ranges) {
            Ok(Some(Parsed::Complete { consumed } | Parsed::Quoted { consumed, .. })) => {
                (taken, count) = (taken + consumed, count + 1);
            }
            Ok(Some(Parsed::Empty { consumed })) => taken += consumed,
            Ok(Some(Parsed::Incomplete { needed_bytes })) => {
                connection.missing_bytes = needed_bytes;
                break;
            }
            Ok(None) => {}
            Err(_) => connection.refuse(),
        }
    }
    connection.life.overflow(count);
    taken
}

/// Calls `then` with the arguments as slices.
fn with_args<T>(input: &[u8], ranges: &[Range<usize>], then: impl FnOnce(&[&[u8]]) -> T) -> T {
    let mut inline = [&[][..]; ARGS_INLINE];
    if ranges.len() <= ARGS_INLINE {
        for (slot, range) in inline.iter_mut().zip(ranges) {
            *slot = &input[range.clone()];
        }
        then(&inline[..ranges.len()])
    } else {
        let args: Vec<&[u8]> = ranges.iter().map(|range| &input[range.clone()]).collect();
        then(&args)
    }
}

/// Authorizes a command, and goes on with it or holds it until its turn.
pub(super) fn execute(
    connection: &mut Connection,
    args: &[&[u8]],
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let Some(&name) = args.first() else { return };
    let Some(spec) = command::lookup(name) else {
        return refuse_unknown(connection, args, context);
    };
    connection.state.note(spec.name, context.now);
    connection.calls.name(spec);
    if let Err(refusal) = authorize(&connection.state.user, spec, args) {
        let reply = rights::report(refusal, &connection.state, context);
        return rights::refuse(connection, spec, args, reply);
    }
    if context.monitors.recorder.is_on() {
        context.monitors.recorder.command(&connection.state, spec, args, args.len());
    }
    connection.note_for_pause(spec);
    let is_paused = context.pubsub.pauses(connection, spec, args);
    if !is_paused && muting::is_switch(connection, spec, args) {
        execute_keyless(connection, spec, args, context);
    } else if is_paused
        || (must_wait(connection, spec, context) && !tracking::is_caching(spec, args))
    {
        connection.held = Some(Held::new(spec, args));
    } else {
        execute_in_turn(connection, spec, args, memory, context);
    }
}

#[inline]
fn must_wait(connection: &Connection, spec: &Spec, context: &Context<'_>) -> bool {
    order::must_wait(connection, spec)
        || pops::is_too_late(connection, spec, context)
        || connection.script_lookup == Lookup::Open
        || changes::must_wait(spec, context)
        || connection.preparation.is_open()
}

/// Executes an authorized command, queues it, or hands it to the engine.
#[inline]
fn execute_in_turn(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    if intercept(connection, spec, args, memory, context) {
        return;
    }
    if connection.state.transaction.takes(spec) || matches!(spec.scope, Scope::Node | Scope::Script)
    {
        return execute_here(connection, spec, args, memory, context);
    }
    match command::decode_in(connection.state.selection, spec, args, context.now) {
        Ok(command) => submit_decoded(connection, spec, args, command, memory, context),
        Err(refusal) => connection.answer(refusal),
    }
}

/// Handles a command on a connection that is stopped, closed by a load or subscribed, and one of
/// pub/sub or tracking. Returns whether it did.
#[inline]
pub(super) fn intercept(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> bool {
    if connection.life.stop().is_some()
        && !tracking::is_caching(spec, args)
        && stopping::refuse(connection, spec)
    {
        return true;
    }
    if connection.state.loader != context.core.config().map.configuration().loader()
        && is_closed_by_load(spec)
    {
        refuse_by_load(connection, spec, args, memory, context);
        return true;
    }
    pubsub::intercept(connection, spec, args, context)
        || tracking::intercept(connection, spec, args, context)
}

/// Hands a command that is no part of a transaction to the engine.
#[inline]
pub(super) fn submit_decoded(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    command: Command,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    if connection.life.is_gone() && skip_for_gone(connection, spec, &command) {
        return;
    }
    if spec.id == CommandId::KvSession {
        return client_ids::ask(connection, command, context);
    }
    if spec.id == CommandId::KvOnce
        && let Err(refusal) = client_ids::check(connection, args, context)
    {
        return connection.answer(refusal);
    }
    if command.blocks() {
        connection.report_unread(context.core);
    }
    let shape = blocked::begin(connection, &command, spec, args);
    submit(connection, command, shape, memory, context);
    if pops::is_pop(spec) {
        connection.replies.note_pop();
    }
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

/// Goes on with the command that a connection holds, if it may.
fn take_held(connection: &mut Connection, memory: &mut ClientMemory, context: &mut Context<'_>) {
    if context.pubsub.pauses_held(connection) {
        // As in Redis: a client that has given up may send the command again elsewhere.
        if connection.life.is_half_closed() {
            connection.drop_held(Closing::ClientLeft);
        }
    } else if connection.large.decoding.is_some() {
        large_commands::resume(connection, memory, context);
    } else if connection.state.login_due.is_some() {
        if let Some(login) = logins::take_due(connection) {
            execute_keyless(connection, login.spec, &login.args(), context);
        }
    } else if connection.held.as_ref().is_some_and(|it| !must_wait(connection, it.spec, context))
        && let Some(held) = pubsub::release(connection, context.pubsub)
    {
        // The slow log is to name the command that was slow, and not those behind it.
        connection.calls.restart_current();
        match connection.large.parked.take() {
            Some((args, count)) => large_commands::begin(connection, args, count, memory, context),
            None => execute_in_turn(connection, held.spec, &held.args(), memory, context),
        }
        if connection.held.is_none() {
            connection.script_lookup = Lookup::None;
            connection.preparation = Preparation::None;
        }
    }
}

#[cold]
fn refuse_by_load(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let is_open = connection.state.transaction.queued().is_some();
    if is_open && matches!(spec.id, CommandId::Exec | CommandId::KvOnce) {
        // The client takes its transaction for ended, so it must be discarded.
        connection.state.transaction.refused();
        take_into_transaction(connection, spec, args, memory, context);
    } else {
        connection.refuse_command(refusal_by_load(connection.state.loader));
    }
}

fn refuse_unknown(connection: &mut Connection, args: &[&[u8]], context: &Context<'_>) {
    if is_http(args[0]) {
        let (core, client) = (context.me.core.0, &connection.state.peer);
        tracing::warn!(target: "net", core, client, "client closed: it speaks HTTP");
        connection.life.close(Closing::BadInput);
    } else {
        connection.refuse_command(command::unknown_command(args));
    }
}

/// Executes a command that concerns a transaction, a script or the node itself.
fn execute_here(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    if spec.scope == Scope::Script {
        return scripts::execute(connection, spec, args, memory, context);
    }
    if connection.state.transaction.takes(spec) {
        return take_into_transaction(connection, spec, args, memory, context);
    }
    if !spec.accepts(args.len()) {
        return connection.refuse_command(command::wrong_arity(spec));
    }
    if !logins::hold(connection, spec, args, context) {
        execute_keyless(connection, spec, args, context);
    }
}

/// Executes a command that concerns the node itself.
fn execute_keyless(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    context: &mut Context<'_>,
) {
    let order = connection.state.order;
    let outcome = keyless::execute(spec, args, &mut connection.state, context);
    if connection.state.order != order {
        context.core.set_pipeline_order(connection.client(), connection.state.order);
    }
    if !spec.has_flag("fast") {
        connection.calls.read_clock();
    }
    connection.update_limits();
    match outcome {
        Outcome::Reply(reply) => {
            stopping::stop_if_failed(connection, None, &reply);
            connection.answer(reply);
        }
        Outcome::ReplyThenClose(reply) => {
            if spec.id == CommandId::Quit {
                connection.report_unread(context.core);
                context.core.acknowledge(connection.client());
            }
            connection.answer(reply);
            connection.life.close(Closing::Quit);
        }
        Outcome::Engine(command) => {
            let (client, token) = (connection.client(), connection.expect(ReplyShape::Plain, 0));
            if command.is_keyspace_wide() {
                connection.replies.note_wait();
            }
            // It has no slot that a client could be redirected to.
            let (via, read_mode, at) = (Via::Plain, ReadMode::Leader, context.now);
            let request = Request { client, token, via, read_mode, at, command };
            context.core.handle(Input::Request(request));
        }
        Outcome::UserChange(change) => {
            let sender = connection.state.user.user().cloned().expect("it was authorized");
            let waiter = (connection.expect_exclusive(), None);
            changes::begin(waiter, Change::Users(change, sender), context);
        }
        Outcome::SettingsChange(change) => {
            let waiter = (connection.expect_exclusive(), None);
            changes::begin(waiter, Change::Settings(change), context);
        }
        Outcome::Monitor => context.monitors.add(connection),
        Outcome::Pause(change) => {
            context.pubsub.change_pause(connection.expect_exclusive(), change, context.now);
        }
        Outcome::CoreQuery(query) => {
            let token = connection.expect_exclusive();
            if !context.shared.core_queries().ask(query, context.me.core, token) {
                connection.reply(token, admin::CoreQueries::refusal());
            }
        }
    }
}

/// Gives a command to the transaction of the connection.
pub(super) fn take_into_transaction(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    if is_end(spec, args)
        && let Err(refusal) = rights::authorize_keyless(&mut connection.state, context)
    {
        return connection.answer(refusal);
    }
    // Redis has many more settings, and after the commit it would be too late to refuse one.
    if spec.id == CommandId::Config
        && args.get(1).is_some_and(|it| it.eq_ignore_ascii_case(b"set"))
        && let Some(refusal) =
            keyless::with_view(context, |view| admin::config_refusal(&args[2..], view))
    {
        return connection.refuse_command(refusal);
    }
    if connection.state.transaction.lacks_watch() && is_end(spec, args) {
        // Its error is `EXECABORT`, but like a refused write it may succeed if it is sent again.
        stopping::stop(connection, None);
    }
    match connection.state.transaction.take(connection.state.caller(), spec, args, context.now) {
        Step::Answer(reply) => {
            if connection.state.transaction.queued().is_some() {
                connection.calls.queued();
            }
            stopping::stop_if_failed(connection, None, &reply);
            keyless::complete(connection, None, reply, context);
        }
        Step::Submit(command) => {
            submit_step(connection, command, ReplyShape::Plain, memory, context);
        }
        Step::Execute(exec) if connection.limits.is_large(exec.arguments, exec.bytes) => {
            large_commands::begin_exec(connection, exec, spec, args, context.now);
        }
        Step::Execute(exec) => {
            let built = exec.build(&connection.state.user, context.now);
            submit_exec(connection, spec, args, built, memory, context);
        }
    }
}

/// Hands a transaction to the engine. The arguments are those of the command that has ended it.
pub(super) fn submit_exec(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    built: Result<(Command, ReplyShape), Failure>,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let checked = built.and_then(|built| {
        if spec.id == CommandId::KvOnce && connection.life.stop().is_none() {
            client_ids::check(connection, args, context)?;
        }
        Ok(built)
    });
    match checked {
        Ok((command, shape)) => submit_step(connection, command, shape, memory, context),
        Err(failure) => {
            let reply = rights::explain(failure, Place::Transaction, &connection.state, context);
            keyless::complete(connection, None, reply, context);
        }
    }
}

/// Hands a command of the connection's transaction to the engine, unless its pipeline is stopped.
fn submit_step(
    connection: &mut Connection,
    command: Command,
    shape: ReplyShape,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    if connection.life.stop().is_none() {
        return submit(connection, command, shape, memory, context);
    }
    let token = connection.expect(ReplyShape::Plain, 0);
    connection.state.transaction.sent(token);
    keyless::complete(connection, Some(token), Reply::stopped(), context);
}

/// Whether a line is an HTTP `Host:` header or begins a `POST`. This guards against cross-protocol
/// scripting: a web page can make a browser send commands in a body, so nothing after such a line
/// may be executed.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"host:") || name.eq_ignore_ascii_case(b"post")
}

/// Hands a command to the engine, where it waits until its reply of this shape has room.
pub(super) fn submit(
    connection: &mut Connection,
    command: Command,
    shape: ReplyShape,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    if !connection.state.no_touch {
        context.key_stats.note(&command, connection.large.bytes > 0, context.now);
    }
    let before = connection.replies.room().bytes();
    // To look up all keys of a large command would take too long. The engine asks for more room.
    let size = match connection.large.bytes {
        1.. if !command.blocks() => ReplySize::known(connection.limits.long),
        _ => context.core.reply_size(&command),
    };
    let token = connection.expect_sized(shape, size);
    memory.add(connection, connection.replies.room().bytes() - before);
    if connection.replies.gate().is_some() {
        gates::reserve_or_close(connection, memory, context.core);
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
    let proposals = context.core.proposals();
    context.core.handle(Input::Request(request));
    if context.core.proposals() > proposals {
        context.trace.proposed(token, slot_of(token));
    }
}
