//! Back-pressure for coordinated commands. Nothing has happened before an attempt commits, so even
//! a script that writes can wait for room and run again.

use crate::core::coordinator::attempt::{Attempt, Work};
use crate::execute::passes::Evaluation;
use crate::request::Origin;

impl Attempt {
    /// Counts the long replies of a pass. Without room their commands ask for some, and the attempt
    /// must end.
    pub(super) fn finds_room(&mut self, pass: &Evaluation, work: &mut Work<'_>) -> bool {
        let (is_full, mut waits) = (work.ctx.out.room.free_bytes == 0, false);
        for (position, result) in pass.results.iter().enumerate() {
            let (room, bytes) = (&mut work.ctx.out.room, result.reply.bytes());
            if room.is_long(bytes) {
                room.free_bytes = room.free_bytes.saturating_sub(bytes);
                waits |= is_full && self.request_room(position, bytes, work);
            }
        }
        !waits
    }

    /// Lets the command at a position wait for room before its next attempt. Returns whether it
    /// does: the try of a blocked command asks by itself.
    pub(super) fn request_room(
        &mut self,
        position: usize,
        bytes: usize,
        work: &mut Work<'_>,
    ) -> bool {
        let task = &mut self.batch[position].task;
        match task.origin {
            Origin::Client(id) if work.ctx.out.room.is_long(bytes) => {
                task.deadline = work.ctx.deadline();
                work.ctx.out.room.request(&id, bytes);
                true
            }
            _ => false,
        }
    }
}
