//! What happens to open connections when users change.

use coracle_acl::{User, Users};
use coracle_ring::Ring;

use crate::access::{Identity, authorize};
use crate::call::Call;
use crate::clients::connection::Connection;
use crate::clients::subscriptions::{Space, Subscriptions};
use crate::clients::{Clients, Context};
use crate::shared::Shared;

impl Clients {
    /// Whether [`Self::follow_users`] has something to do.
    #[inline]
    pub(crate) fn has_older_users(&self, shared: &Shared) -> bool {
        self.users_generation != shared.users.generation()
    }

    /// Gives all connections the rights that their users have now. Closes those whose user is
    /// deleted, or that are blocked on or subscribed to what it has lost. A command that has not
    /// begun passes admission again.
    pub(crate) fn follow_users(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        self.users_generation = context.shared.users.generation();
        let users = context.shared.users.current();
        for index in 0..self.table.slot_count() {
            let Some(connection) = self.table.get_mut(index) else { continue };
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
    let has_changed = old != new;
    if has_changed && state.is_provisional {
        // Its password may be gone.
        state.user = Identity::Anonymous;
        return false;
    }
    state.user = Identity::of(new);
    if !has_changed {
        return true;
    }
    state.rights_generation = state.rights_generation.wrapping_add(1);
    let blocking = connection.blocking.call();
    let is_allowed = |call: &Call<'_>| match call.is_abridged {
        true => state.user.has_all_rights(),
        false => authorize(&state.user, call.spec, call.args).is_ok(),
    };
    has_channels(new, &state.subscriptions) && blocking.is_none_or(|it| it.lend(is_allowed))
}

fn has_channels(user: &User, subscriptions: &Subscriptions) -> bool {
    let mut channels =
        subscriptions.of(Space::Channels).iter().chain(subscriptions.of(Space::ShardChannels));
    channels.all(|channel| user.has_channel(channel))
        && subscriptions.of(Space::Patterns).iter().all(|it| user.has_channel_pattern(it))
}
