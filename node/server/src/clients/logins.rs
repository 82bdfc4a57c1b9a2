//! Holds back the logins of addresses that guess passwords.
//!
//! The whole command waits, and not only its reply: other connections could see its effect.

use std::time::Instant;

use coracle_engine::command::{CommandId, Spec};

use super::connection::Connection;
use super::context::Context;
use super::pubsub::Held;

/// Makes a command wait if it is a login that must. Returns whether it does.
pub(super) fn hold(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    context: &Context<'_>,
) -> bool {
    let has_password = match spec.id {
        CommandId::Auth => true,
        CommandId::Hello => args.iter().any(|arg| arg.eq_ignore_ascii_case(b"auth")),
        _ => false,
    };
    let delay = || context.shared.login_delays().delay(connection.state.ip, context.now);
    let Some(delay) = has_password.then(delay).flatten() else { return false };
    connection.state.login_due = Some(Instant::now() + delay);
    connection.held = Some(Held::new(spec, args));
    true
}

/// Takes the login that a connection holds, if it has waited long enough.
pub(super) fn take_due(connection: &mut Connection) -> Option<Held> {
    connection.state.login_due.take_if(|due| *due <= Instant::now())?;
    connection.calls.restart_current();
    connection.held.take()
}
