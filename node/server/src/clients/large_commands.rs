//! Commands and transactions that are too large for a turn. A thread authorizes and decodes them,
//! and their connection takes no other command meanwhile.

use std::mem;

use coracle_engine::command::{self, Command, CommandId, MESSAGE_BYTES_MAX, Scope, Spec};
use coracle_engine::{Reply, WallMillis};
use coracle_net::resp::Limits;

use super::connection::Connection;
use super::context::Context;
use super::exec::{self, Exec};
use super::failure::Failure;
use super::large_state::{Decoded, Decoding, Finished, Outcome};
use super::memory::ClientMemory;
use super::packed::Packed;
use super::pubsub::Held;
use super::transaction::Cost;
use super::{dispatch, large_input, order, rights};
use crate::access::{Caller, Identity, authorize};
use crate::denials::Place;
use crate::scripts;
use crate::shared::Shared;

/// The core keeps so many arguments of such a command, and so many bytes of each: enough for its
/// name, the numbers of `KV.ONCE`, and the shape of its reply.
const HEAD_COUNT: usize = 16;
const HEAD_BYTES: usize = 128;

/// Takes bytes of the arriving command off the front of `input`, and goes on with the command if it
/// is complete. Returns how many they are.
#[cold]
pub(super) fn take(
    connection: &mut Connection,
    input: &[u8],
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> usize {
    let (taken, complete) = large_input::take(connection, input, context);
    if let Some((args, count)) = complete {
        begin(connection, args, count, memory, context);
    }
    taken
}

/// Goes on with a command of `count` arguments that has arrived.
pub(super) fn begin(
    connection: &mut Connection,
    args: Packed,
    count: usize,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let (head, bytes) = (abridged(&args.first(HEAD_COUNT)), mem::take(&mut connection.large.bytes));
    let Some(spec) = command::lookup(head[0]) else {
        return dispatch::execute(connection, &head, memory, context);
    };
    connection.calls.name(spec);
    let transaction = &connection.state.transaction;
    let is_queued = transaction.takes(spec);
    let is_decoded = match spec.scope {
        Scope::Data => !(is_queued && spec.id == CommandId::KvOnce),
        Scope::Script => spec.id != CommandId::Script,
        _ => false,
    };
    if !is_decoded {
        return match on_core(spec, &args, count) {
            Ok(args) => dispatch::execute(connection, &args, memory, context),
            Err(refusal) => connection.refuse_command(refusal),
        };
    }
    let (caller, now) = (transaction.caller(connection.state.caller()), context.now);
    connection.state.note(spec.name, now);
    connection.large.bytes = bytes;
    connection.note_for_pause(spec);
    if super::scripts::hold_for_lookup(connection, spec, &head, context) {
        connection.held.iter_mut().for_each(|held| held.is_abridged = true);
        connection.large.parked = Some((args, count));
        return;
    }
    let (head, user) = (Held::new(spec, &head), connection.state.user.clone());
    decode_elsewhere(connection, head, Some(count), move |shared| {
        let call = Call { spec, user, caller, now, is_queued };
        match is_queued {
            true => Outcome::Queued(call.validate(args, shared)),
            false => Outcome::Command(call.with_decoded(&args, shared, |_, command| command)),
        }
    });
}

/// Goes on with a large transaction that the command with these arguments has ended.
pub(super) fn begin_exec(
    connection: &mut Connection,
    exec: Box<Exec>,
    spec: &'static Spec,
    args: &[&[u8]],
    now: WallMillis,
) {
    let (head, user) = (Held::new(spec, &abridged(args)), connection.state.user.clone());
    connection.large.bytes = exec.bytes;
    decode_elsewhere(connection, head, None, move |_| Outcome::Exec(exec.build(&user, now)));
}

fn abridged<'a>(args: &[&'a [u8]]) -> Vec<&'a [u8]> {
    args.iter().take(HEAD_COUNT).map(|arg| &arg[..arg.len().min(HEAD_BYTES)]).collect()
}

/// The arguments of a command that only a core can execute, unless they would take it too long.
fn on_core<'a>(spec: &Spec, args: &'a Packed, count: usize) -> Result<Vec<&'a [u8]>, Reply> {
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
    Err(Reply::Error(format!("ERR '{}' may have at most {limit}", spec.name)))
}

fn decode_elsewhere(
    connection: &mut Connection,
    mut head: Held,
    count: Option<usize>,
    decode: impl FnOnce(&Shared) -> Outcome + Send + 'static,
) {
    head.is_abridged = true;
    connection.large.decoding = Some(Box::new(Decoding { head, count, result: None }));
    let (slot, id) = (connection.slot(), connection.state.id);
    connection.offload.run(move |shared| Finished::Decoded(slot, id, Decoded(decode(shared))));
}

/// What a thread needs to know of a command, beside its arguments.
struct Call {
    spec: &'static Spec,
    user: Identity,
    caller: Caller,
    now: WallMillis,
    is_queued: bool,
}

impl Call {
    /// Authorizes and decodes the command. `then` gets its arguments with the text of its script.
    fn with_decoded<T>(
        &self,
        args: &Packed,
        shared: &Shared,
        then: impl FnOnce(&[&[u8]], Command) -> T,
    ) -> Result<T, Failure> {
        let (body, mut args) = (&mut None, args.first(usize::MAX));
        authorize(&self.user, self.spec, &args)?;
        if self.spec.scope == Scope::Script {
            match shared.scripts().resolve(self.spec, &args) {
                Ok((_, text)) => args[1] = body.insert(text),
                Err(_) if self.is_queued => args = scripts::unresolved(self.spec, &args),
                Err(refusal) => return Err(refusal.into()),
            }
        }
        let decode = if self.is_queued { exec::decode_queued } else { exec::decode };
        Ok(then(&args, decode(self.caller, self.spec, &args, self.now)?))
    }

    /// Prepares the command for a transaction.
    fn validate(&self, args: Packed, shared: &Shared) -> Result<(Packed, Cost), Failure> {
        let (with_text, cost) = self.with_decoded(&args, shared, |args, command| {
            let cost = Cost::of(args, &{ command });
            let with_text = (self.spec.scope == Scope::Script).then(|| {
                let mut packed = Packed::default();
                packed.push(args);
                packed
            });
            (with_text, cost)
        })?;
        Ok((with_text.unwrap_or(args), cost))
    }
}

/// Takes the result of the thread.
pub(super) fn decoded(connection: &mut Connection, decoded: Decoded) {
    // A connection that is closing may have dropped the command.
    if let Some(decoding) = &mut connection.large.decoding {
        decoding.result = Some(decoded);
    }
}

/// Goes on with a decoded command, if it is its turn.
#[cold]
pub(super) fn resume(
    connection: &mut Connection,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let is_due = match connection.large.decoding.as_deref() {
        Some(Decoding { result: Some(Decoded(Outcome::Exec(_))), .. }) => true,
        Some(Decoding { result: Some(_), head, .. }) => !order::must_wait(connection, head.spec),
        _ => false,
    };
    let Some(Decoding { head, count, result: Some(Decoded(outcome)) }) =
        connection.large.decoding.take_if(|_| is_due).map(|it| *it)
    else {
        return;
    };
    let (spec, args, sequence) = (head.spec, head.args(), connection.replies.next_sequence());
    let is_denied = matches!(
        outcome,
        Outcome::Command(Err(Failure::Denied(_))) | Outcome::Queued(Err(Failure::Denied(_)))
    );
    if let Some(count) = count.filter(|_| !is_denied && context.monitors.recorder.is_on()) {
        context.monitors.recorder.command(&connection.state, spec, &args, count);
    }
    match outcome {
        Outcome::Exec(built) => {
            dispatch::submit_exec(connection, spec, &args, built, memory, context);
        }
        Outcome::Command(Err(failure)) | Outcome::Queued(Err(failure)) => {
            let is_open = connection.state.transaction.queued().is_some();
            let place = if is_open { Place::Transaction } else { Place::Connection };
            let reply = rights::explain(failure, place, &connection.state, context);
            connection.refuse_command(reply);
        }
        _ if dispatch::intercept(connection, spec, &args, memory, context) => {}
        Outcome::Command(Ok(command)) => {
            dispatch::submit_decoded(connection, spec, &args, command, memory, context);
            connection.blocking.iter_mut().for_each(|held| held.is_abridged = true);
        }
        Outcome::Queued(Ok((packed, cost))) => {
            let caller = connection.state.caller();
            let reply = connection.state.transaction.push_validated(caller, packed, cost);
            connection.calls.queued();
            connection.answer(reply);
        }
    }
    // The claim covers the command until it is answered, so the next one has to wait.
    if connection.large.claimed_bytes() > 0
        && !connection.state.is_blocked
        && connection.replies.is_unanswered(sequence)
    {
        connection.replies.make_exclusive();
    } else {
        connection.large.bytes = 0;
    }
}
