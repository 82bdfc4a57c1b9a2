//! Passes whose scripts run on the core's own thread (`docs/internals/leader-execution.md`).

use std::cell::RefCell;

use crate::command::Script;
use crate::core::Core;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::own_replicas::OwnReplicas;
use crate::core::coordinator::reading::Reading;
use crate::core::coordinator::script_notes::Note;
use crate::core::coordinator::stages::Stage;
use crate::planted::{Bug, planted};
use crate::{Declined, Reply, ShortRun, ShortScripts, Workspace};

impl Core {
    /// Runs the passes that wait for the core, until the driver says that it is late.
    pub(super) fn run_short_passes(&mut self, scripts: &mut dyn ShortScripts) {
        for text in self.coordinator.shared.delegations.take_texts() {
            scripts.learn(&text);
        }
        while let Some(id) = self.coordinator.shared.short_passes.pop_front() {
            let (before_us, mut slot) = (scripts.spent_us(), None);
            self.advance_attempt(id, |attempt, work| {
                if attempt.stage == Stage::Evaluating {
                    slot = attempt.batch.first().map(|it| it.task.command.slot());
                    attempt.run_short_pass(scripts, work);
                }
            });
            let is_late = scripts.is_late();
            if let Some(group) =
                slot.and_then(|it| self.ctx.groups.get(self.ctx.config.map.group_of_slot(it)))
            {
                group.count_script_time(scripts.spent_us().saturating_sub(before_us));
            }
            if is_late {
                self.coordinator.shared.is_late = true;
                return;
            }
        }
    }
}

impl Attempt {
    fn run_short_pass(&mut self, scripts: &mut dyn ShortScripts, work: &mut Work<'_>) {
        let (batch, workspace) = self.begin_pass(work);
        let only = self.delegated_shard();
        let mut replicas = OwnReplicas::for_pass(&mut self.reading, only, work.ctx);
        let (scripts, mut declined, mut ended, mut left) = (RefCell::new(scripts), None, 0, 0);
        let mut run = |script: Script<'_>, workspace: &mut Workspace| {
            let source = &mut |key: &[u8], need| replicas.read(key, need);
            let result = scripts.borrow_mut().run(script, &mut ShortRun { workspace, source });
            let result = if workspace.is_refused() { Err(Declined::NeedsThread) } else { result };
            declined = result.as_ref().err().copied();
            ended += u64::from(declined.is_none());
            left += u64::from(declined.is_some());
            match result {
                Err(_) if planted(Bug::OverrunKeepsCopies) => Ok(Reply::Null),
                result => result.map_err(|_| Reply::Null),
            }
        };
        let (pass, known) =
            workspace.evaluate(&batch, &mut run, &mut || scripts.borrow_mut().is_late());
        drop(replicas);
        work.ctx.counters.scripts_on_core += ended;
        work.ctx.counters.scripts_declined += left;
        // Without questions, the pass has left out a later command that failed.
        match (declined.filter(|_| pass.has_failed), pass.results.len() - 1) {
            (None, _) => self.evaluated(pass, known, work),
            (Some(Declined::NeedsThread), 0) => self.leave_core(Note::NeedsThread, work),
            (Some(Declined::NotCompiled), 0) => self.leave_core(Note::TextWanted, work),
            (Some(_), position) => {
                self.reading.known = known;
                self.cut(position, work);
                self.evaluate(work);
            }
        }
    }

    /// The first command is declined. The copies that it has changed are gone with the pass.
    pub(super) fn leave_core(&mut self, why: Note, work: &mut Work<'_>) {
        if why == Note::NeedsThread {
            work.shared.notes.add(&self.batch[0].task.command, why, work.ctx);
        }
        if self.batch[0].delegation().is_some() {
            return self.evaluate_apart(0, Some(why), work);
        }
        (self.batch[0].needs_thread, self.reading) = (true, Reading::default());
        self.fetch_declared(work);
    }
}
