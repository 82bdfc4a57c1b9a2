//! Connections with a blocking command, such as `BLPOP`. The engine does the waiting.
//!
//! Such a connection takes no further command, but its input is still received: only so its end is
//! noticed. One that cannot be received from any more must not wait, as its client may be gone.

use coracle_engine::command::{Command, ReplyShape};
use coracle_engine::{Core, Token, Unblock};

use super::connection::Connection;
use crate::call::{Call, KeptCall};

/// Prepares a connection for a command that is about to be submitted, and returns the shape of its
/// reply.
pub(super) fn begin(connection: &mut Connection, command: &Command, call: &Call<'_>) -> ReplyShape {
    let shape = ReplyShape::of(call.spec, call.args);
    connection.state.is_blocked = command.blocks();
    if command.blocks() {
        (connection.blocking, connection.has_failed) = (Some(KeptCall::new(call)), false);
    }
    // The timeout of `BLMOVE` is a null list too, unlike its null in a transaction.
    if command.blocks() && shape == ReplyShape::Plain { ReplyShape::NullList } else { shape }
}

/// Ends the waiting of a connection that is closing, or is not received from.
pub(super) fn check(connection: &Connection, core: &mut Core) {
    if connection.state.is_blocked && (connection.life.is_closing() || !connection.is_receiving()) {
        core.unblock(connection.client(), Unblock::Disconnect);
    }
}

impl Connection {
    /// Takes the engine's reply to a command, ahead of [`Self::reply`].
    #[inline]
    pub(super) fn note_delivery(&mut self, token: Token, core: &Core) {
        // A blocking command is always the last one.
        if self.state.is_blocked && core.holds_element_of(self.client(), token) {
            self.deliveries.add(self.replies.next_sequence() - 1);
        }
    }

    /// Tells the engine which elements the last command cannot acknowledge.
    pub(super) fn report_unread(&mut self, core: &mut Core) {
        core.set_unread_elements(self.client(), self.deliveries.count_unread());
    }
}
