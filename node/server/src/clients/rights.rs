//! What happens to a connection whose user lacks a right, or loses one.

use coracle_acl::{User, Users};
use coracle_engine::Reply;
use coracle_engine::command::Spec;
use coracle_ring::Ring;

use super::connection::Connection;
use super::pubsub::Held;
use super::state::ClientState;
use super::subscriptions::{Space, Subscriptions};
use super::transaction::is_end;
use super::{Clients, Context};
use crate::access::{Identity, Refusal, authorize};
use crate::denials::Place;

/// Records a refusal, and returns its reply.
#[cold]
pub(super) fn report(refusal: Refusal<'_>, state: &ClientState, context: &Context<'_>) -> Reply {
    let is_open = state.transaction.queued().is_some();
    let place = if is_open { Place::Transaction } else { Place::Connection };
    refusal.report(context.shared.denials(), place, || state.line(context.now, 0, 0), context.now)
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

/// Authorizes the queued commands again, because rights may have changed since. If one is refused,
/// the transaction is discarded, and the error is the reply to its `EXEC`.
pub(super) fn authorize_queued(
    state: &mut ClientState,
    context: &Context<'_>,
) -> Result<(), Reply> {
    if state.user.has_all_rights() {
        return Ok(());
    }
    let check = |(spec, args): (_, Vec<_>)| authorize(&state.user, spec, &args);
    let checked = state.transaction.calls().try_for_each(check);
    checked.map_err(|refusal| report(refusal, state, context)).inspect_err(|_| {
        state.transaction = Default::default();
    })
}

impl Clients {
    /// Gives all connections the rights that their users have now, if those have changed. Closes
    /// those whose user is deleted, or that wait for something that it may no longer have.
    pub(crate) fn follow_users(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let generation = context.shared.users().generation();
        if std::mem::replace(&mut self.users_generation, generation) == generation {
            return;
        }
        let users = context.shared.users().current();
        for index in 0..self.slots.len() {
            let Some(connection) = self.slots[index].connection.as_mut() else { continue };
            if !follow(connection, &users) {
                let (core, client) = (context.me.core.0, &connection.state.peer);
                tracing::debug!(target: "net", core, client, "client closed: it has lost a right");
                self.kill_one(index, ring, context);
            }
        }
    }
}

/// Returns whether the connection may stay.
fn follow(connection: &mut Connection, users: &Users) -> bool {
    let state = &mut connection.state;
    let Some(old) = state.user.user() else { return true };
    let Some(new) = users.find(old.name().as_bytes()).filter(|new| new.id() == old.id()) else {
        state.user = Identity::Anonymous;
        return false;
    };
    state.user = Identity::of(new);
    let blocking = connection.blocking.as_ref().filter(|_| state.is_blocked);
    let is_allowed = |call: &Held| authorize(&state.user, call.spec, &call.args()).is_ok();
    has_channels(new, &state.subscriptions)
        && connection.held.iter().chain(blocking).all(is_allowed)
}

fn has_channels(user: &User, subscriptions: &Subscriptions) -> bool {
    let mut channels =
        subscriptions.of(Space::Channels).iter().chain(subscriptions.of(Space::ShardChannels));
    channels.all(|channel| user.has_channel(channel))
        && subscriptions.of(Space::Patterns).iter().all(|it| user.has_channel_pattern(it))
}
