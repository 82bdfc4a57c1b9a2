//! Dispatch of `EVAL`, its variants, and `SCRIPT` on a connection.

use coracle_engine::Reply;
use coracle_engine::command::{CommandId, ReplyShape, Spec};

use super::connection::Connection;
use super::context::Context;
use super::dispatch::{submit, take_into_transaction};
use super::memory::ClientMemory;
use super::pubsub::{Held, Lookup};
use crate::scripts::{self, Action, Task};

/// Executes a command of [`Scope::Script`](coracle_engine::command::Scope::Script), or queues it.
pub(super) fn execute(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let is_queued = connection.state.transaction.takes(spec);
    if spec.id == CommandId::Script {
        if hold_for_lookup(connection, spec, args, context) {
            return;
        }
        if is_queued {
            // A queued `EVALSHA` looks for its script at once, so a queued load caches it at once.
            if args.get(1).is_some_and(|name| name.eq_ignore_ascii_case(b"load"))
                && let Action::Load(body) = context.shared.scripts().manage(spec, args)
            {
                if let Err(refusal) = connection.state.transaction.push_ahead(spec, args) {
                    return connection.answer(refusal);
                }
                let token = connection.expect_exclusive();
                connection.state.transaction.sent(token);
                return context.script_tasks.push(Task::Load(token, body));
            }
            return take_into_transaction(connection, spec, args, memory, context);
        }
        return match context.shared.scripts().manage(spec, args) {
            Action::Answer(reply) => connection.answer(reply),
            Action::FlushOthers if context.pubsub.shares_scripts() => {
                context.pubsub.flush_scripts(Some(connection.expect_exclusive()));
            }
            Action::FlushOthers => connection.answer(Reply::OK),
            // Exclusive, because the next command may name the script.
            Action::Load(body) => {
                context.script_tasks.push(Task::Load(connection.expect_exclusive(), body));
            }
        };
    }
    let (sha, body) = match context.shared.scripts().resolve(spec, args) {
        Ok(cached) => cached,
        Err(_) if hold_for_lookup(connection, spec, args, context) => return,
        Err(_) if is_queued => {
            let args = scripts::unresolved(spec, args);
            return take_into_transaction(connection, spec, &args, memory, context);
        }
        Err(refusal) => return connection.refuse_command(refusal),
    };
    connection.release_scripts();
    let reference = connection.state.scripts.reference(sha, &body);
    let mut args = args.to_vec();
    args[1] = reference.as_deref().unwrap_or(&body);
    if is_queued {
        return take_into_transaction(connection, spec, &args, memory, context);
    }
    match scripts::decode(connection.state.caller(), spec, &args) {
        Ok(command) => submit(connection, command, ReplyShape::Plain, memory, context),
        Err(refusal) => connection.answer(refusal),
    }
}

/// Holds a command while the other nodes are asked for the scripts that it names and this one
/// lacks. Returns whether it did.
pub(super) fn hold_for_lookup(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    context: &mut Context<'_>,
) -> bool {
    if connection.script_lookup == Lookup::Answered || !context.pubsub.shares_scripts() {
        return false;
    }
    let missing = context.shared.scripts().missing(spec, args);
    if !missing.is_empty() {
        (connection.held, connection.script_lookup) = (Some(Held::new(spec, args)), Lookup::Open);
        context.pubsub.look_up_scripts(&missing, (connection.slot(), connection.state.id));
    }
    !missing.is_empty()
}
