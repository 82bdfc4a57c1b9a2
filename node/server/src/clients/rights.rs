//! What happens to a command whose user lacks a right, and to its transaction.

use coracle_engine::Reply;
use coracle_engine::command::Spec;

use super::connection::Connection;
use super::context::Context;
use super::failure::Failure;
use super::state::ClientState;
use super::transaction::is_end;
use crate::access::{Refusal, authorize};
use crate::denials::Place;

/// The reply for a failure. A missing right is recorded.
pub(super) fn explain(
    failure: Failure,
    place: Place,
    state: &ClientState,
    context: &Context<'_>,
) -> Reply {
    let refusal = match (failure, state.user.user()) {
        (Failure::Answered(reply), _) => return reply,
        (Failure::Denied(denial), Some(user)) => Refusal::Denied(user, denial),
        (Failure::Denied(_), None) => Refusal::NoLogin,
    };
    refusal.report(context.shared.denials(), place, || state.line(context.now, 0, 0), context.now)
}

/// Records a refusal, and returns its reply.
#[cold]
pub(super) fn report(refusal: Refusal<'_>, state: &ClientState, context: &Context<'_>) -> Reply {
    let is_open = state.transaction.queued().is_some();
    let place = if is_open { Place::Transaction } else { Place::Connection };
    explain(refusal.into(), place, state, context)
}

/// Answers a command that was refused on arrival. That fails an open transaction, and ends it if
/// the client takes it for ended.
#[cold]
pub(super) fn refuse(connection: &mut Connection, spec: &Spec, args: &[&[u8]], mut reply: Reply) {
    let transaction = &mut connection.state.transaction;
    transaction.refused();
    if transaction.queued().is_some() && is_end(spec, args) {
        *transaction = Default::default();
        if let Reply::Error(why) = &mut reply {
            why.insert_str(0, "EXECABORT Transaction discarded because of: ");
        }
    }
    connection.answer(reply);
}

/// Authorizes the queued commands without keys again, because rights may have changed since. If one
/// is refused, the transaction is discarded, and the error is the reply to its `EXEC`.
pub(super) fn authorize_keyless(
    state: &mut ClientState,
    context: &Context<'_>,
) -> Result<(), Reply> {
    if state.user.has_all_rights() {
        return Ok(());
    }
    let check = |(spec, args): (_, Vec<_>)| authorize(&state.user, spec, &args);
    let checked = state.transaction.keyless_calls().try_for_each(check);
    checked.map_err(|refusal| report(refusal, state, context)).inspect_err(|_| {
        state.transaction = Default::default();
    })
}
