//! Gives admitted commands to the transaction of their connection, and that to the engine.
//!
//! Not here: what a transaction keeps (`transaction`), and its commands without keys (`keyless`).

use coracle_engine::Reply;
use coracle_engine::command::{Command, CommandId, InMulti, ReplyShape, Scope};

use super::on_keys::submit;
use super::waiting::{Begun, Body, Progress};
use super::{client_ids, functions, keyless, refusals, scripts};
use crate::access::authorize;
use crate::admin;
use crate::call::Call;
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::key_events::preparation;
use crate::clients::large;
use crate::clients::lifecycle::StopsAt;
use crate::clients::lifecycle::stopping;
use crate::clients::memory::budget::ClientMemory;
use crate::clients::pubsub::commands as pubsub;
use crate::clients::transaction::Step;
use crate::failure::Failure;
use crate::scripts::{Action, Task};

/// Queues a command.
pub(crate) fn queue(
    connection: &mut Connection,
    call: &Call<'_>,
    progress: &mut Progress,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> Begun {
    let (caller, now) = (connection.state.caller(), context.now);
    let take = |it: &mut Connection, call: &Call<'_>| it.state.transaction.take(caller, call, now);
    let step = if progress.body.is_some() {
        let Body::Queued(validated) = large::commands::decode(connection, call, progress, context)?
        else {
            unreachable!("no transaction ends while a command waits")
        };
        validated.and_then(|it| connection.state.transaction.push_validated(caller, call, it))
    } else if matches!(call.spec.id, CommandId::Function | CommandId::FCall | CommandId::FCallRo) {
        functions::check(connection, call, context).and_then(|()| take(connection, call))
    } else if call.treatment.in_multi != InMulti::Committed {
        scripts::look_up(connection, call, progress, context)?;
        // A queued `EVALSHA` looks for its script at once, so a queued load caches it at once.
        if call.id == CommandId::ScriptLoad
            && let Action::Load(body) = context.shared.scripts.manage(call)
        {
            connection.state.transaction.push_ahead(call).map(|()| Step::Load(body))
        } else {
            check_keyless(connection, call, context).and_then(|()| take(connection, call))
        }
    } else if call.spec.scope == Scope::Script {
        scripts::with_text(connection, call, progress, context, take)?
    } else {
        take(connection, call)
    };
    follow(step, connection, call, progress, memory, context)
}

/// Executes a command that begins, ends or prepares a transaction.
pub(crate) fn control(
    connection: &mut Connection,
    call: &Call<'_>,
    progress: &mut Progress,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> Begun {
    if let Some(Body::Exec(built)) = large::commands::take_body(progress) {
        submit_exec(connection, call, built, memory, context);
        return Ok(());
    }
    let mut checked = Ok(());
    if connection.state.transaction.is_ended_by(call) {
        checked = preparation::for_subscriptions(connection, call, progress, context)?
            .and_then(|()| check_end(connection, context));
    }
    let state = &mut connection.state;
    let step = checked.and_then(|()| state.transaction.take(state.caller(), call, context.now));
    follow(step, connection, call, progress, memory, context)
}

/// After the commit it would be too late to refuse a command without keys.
fn check_keyless(
    connection: &Connection,
    call: &Call<'_>,
    context: &Context<'_>,
) -> Result<(), Failure> {
    if call.spec.is_pubsub() {
        return pubsub::check(call, &connection.state, context.pubsub);
    }
    // Redis has many more settings.
    let refusal = || keyless::with_view(context, |view| admin::config_refusal(call.rest(), view));
    (call.id == CommandId::ConfigSet)
        .then(refusal)
        .flatten()
        .map_or(Ok(()), |it| Err(Failure::Limit(it)))
}

/// Checks the commands without keys together, and their rights again, which may have changed.
fn check_end(connection: &mut Connection, context: &Context<'_>) -> Result<(), Failure> {
    let state = &connection.state;
    pubsub::check_transaction(state, context.pubsub).map_err(Failure::Limit)?;
    for kept in state.transaction.keyless_calls().take_while(|_| !state.user.has_all_rights()) {
        kept.lend(|call| authorize(&state.user, call.spec, call.args))?;
    }
    if state.transaction.lacks_watch() {
        // Its error is `EXECABORT`, but like a refused write it may succeed if it is sent again.
        stopping::stop(connection, None, StopsAt::NextCommand);
    }
    Ok(())
}

fn follow(
    step: Result<Step, Failure>,
    connection: &mut Connection,
    call: &Call<'_>,
    progress: &mut Progress,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> Begun {
    match step {
        Err(failure) => refusals::refuse(connection, call, failure, context),
        Ok(Step::Answer(reply)) => {
            if connection.state.transaction.is_open() {
                connection.calls.queued();
            }
            connection.answer(reply);
        }
        Ok(Step::Submit(command)) => {
            submit(connection, command, ReplyShape::Plain, memory, context);
        }
        Ok(Step::Load(body)) => {
            let token = connection.expect_exclusive();
            connection.state.transaction.sent(token);
            context.script_tasks.push(Task::Load(token, body));
        }
        Ok(Step::Execute(exec)) if exec.is_empty() => {
            connection.state.transaction.end();
            keyless::complete(connection, None, Reply::Array(Vec::new()), context);
        }
        Ok(Step::Execute(exec)) if connection.limits.is_large(exec.arguments, exec.bytes) => {
            return Err(large::commands::build(connection, exec, progress, context.now));
        }
        Ok(Step::Execute(exec)) => {
            let built =
                exec.build(&connection.state.user, context.shared.scripts.libraries(), context.now);
            submit_exec(connection, call, built, memory, context);
        }
    }
    Ok(())
}

/// Hands a transaction to the engine. `call` has ended it.
fn submit_exec(
    connection: &mut Connection,
    call: &Call<'_>,
    built: Result<(Command, ReplyShape), Failure>,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let checked = built.and_then(|built| {
        if call.id == CommandId::KvOnce {
            client_ids::check(connection, call.args, context).map_err(Failure::Limit)?;
        }
        Ok(built)
    });
    match checked {
        Ok((command, shape)) => {
            connection.state.transaction.end();
            submit(connection, command, shape, memory, context);
            connection.output.await_exec(connection.replies.len());
        }
        Err(failure) => refusals::refuse(connection, call, failure, context),
    }
}
