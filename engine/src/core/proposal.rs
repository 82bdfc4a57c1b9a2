//! The leader's checks of a write, and its proposal.

use coracle_raft::{GroupId, LogPosition, NodeId, ProposeError};

use crate::command::additions::Adds;
use crate::command::encoding::Op;
use crate::core::Core;
use crate::core::context::Context;
use crate::core::leaders::time;
use crate::core::memory_reports::MemoryLevel;
use crate::core::space::{disk_space, memory, overdraft};
use crate::group::backlog::leaps::Survey;
use crate::group::locks::Admission;
use crate::group::sweeps::field_expiry::Clearance;
use crate::request::Task;
use crate::{Reply, SlotId};

/// Why a write is not appended now.
pub(super) enum Obstacle {
    /// See [`Admission::Waits`].
    Waits,
    /// A coordinator gets this vote.
    Conflict(Reply),
    Large,
    /// This node has no memory left.
    Memory(NodeId),
    /// It keeps the rest for those that empty their queues.
    Reserve(NodeId),
    Overload,
    /// See [`Core::set_frozen`].
    Frozen,
    Disk {
        adds_memory: bool,
    },
}

impl Core {
    /// Has the leaders here refuse the writes of all clients, wherever those are connected. Keys
    /// still expire, and transactions that have all their locks still end.
    pub const fn set_frozen(&mut self, is_frozen: bool) {
        self.ctx.is_frozen = is_frozen;
    }
}

/// Checks a write for a group that this core leads. It counts and refuses nothing, but has the due
/// fields of its keys removed.
#[inline(always)]
pub(super) fn check(ctx: &mut Context, id: GroupId, task: &Task) -> Result<Survey, Obstacle> {
    if ctx.is_frozen && task.command.view().writes_for_client() {
        return Err(Obstacle::Frozen);
    }
    match ctx.groups[id].admit(task, &ctx.clocks) {
        Admission::Free => {}
        Admission::Waits => return Err(Obstacle::Waits),
        Admission::Refused(vote) => return Err(Obstacle::Conflict(vote)),
    }
    let view = task.command.view();
    match ctx.groups[id].sweep_before(&view, &ctx.clocks) {
        Clearance::Clear => {}
        Clearance::Waits => return Err(Obstacle::Waits),
        Clearance::NeedsCoordinator => return Err(Obstacle::Large),
    }
    let survey = Survey::of(&view);
    let Context { groups, clocks, out, tally, .. } = ctx;
    if view.slot != SlotId::CONTROLLER
        && survey.is_in_doubt()
        && groups[id].is_too_large((&view, survey), clocks, out, tally)
    {
        return Err(Obstacle::Large);
    }
    // A cluster that is full must still be able to grow.
    let adds = if view.slot == SlotId::CONTROLLER { Adds::Nothing } else { view.adds() };
    let may_grow = adds != Adds::Nothing || task.command.has_tag();
    let is_short = may_grow && memory::worst_level(ctx) > MemoryLevel::Ample;
    if is_short
        && let Some(node) = memory::full_node(ctx, id)
        && !overdraft::admits(ctx, id, &view, adds)
    {
        return Err(Obstacle::Memory(node));
    }
    if is_short
        && adds == Adds::Data
        && let Some(node) = memory::reserving_node(ctx, id, &view)
    {
        return Err(Obstacle::Reserve(node));
    }
    // Locks, receipts and holds must go, however much waits.
    let releases =
        matches!(view.op, Op::Decide | Op::Finish | Op::FinishPiece | Op::Resolve | Op::Release);
    if ctx.inflight_bytes() + task.size_bytes() > ctx.config.inflight_bytes_max && !releases {
        return Err(Obstacle::Overload);
    }
    match disk_space::has_disk_for(ctx, id, adds) {
        true => Ok(survey),
        false => Err(Obstacle::Disk { adds_memory: adds != Adds::Nothing }),
    }
}

/// Proposes a write that has passed the [`check`]; [`await_outcome`] must follow. It fails without
/// an error if the leader does not know the time yet.
#[inline(always)]
pub(super) fn append(
    ctx: &mut Context,
    id: GroupId,
    task: &mut Task,
    survey: Survey,
) -> Result<LogPosition, Option<ProposeError>> {
    time::ready_time(ctx, id);
    let are_eager = ctx.groups.are_eager;
    let group = &mut ctx.groups[id];
    if !group.stamp(&mut task.command, &ctx.clocks) {
        return Err(None);
    }
    let (position, command) = (group.propose(task, &mut ctx.tally)?, &task.command);
    group.note_leaps(survey);
    if survey.may_set_expiry {
        group.note_expiries(&command.view(), &ctx.clocks);
    }
    if !are_eager && ctx.polls.are_in(id) {
        ctx.polls.note_proposal(&group.store, &command.view());
    }
    let may_wait = match command.op() {
        Op::Finish | Op::Forget => true,
        op => op == Op::Release && !are_eager,
    };
    if may_wait && !group.holds_urgent_read() {
        ctx.tally.deferrable_bytes += command.payload().len();
    }
    ctx.counters.proposals += 1;
    ctx.groups.mark_for_batch(id);
    Ok(position)
}

/// Keeps the task of a write until its entry is committed or lost.
#[inline(always)]
pub(super) fn await_outcome(
    ctx: &mut Context,
    (id, position): (GroupId, LogPosition),
    task: Task,
    survey: Survey,
) {
    // Also for a step of a batch: a sender on this node has no tag to ask with later.
    let deadline = ctx.deadline();
    let early = survey.replies_at_commit;
    ctx.groups[id].await_outcome(position, task, early, deadline);
}
