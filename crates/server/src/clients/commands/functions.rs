//! `FUNCTION` and `FCALL` on a connection: when they are refused, and who executes them.

use coracle_engine::command::{Command, CommandId};
use coracle_engine::{Reply, Via};

use super::refusals;
use crate::access::refusal_by_load;
use crate::admin::waits_for_cores;
use crate::audit::Entry;
use crate::call::Call;
use crate::clients::changes::{self, Author};
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::failure::Failure;
use crate::scripts::{FunctionCall, Request, Task};

/// Executes `FUNCTION` outside of a transaction.
pub(crate) fn manage(connection: &mut Connection, call: &Call<'_>, context: &mut Context<'_>) {
    if let Err(failure) = check(connection, call, context) {
        refusals::refuse(connection, call, failure, context);
    } else if !is_change(call) || context.core.document_refusal().is_some() {
        connection.answer(answer(call, context));
    } else {
        match Request::parse(call) {
            Ok(request) => begin_change(connection, call, request, context),
            Err(refusal) => connection.answer(refusal),
        }
    }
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
    context: &Context<'_>,
) -> Result<Command, Failure> {
    check(connection, call, context)?;
    let libraries = context.shared.scripts.libraries().current();
    FunctionCall::new(&libraries, call.spec, call.args).decode(connection.state.caller())
}

/// Decides whether a `FUNCTION` or `FCALL` may be executed or queued.
pub(crate) fn check(
    connection: &Connection,
    call: &Call<'_>,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let (state, loader) = (&connection.state, context.core.config().map.configuration().loader());
    if let Some(refusal) = context.core.document_refusal() {
        use CommandId::{Function, FunctionFlush, FunctionHelp, FunctionList};
        let needs_none = matches!(call.id, Function | FunctionFlush | FunctionHelp | FunctionList);
        return if needs_none { Ok(()) } else { Err(Failure::Limit(refusal)) };
    }
    match () {
        () if !is_change(call) => Ok(()),
        () if state.transaction.is_open() => Err(Failure::Limit(waits_for_cores())),
        () if state.loader != loader => Err(refusal_by_load(state.loader).into()),
        () => Ok(()),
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
