//! Tells a push that moves a job from one that produces a job (`docs/internals/failover.md`).
//!
//! A scheduler removes a job and then pushes it, and so does a worker that retries. To refuse that
//! push loses the job. It may come on another connection of a pool, and with changed fields.

use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::command::step::StepLimits;
use crate::core::Core;
use crate::core::memory_reports::MemoryLevel;
use crate::core::space::memory;
use crate::request::{ClientCommand, TaskOutcome};
use crate::{ClientId, Reply, SlotId};

/// A connection moves jobs for so long after it has removed an element.
const MOVER_MS: u64 = 60_000;

impl Core {
    /// Notes what a client's write removes, and exempts it from the reserve if it moves a job.
    #[inline]
    pub(super) fn note_move(&mut self, client: ClientId, command: &mut Command) {
        let op = command.op();
        if (op.removes_elements() || op.may_push_arguments() || op == Op::Exec)
            && command.slot() != SlotId::CONTROLLER
        {
            let level = memory::worst_level(&self.ctx);
            self.note_removals(client, &command.view(), level);
            if level > MemoryLevel::Ample && self.is_move(client, &command.view(), level) {
                command.set_move();
            }
        }
    }

    /// Remembers the elements in the reply to a pop or a script, while memory is short.
    #[inline(always)]
    pub(super) fn note_taken(&mut self, id: &ClientCommand, outcome: &TaskOutcome) {
        let TaskOutcome::Done(reply @ (Reply::Bulk(_) | Reply::Array(_) | Reply::Set(_))) = outcome
        else {
            return;
        };
        let pipeline = self.pipelines.of(id.client);
        if pipeline.removed_at_ms.or(pipeline.scripted_at_ms).is_none() {
            return;
        }
        if std::mem::take(&mut pipeline.awaits_element) {
            pipeline.removed_at_ms = Some(self.ctx.clocks.boot_ms());
        }
        if memory::worst_level(&self.ctx) > MemoryLevel::Ample {
            self.ctx.memory_reports.removed.add(strings(reply));
        }
    }

    fn note_removals(&mut self, client: ClientId, view: &CommandView<'_>, level: MemoryLevel) {
        let (pipeline, now_ms) = (self.pipelines.of(client), self.ctx.clocks.boot_ms());
        for step in steps(view) {
            if step.op.removes_elements() {
                (pipeline.removed_at_ms, pipeline.awaits_element) = (Some(now_ms), step.op.pops());
            } else if step.op == Op::Script && step.may_write() {
                pipeline.scripted_at_ms = Some(now_ms);
            }
        }
        if level > MemoryLevel::Ample {
            let naming = steps(view).filter(|it| it.op.removes_arguments());
            self.ctx.memory_reports.removed.add(naming.flat_map(|it| elements(&it)));
        }
    }

    fn is_move(&self, client: ClientId, view: &CommandView<'_>, level: MemoryLevel) -> bool {
        let pushes = || steps(view).filter(|it| it.op.may_push_arguments() && it.may_write());
        let (pipeline, now_ms) = (self.pipelines.get(client), self.ctx.clocks.boot_ms());
        let is_recent = |at_ms: Option<u64>| at_ms.is_some_and(|at| now_ms <= at + MOVER_MS);
        let has_removed = is_recent(pipeline.removed_at_ms) || self.held_elements(client) > 0;
        // Any script may have removed something. But a client with nothing else is a producer.
        let follows_removal = |push: CommandView<'_>| {
            has_removed || (push.op != Op::Script && is_recent(pipeline.scripted_at_ms))
        };
        // A full node takes back only what has left it.
        self.ctx.memory_reports.removed.take_any(pushes().flat_map(|it| elements(&it)))
            || (level < MemoryLevel::Full && pushes().any(follows_removal))
    }
}

/// A core has no time for all parts of a large transaction.
fn steps<'a>(view: &CommandView<'a>) -> impl Iterator<Item = CommandView<'a>> + use<'a> {
    view.steps().take(StepLimits::current().keys)
}

/// The arguments behind the keys.
fn elements<'a>(step: &CommandView<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    step.args().skip(1 + if step.op == Op::Script { step.counted_keys() } else { 0 })
}

/// The first strings of a reply, at any depth.
fn strings(reply: &Reply) -> impl Iterator<Item = &[u8]> {
    let mut open = vec![std::slice::from_ref(reply).iter()];
    let visit = move || {
        match open.last_mut()?.next() {
            Some(Reply::Array(parts) | Reply::Set(parts)) => open.push(parts.iter()),
            Some(part) => return Some(part.as_bytes()),
            None => drop(open.pop()),
        }
        Some(None)
    };
    std::iter::from_fn(visit).take(StepLimits::current().searched).flatten()
}
