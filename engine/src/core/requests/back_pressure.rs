//! Back-pressure for replies (`docs/internals/back-pressure.md`).
//!
//! The driver owns the memory, and reserves room for each reply in the order of its connection. A
//! client's *gate* is its first command without a reservation: neither that nor a later one begins.
//! The core moves a gate back when it finds that a reply needs more room, and asks the driver.
//!
//! The driver must number the tokens of each client in rising order in their lower 32 bits.

use crate::command::Command;
use crate::command::encoding::Op;
use crate::core::Core;
use crate::core::context::Context;
use crate::core::reply_size::ReplySize;
use crate::core::requests::forwarded_batch;
use crate::core::requests::keyspace::{KEYS_BYTES_MAX, scan_room_bytes};
use crate::request::{Origin, Task, TaskOutcome};
use crate::{ClientId, SlotId, Token};

impl Core {
    /// Estimates the reply to a command. Writes that are not applied here yet can make it longer. A
    /// blocking command needs no room while it waits, and asks for some before each try.
    #[inline(always)]
    pub fn reply_size(&self, command: &Command) -> ReplySize {
        match command.op() {
            _ if command.blocks() => ReplySize::known(0),
            Op::Keys => ReplySize::known(KEYS_BYTES_MAX),
            Op::Scan => {
                let count = command.view().number(1).unsigned_abs();
                ReplySize::known(scan_room_bytes(count).unwrap_or(0))
            }
            _ => self.ctx.estimate_reply(command).size(&self.ctx.groups),
        }
    }

    /// Says how many bytes of replies longer than `long_bytes` the driver still takes. Beyond that
    /// a read or a coordinated command drops such a reply, and makes a
    /// [`RoomRequest`](crate::RoomRequest). A new core takes any number of replies above 64 KiB.
    pub const fn set_reply_room(&mut self, free_bytes: usize, long_bytes: usize) {
        let room = &mut self.ctx.out.room;
        (room.free_bytes, room.long_bytes) =
            (free_bytes.saturating_sub(self.withheld.bytes()), long_bytes);
    }

    /// Keeps the command with this token, and all later ones of its client, from beginning.
    pub fn close_gate(&mut self, client: ClientId, token: Token) {
        self.ctx.out.room.close_gate(client, token);
    }

    /// As [`Core::close_gate`], and takes back the client's reads that are not executed yet.
    pub fn recall_commands(&mut self, client: ClientId, token: Token) {
        self.close_gate(client, token);
        self.pipelines.recall(client, self.ctx.ticks, &mut self.ctx.out.room);
    }

    /// Lets the commands of a client begin that come before `until`, or all of them.
    pub fn open_gate(&mut self, client: ClientId, until: Option<Token>) {
        self.ctx.out.room.set_gate(client, until);
        self.pipelines.review(client, &self.ctx.out.room);
        self.resume_waiter(client);
    }
}

/// Refuses a forwarded command with a long reply while too many others are being made. Its sender
/// may have no replica, and learns here how much to reserve.
pub(super) fn forward_refusal(ctx: &mut Context, task: &Task) -> Option<TaskOutcome> {
    let (Origin::Forwarded { from, id, .. }, command) = (task.origin, &task.command) else {
        return None;
    };
    let bytes = match command.op() {
        Op::Reads => forwarded_batch::reply_bytes(ctx, command),
        _ => ctx.reply_bytes(command),
    };
    let room = &mut ctx.out.room;
    if !room.is_long(bytes) || command.slot() == SlotId::CONTROLLER {
        return None;
    }
    // A command that has waited for locks comes here again.
    room.owed.retain(|&other, &mut (_, deadline)| other != (from, id) && ctx.ticks < deadline);
    if room.owed.values().map(|it| it.0).sum::<usize>() >= ctx.config.inflight_bytes_max {
        return Some(TaskOutcome::NeedsRoom(bytes));
    }
    room.owed.insert((from, id), (bytes, task.deadline));
    None
}
