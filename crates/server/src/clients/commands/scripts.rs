//! `SCRIPT` on a connection, and the texts for `EVAL` and its variants.

use coracle_engine::Reply;

use super::waiting::{Begun, Preparation, Progress, Reason};
use crate::call::Call;
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::failure::Failure;
use crate::scripts::{self, Action, Task};

/// Executes `SCRIPT` outside of a transaction.
pub(crate) fn manage(
    connection: &mut Connection,
    call: &Call<'_>,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Begun {
    look_up(connection, call, progress, context)?;
    let action = context.shared.scripts.manage(call);
    if matches!(action, Action::FlushOthers) {
        crate::audit::Entry::of(call, &connection.state).log("scripts are flushed");
    }
    match action {
        Action::Answer(reply) => connection.answer(reply),
        Action::FlushOthers if context.pubsub.shares_scripts() => {
            context.pubsub.flush_scripts(Some(connection.expect_exclusive()));
        }
        Action::FlushOthers => connection.answer(Reply::OK),
        // Exclusive, because the next command may name the script.
        Action::Load(body) => {
            context.script_tasks.push(Task::Load(connection.expect_exclusive(), body));
        }
    }
    Ok(())
}

/// Lends out a call with the text of its script, or with a reference to that.
pub(crate) fn with_text<T>(
    connection: &mut Connection,
    call: &Call<'_>,
    progress: &Progress,
    context: &mut Context<'_>,
    then: impl FnOnce(&mut Connection, &Call<'_>) -> Result<T, Failure>,
) -> Result<Result<T, Failure>, Reason> {
    let (sha, body) = match context.shared.scripts.resolve(call.spec, call.args) {
        Ok(cached) => cached,
        Err(refusal) => {
            look_up(connection, call, progress, context)?;
            if !connection.state.transaction.is_open() {
                return Ok(Err(refusal));
            }
            let args = &scripts::unresolved(call.spec, call.args);
            return Ok(then(connection, &Call { args, ..*call }));
        }
    };
    connection.release_scripts();
    let reference = connection.state.scripts.reference(sha, &body);
    let mut args = call.args.to_vec();
    args[1] = reference.as_deref().unwrap_or(&body);
    Ok(then(connection, &Call { args: &args, ..*call }))
}

/// Has a command wait, once, while the other nodes are asked for the scripts that it names and this
/// one lacks.
pub(crate) fn look_up(
    connection: &Connection,
    call: &Call<'_>,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Begun {
    if progress.preparation != Preparation::None || !context.pubsub.shares_scripts() {
        return Ok(());
    }
    let missing = context.shared.scripts.missing(call);
    if missing.is_empty() {
        return Ok(());
    }
    context.pubsub.look_up_scripts(&missing, (connection.slot(), connection.state.id));
    Err(Reason::ScriptLookup)
}
