//! The work on commands and transactions that are too large for a turn. Threads authorize and
//! decode them, while they wait like any other command.
//!
//! Not here: any rule on whether or when they run (`admission`).

use std::mem;

use coracle_engine::command::{CommandId, InMulti, MESSAGE_BYTES_MAX, Scope, Spec, lookup};
use coracle_engine::{Reply, WallMillis};
use coracle_net::resp::Limits;

use super::Finished;
use crate::access::authorize;
use crate::call::Call;
use crate::clients::commands::functions;
use crate::clients::commands::scripts::look_up;
use crate::clients::commands::waiting::{Body, Progress, Reason, Returned};
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::packed::Packed;
use crate::clients::transaction::exec::{self, Exec};
use crate::clients::transaction::{Cost, Transaction};
use crate::failure::Failure;
use crate::scripts::{self, FunctionCall, is_function_call};
use crate::shared::Shared;

/// The core keeps so many arguments of such a command, and so many bytes of each: enough for its
/// name, the numbers of `KV.ONCE`, the digest of its script, and the shape of its reply.
const HEAD_COUNT: usize = 16;
const HEAD_BYTES: usize = 128;

pub(crate) fn abridge(args: &Packed) -> Packed {
    let starts = args.first(HEAD_COUNT).into_iter().map(|arg| &arg[..arg.len().min(HEAD_BYTES)]);
    Packed::of(&starts.collect::<Vec<_>>())
}

/// Whether the handler of a command only needs it decoded.
pub(crate) fn is_for_threads(call: &Call<'_>, transaction: &Transaction) -> bool {
    call.treatment.in_multi == InMulti::Committed
        && call.spec.scope != Scope::Keyspace
        && !(call.id == CommandId::KvOnce && transaction.is_open())
}

/// The arguments of a command that only a core can execute, unless they would take it too long.
pub(crate) fn on_core<'a>(call: &Call<'_>, args: &'a Packed) -> Result<Vec<&'a [u8]>, Failure> {
    let Call { spec, count, .. } = *call;
    let Limits { args_max, command_bytes_max, .. } = Limits::DEFAULT;
    let args = if count <= args_max { args.first(count) } else { Vec::new() };
    let lengths = args.iter().map(|arg| arg.len());
    let limit = match () {
        () if count > args_max => format!("{args_max} arguments"),
        () if lengths.clone().any(|it| it > MESSAGE_BYTES_MAX) => {
            format!("{MESSAGE_BYTES_MAX} bytes in an argument")
        }
        () if lengths.sum::<usize>() > command_bytes_max => format!("{command_bytes_max} bytes"),
        () => return Ok(args),
    };
    Err(Failure::Limit(Reply::Error(format!("ERR '{}' may have at most {limit}", spec.name))))
}

pub(crate) fn take_body(progress: &mut Progress) -> Option<Body> {
    progress.body.as_mut().map(|body| mem::replace(&mut **body, Body::Gone))
}

/// Has a thread check the rights to all its arguments.
pub(crate) fn authorize_elsewhere(connection: &Connection, progress: &mut Progress) {
    let Some(Body::Arguments(packed, _)) = take_body(progress) else {
        unreachable!("admission has seen the arguments")
    };
    let (user, generation) = (connection.state.user.clone(), connection.state.rights_generation);
    run_elsewhere(connection, move |_| {
        let args = packed.first(usize::MAX);
        let spec = lookup(args[0]).expect("it was looked up");
        let denial = authorize(&user, spec, &args).err().map(Failure::from);
        let authorized_at = denial.is_none().then_some(generation);
        Returned { body: Body::Arguments(packed, denial), authorized_at }
    });
}

/// Returns the command as a thread has decoded it, for the open transaction if there is one.
#[cold]
pub(crate) fn decode(
    connection: &Connection,
    call: &Call<'_>,
    progress: &mut Progress,
    context: &mut Context<'_>,
) -> Result<Body, Reason> {
    look_up(connection, call, progress, context)?;
    if is_function_call(call.spec)
        && let Err(failure) = functions::check(connection, call, context)
    {
        let is_queued = connection.state.transaction.is_open();
        return Ok(if is_queued {
            Body::Queued(Err(failure))
        } else {
            Body::Command(Err(failure))
        });
    }
    let packed = match take_body(progress).expect("it is large") {
        Body::Arguments(packed, _) => packed,
        decoded => return Ok(decoded),
    };
    let (transaction, spec, now) = (&connection.state.transaction, call.spec, context.now);
    let (caller, is_queued) =
        (transaction.caller(connection.state.caller()), transaction.is_open());
    run_elsewhere(connection, move |shared| {
        let body = if is_queued {
            let validated = with_text(spec, &packed, true, shared, |args| {
                let cost = Cost::of(args, &exec::decode_queued(caller, spec, args, now)?);
                Ok((has_text(spec).then(|| Packed::of(args)), cost))
            });
            Body::Queued(validated.map(|(with_text, cost)| (with_text.unwrap_or(packed), cost)))
        } else if is_function_call(spec) {
            let (libraries, args) =
                (shared.scripts.libraries().current(), packed.first(usize::MAX));
            Body::Command(FunctionCall::new(&libraries, spec, &args).decode(caller))
        } else {
            let decode = |args: &[&[u8]]| exec::decode(caller, spec, args, now);
            Body::Command(with_text(spec, &packed, false, shared, decode))
        };
        Returned { body, authorized_at: None }
    });
    Err(Reason::Decoding)
}

/// Has a thread make one command of a large transaction.
pub(crate) fn build(
    connection: &mut Connection,
    exec: Box<Exec>,
    progress: &mut Progress,
    now: WallMillis,
) -> Reason {
    let user = connection.state.user.clone();
    (connection.large.bytes, progress.body) = (exec.bytes, Some(Box::new(Body::Gone)));
    run_elsewhere(connection, move |shared| Returned {
        body: Body::Exec(exec.build(&user, shared.scripts.libraries(), now)),
        authorized_at: None,
    });
    Reason::Decoding
}

/// Settles the memory of a command that has begun, or was refused.
#[cold]
pub(crate) fn finish(connection: &mut Connection, body: Box<Body>) {
    let last = connection.replies.next_sequence().saturating_sub(1);
    // The claim covers the command until it is answered, so the next one has to wait.
    if connection.large.claimed_bytes() > 0
        && !connection.blocking.is_blocked()
        && connection.replies.is_unanswered(last)
    {
        connection.replies.make_exclusive();
    } else {
        connection.large.bytes = 0;
    }
    if !matches!(*body, Body::Gone) {
        connection.offload.free(body);
    }
}

fn run_elsewhere(connection: &Connection, work: impl FnOnce(&Shared) -> Returned + Send + 'static) {
    let (slot, id) = (connection.slot(), connection.state.id);
    connection.offload.run(move |shared| Finished::Command(slot, id, work(shared)));
}

/// Whether a command has the text of a script, or its digest.
fn has_text(spec: &Spec) -> bool {
    spec.scope == Scope::Script && !is_function_call(spec)
}

/// Lends out all arguments, with the text of a script in place of its digest.
fn with_text<T>(
    spec: &Spec,
    packed: &Packed,
    is_queued: bool,
    shared: &Shared,
    then: impl FnOnce(&[&[u8]]) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let (body, mut args) = (&mut None, packed.first(usize::MAX));
    if has_text(spec) {
        match shared.scripts.resolve(spec, &args) {
            Ok((_, text)) => args[1] = body.insert(text),
            Err(_) if is_queued => args = scripts::unresolved(spec, &args),
            Err(refusal) => return Err(refusal),
        }
    }
    then(&args)
}
