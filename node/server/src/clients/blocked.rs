//! Connections with a blocking command, such as `BLPOP`. The engine does the waiting.
//!
//! Such a connection takes no further command, but its input is still received: only so its end is
//! noticed. One that cannot be received from any more must not wait, because its client may be gone.

use coracle_engine::command::{Command, ReplyShape};
use coracle_engine::{Core, Token, Unblock};

use super::Clients;
use super::connection::{Connection, slot_of};

/// Prepares a connection for a command that is about to be submitted, and returns the shape of its
/// reply.
pub(super) fn begin(
    connection: &mut Connection,
    command: &Command,
    shape: ReplyShape,
) -> ReplyShape {
    connection.state.is_blocked = command.blocks();
    // The timeout of `BLMOVE` is a null list too, unlike its null in a transaction.
    if command.blocks() && shape == ReplyShape::Plain { ReplyShape::NullList } else { shape }
}

/// Ends the waiting of a connection that is closing, or is not received from.
pub(super) fn check(connection: &Connection, core: &mut Core) {
    if connection.state.is_blocked && (connection.closing || !connection.is_receiving()) {
        core.unblock(connection.client(), Unblock::Disconnect);
    }
}

impl Clients {
    /// Closes a connection in place of the reply to its blocking command, once the earlier replies
    /// are sent.
    pub(crate) fn disconnect(&mut self, token: Token) {
        let index = slot_of(token);
        if let Some(connection) = self.slots[index].connection.as_mut() {
            connection.abandon(token);
            self.touch(index);
        }
    }

    /// `CLIENT UNBLOCK`. Returns whether the client of this id is here, and was blocked.
    pub(super) fn unblock(&self, id: u64, how: Unblock, core: &mut Core) -> bool {
        let mut open = self.slots.iter().filter_map(|slot| slot.connection.as_ref());
        let blocked = open.find(|it| it.state.id == id && it.state.is_blocked);
        blocked.map(|connection| core.unblock(connection.client(), how)).is_some()
    }
}
