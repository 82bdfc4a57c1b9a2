//! Reads that a sole replica answers at once, without a lane, a round or a turn
//! (`docs/internals/reads.md`).

use crate::command::{Access, Command};
use crate::core::Core;
use crate::core::admission;
use crate::group::turn::WORK_PER_TURN;
use crate::{ClientId, ReadAtOnce, Reply, SlotId};

impl Core {
    /// Answers a read whose keys have their only replica on this core, if it needs no wait and its
    /// reply has at most `bytes_max`. With `None` nothing has happened, and the command goes into
    /// an [`Input::Request`](crate::Input::Request).
    ///
    /// The driver must have taken the replies to all earlier commands of the client.
    pub fn read_at_once(
        &mut self,
        client: ClientId,
        command: &mut Command,
        bytes_max: usize,
    ) -> Option<ReadAtOnce> {
        let (op, slot) = (command.op(), command.slot());
        let id = self.ctx.config.map.group_of_slot(slot);
        if op.access() != Access::Read
            || !op.is_part()
            || op.is_slow()
            || slot == SlotId::CONTROLLER
            || !self.ctx.groups.is_eager(id)
            || self.ctx.tally.work - self.work_at_drain >= WORK_PER_TURN
            || !self.pipelines.is_idle(client, self.ctx.persisted_batch)
            || self.held_elements(client) > 0
        {
            return None;
        }
        command.measure();
        if command.needs_coordinator() || command.blocks() || command.has_undeclared_keys() {
            return None;
        }
        command.use_newest_forms();
        let ctx = &mut self.ctx;
        if ctx.spans_buckets(command)
            || admission::version_refusal(ctx, command).is_some()
            || !ctx.groups[id].is_readable_at_once(command)
        {
            return None;
        }
        ctx.tally.peeks += 1;
        let group = &ctx.groups[id];
        let peek = group.peek(&command.view(), ctx.tally.peeks, &mut ctx.cache, &ctx.clocks)?;
        ctx.tally.work += peek.work;
        let reply = peek.reply.ok().filter(|reply| {
            !matches!(reply, Reply::Error(_)) && reply.bytes_up_to(bytes_max + 1) <= bytes_max
        })?;
        group.count_reads(1, 0);
        ctx.tally.lookups += peek.lookups;
        ctx.tally.reads_served += 1;
        ctx.counters.commands += 1;
        self.pace.command(command.payload().len());
        Some(ReadAtOnce { reply, has_searched: peek.work > 0 })
    }
}
