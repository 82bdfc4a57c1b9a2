//! `FUNCTION` and `FCALL` on a connection: when they wait, and who executes them.

use coracle_engine::command::{Command, CommandId};
use coracle_engine::{Reply, Via};

use super::refusals;
use super::waiting::{Begun, Preparation, Progress, Reason};
use crate::access::refusal_by_load;
use crate::admin::waits_for_cores;
use crate::audit::Entry;
use crate::call::Call;
use crate::clients::changes::library_checks;
use crate::clients::changes::{self, Author};
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::failure::Failure;
use crate::scripts::{FunctionCall, Request, Task};

/// The outer error is a wait, and the inner one a refusal.
type Prepared<T = ()> = Result<Result<T, Failure>, Reason>;

/// Executes `FUNCTION` outside of a transaction.
pub(crate) fn manage(
    connection: &mut Connection,
    call: &Call<'_>,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Begun {
    if let Err(failure) = prepare(connection, call, progress, context)? {
        refusals::refuse(connection, call, failure, context);
    } else if !is_change(call) || context.core.document_refusal().is_some() {
        connection.answer(answer(call, context));
    } else {
        match Request::parse(call) {
            Ok(request) => begin_change(connection, call, request, context),
            Err(refusal) => connection.answer(refusal),
        }
    }
    Ok(())
}

/// The reply to a `FUNCTION` that waits for nothing more, also in a transaction.
pub(crate) fn answer(call: &Call<'_>, context: &Context<'_>) -> Reply {
    if !is_change(call) {
        return context.shared.scripts.report(call);
    }
    // This is `FLUSH`. Test suites send it before they begin, also where no library can be stored.
    match Request::parse(call) {
        Ok(_) if context.core.document_refusal().is_some() => Reply::OK,
        Ok(_) => waits_for_cores(),
        Err(refusal) => refusal,
    }
}

/// Decodes an `FCALL` that is neither queued nor large.
pub(crate) fn decode(
    connection: &Connection,
    call: &Call<'_>,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Prepared<Command> {
    let libraries = context.shared.scripts.libraries().current();
    let function = FunctionCall::new(&libraries, call.spec, call.args);
    let prepared = prepare_call(connection, function.is_known(), progress, context)?;
    Ok(prepared.and_then(|()| function.decode(connection.state.caller())))
}

/// Decides whether a `FUNCTION` or `FCALL` may be executed or queued now.
pub(crate) fn prepare(
    connection: &Connection,
    call: &Call<'_>,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Prepared {
    let (state, loader) = (&connection.state, context.core.config().map.configuration().loader());
    if let Some(refusal) = context.core.document_refusal() {
        use CommandId::{Function, FunctionFlush, FunctionHelp, FunctionList};
        let needs_none = matches!(call.id, Function | FunctionFlush | FunctionHelp | FunctionList);
        return Ok(if needs_none { Ok(()) } else { Err(Failure::Limit(refusal)) });
    }
    match call.id {
        CommandId::FCall | CommandId::FCallRo => {
            let is_known =
                context.shared.scripts.libraries().current().find(call.args[1]).is_some();
            prepare_call(connection, is_known, progress, context)
        }
        CommandId::FunctionList | CommandId::FunctionDump => {
            await_newest(connection, progress, context)
        }
        _ if !is_change(call) => Ok(Ok(())),
        _ if state.transaction.is_open() => Ok(Err(Failure::Limit(waits_for_cores()))),
        _ if state.loader != loader => Ok(Err(refusal_by_load(state.loader).into())),
        _ => Ok(Ok(())),
    }
}

fn prepare_call(
    connection: &Connection,
    is_known: bool,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Prepared {
    if let Some(refusal) = context.core.document_refusal() {
        return Ok(Err(Failure::Limit(refusal)));
    }
    if is_known && !context.shared.library_sync.is_in_doubt() {
        return Ok(Ok(()));
    }
    await_newest(connection, progress, context)
}

/// Has a command wait, once, until the node has the newest libraries.
fn await_newest(
    connection: &Connection,
    progress: &Progress,
    context: &mut Context<'_>,
) -> Prepared {
    match progress.preparation {
        Preparation::None => {
            library_checks::begin((connection.slot(), connection.state.id), context);
            Err(Reason::Libraries)
        }
        Preparation::Done => Ok(Ok(())),
        _ => Ok(Err(Failure::Limit(Reply::error(
            "TRYAGAIN this node cannot tell whether it has the newest libraries of functions: that \
             needs a majority of the controller's nodes; see 'coracle ctl status'",
        )))),
    }
}

fn begin_change(
    connection: &mut Connection,
    call: &Call<'_>,
    request: Request,
    context: &mut Context<'_>,
) {
    // Exclusive, because the next command may call a function.
    let (token, state) = (connection.expect_exclusive(), &connection.state);
    let author =
        Author { entry: Entry::of(call, state), is_cluster_client: state.via == Via::Core };
    match request {
        Request::Sources(sources) => {
            context.changes.authors.insert(token, author);
            context.script_tasks.push(Task::Describe(token, sources));
        }
        Request::Change(change) => changes::begin_for_libraries(token, change, author, context),
    }
}

const fn is_change(call: &Call<'_>) -> bool {
    use CommandId::{FunctionDelete, FunctionFlush, FunctionLoad, FunctionRestore};
    matches!(call.id, FunctionLoad | FunctionRestore | FunctionDelete | FunctionFlush)
}
