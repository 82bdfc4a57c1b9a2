//! What happens to connections while the node's copies may be outdated (`copies`).
//!
//! Their users may be deleted. So commands wait, and what comes without a command is withheld:
//! messages, the lines of monitors, and the replies to blocking commands. Logins go by the copy,
//! and are *provisional*: they end if their user turns out to have changed.

use coracle_engine::{Reply, Via};

use super::Closing;
use crate::call::Call;
use crate::clients::commands::refusals;
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::state::ClientState;
use crate::copies::Freshness;
use crate::failure::Failure;

const REFUSAL: &str = "CLUSTERDOWN this node cannot tell whether it has the newest users, settings \
                       and libraries: it hears from no majority of a shard, or cannot save them; \
                       see 'coracle ctl status'";

/// Fails a command that has waited in vain, or would.
#[cold]
pub(in crate::clients) fn refuse(
    connection: &mut Connection,
    call: &Call<'_>,
    context: &Context<'_>,
) {
    let state = &connection.state;
    // As in `cut_off`.
    if context.shared.config.sentinel_port().is_some()
        && state.via == Via::Plain
        && !state.is_operating()
    {
        return connection.drop_waiting(Closing::Unanswerable);
    }
    refusals::refuse_unbegun(connection, call, Failure::Limit(Reply::error(REFUSAL)), context);
}

/// Records that a connection may have got another user.
pub(in crate::clients) fn note_login(state: &mut ClientState, context: &Context<'_>) {
    state.is_provisional |= !is_sure(context) && context.shared.may_have_users();
}

/// Whether the output of a connection must wait for the lease.
pub(in crate::clients) fn withholds(connection: &Connection) -> bool {
    connection.state.is_listening() || connection.state.has_withheld_reply
}

/// Whether such a connection is closed: it waits for a reply in vain, or would keep a cache that it
/// is not told to drop.
pub(in crate::clients) fn is_given_up(connection: &Connection, context: &Context<'_>) -> bool {
    let Connection { state, output, life, .. } = connection;
    let has_cache = state.tracker.is_some() || context.pubsub.is_target(state.id);
    let awaits_reply = state.is_listening() && output.encoded_bytes() > 0;
    (has_cache && output.message_bytes() > 0)
        || (context.freshness == Freshness::Overdue && (awaits_reply || life.is_closing()))
}

/// Whether no newer users can be on their way.
pub(super) fn is_sure(context: &Context<'_>) -> bool {
    context.freshness == Freshness::Current && context.shared.copies.is_confirmed()
}
