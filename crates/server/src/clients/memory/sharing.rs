//! Divides the memory budget of a core among its connections, at the end of each turn.

use coracle_engine::{Core, RoomRequest};
use coracle_ring::Ring;

use super::gates;
use crate::clients::{Clients, Context, slot_of};

impl Clients {
    /// Evicts connections while memory is scarce, and resumes paused ones when there is room.
    pub(in crate::clients) fn share_memory(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        while self.memory.is_scarce() {
            let bytes = |it| Some((self.memory.evictable_bytes(it)?, it));
            let evictable = self.table.iter().filter_map(bytes);
            let Some((bytes, connection)) = evictable.max_by_key(|it| it.0) else { break };
            let (core, client) = (context.me.core.0, &connection.state.peer);
            tracing::debug!(target: "net", core, client, bytes, "client closed: out of memory");
            self.used.evicted += 1;
            self.close(connection.slot(), ring, context);
        }
        while let Some(index) = self.memory.next() {
            if let Some(connection) = self.table.get_mut(index).filter(|it| it.account.is_paused) {
                self.memory.resume(connection);
                self.memory.update_receive(connection, ring);
            }
        }
        self.serve_queue(context.core);
        let is_short = self.memory.is_short();
        if !std::mem::replace(&mut self.was_short, is_short) && is_short {
            // Each of those that are silent now could otherwise fill all buffers of the ring.
            self.table.iter_mut().for_each(|it| self.memory.update_receive(it, ring));
        }
    }

    /// Corrects a reservation that the engine has found to be wrong.
    pub(crate) fn correct_room(&mut self, request: RoomRequest, core: &mut Core) {
        let index = slot_of(request.token);
        let Some(connection) = self.table.get_mut(index) else {
            return core.open_gate(request.client, None);
        };
        if let Some(position) = connection.replies.position(request.token) {
            connection.replies.room_mut().correct(position, request.bytes);
        }
        connection.account.has_gate = true;
        self.table.touch(index);
    }

    /// Gives the room that has become free to the connections that wait for it.
    fn serve_queue(&mut self, core: &mut Core) {
        while let Some(index) = self.memory.first_queued() {
            let connection = self.table.get_mut(index).expect("a queued one is open");
            if self.memory.reserve(connection, core) {
                break;
            }
            gates::open(connection, core);
            self.table.touch(index);
        }
        self.memory.report_room(core);
    }
}
