//! Keeps the gates of the engine in step with the reservations of the connections.

use coracle_engine::Core;

use super::budget::ClientMemory;
use crate::clients::connection::Connection;

/// Reserves room for the long reply to a new command, or keeps the engine from beginning it.
pub(crate) fn reserve_or_close(
    connection: &mut Connection,
    memory: &mut ClientMemory,
    core: &mut Core,
) {
    memory.reserve(connection, core);
    if let Some(gate) = connection.replies.gate() {
        core.close_gate(connection.client(), gate);
        connection.account.has_gate = true;
    }
}

/// Moves the gate of a connection at the end of a turn: back if its replies were underestimated,
/// and forward as far as there is room.
#[inline]
pub(crate) fn update(connection: &mut Connection, memory: &mut ClientMemory, core: &mut Core) {
    if std::mem::take(&mut connection.account.is_underestimated)
        && connection.reply_bytes() >= memory.unread_limit()
    {
        connection.replies.room_mut().revoke(0);
        if let Some(gate) = connection.replies.gate() {
            core.recall_commands(connection.client(), gate);
            connection.account.has_gate = true;
        }
    }
    if connection.account.has_gate {
        memory.reserve(connection, core);
        open(connection, core);
    }
}

/// Lets the commands begin that have got their room.
pub(crate) fn open(connection: &mut Connection, core: &mut Core) {
    connection.account.has_gate = connection.replies.gate().is_some();
    core.open_gate(connection.client(), connection.replies.gate());
}
