//! Keeps backups from harming clients: a backup begins again rather than that a write is refused.

use coracle_raft::GroupId;

use crate::DiskSpace;
use crate::core::context::Context;
use crate::core::maintenance::empty_segments;
use crate::store::LiveBytes;

/// A pause takes at most this part of the time that a command has.
const PAUSE_PART: u64 = 4;

/// Ends the pauses and views of these groups whose time is over, or that keep what others need.
pub(in crate::core) fn tick_backups(ctx: &mut Context, due: &[GroupId]) {
    let is_busy = |id: &&GroupId| ctx.groups.get(**id).is_some_and(|it| !it.backups().is_idle());
    let busy: Vec<GroupId> = due.iter().filter(is_busy).copied().collect();
    if busy.is_empty() {
        return;
    }
    // What the views have saved so far, they may save once more before that is freed.
    let saved: usize = busy.iter().map(|&id| ctx.groups[id].saved_for_backups()).sum();
    let lacks_memory =
        saved > 0 && ctx.memory_bytes() + saved as u64 >= ctx.config.memory_budget_bytes as u64;
    let needed = (ctx.space > DiskSpace::Ample).then(|| empty_segments::live_bytes(ctx));
    let command_ticks = ctx.config.forward_timeout_ticks;
    let (now, drops) = ((ctx.ticks, ctx.clocks.boot_ms()), &mut ctx.drops);
    for id in busy {
        ctx.groups.change(id, |group| {
            let keeps_space = needed.as_ref().is_some_and(|needed| {
                let mut kept = group.backups().live().flat_map(LiveBytes::by_segment);
                kept.any(|(segment, _)| needed.bytes_in(segment) == 0)
            });
            if lacks_memory || keeps_space {
                group.end_backups(drops);
            }
            group.tick_backups(now, u64::from(command_ticks) / PAUSE_PART, drops);
        });
        if ctx.groups[id].has_commands_to_release() {
            ctx.groups.mark(id);
        }
    }
}

/// Ends all pauses, before the commands that they hold fill their queue.
pub(in crate::core) fn resume_writes(ctx: &mut Context) {
    let paused = ctx.groups.iter().filter(|group| group.backups().is_paused());
    for id in paused.map(|group| group.id).collect::<Vec<_>>() {
        ctx.groups[id].resume_writes();
        ctx.groups.mark(id);
    }
}
