//! Jobs: slow commands, such as scripts, which the driver executes off the core's thread.

use crate::execute::passes::{Evaluation, Member};
use crate::execute::workspace::{Known, ScriptRunner, Workspace};

/// Commands with copies of their keys. It may be run on any thread, and changes nothing: the core
/// writes the result if the keys are still the same, and otherwise hands out another job. It also
/// does that if a script has used keys that were not fetched.
#[derive(Debug)]
pub struct Job {
    pub(crate) id: u64,
    pub(crate) batch: Vec<Member>,
    pub(crate) workspace: Workspace,
}

/// The result of a [`Job`], for [`Input::JobDone`](crate::Input::JobDone).
#[derive(Debug)]
pub struct JobDone {
    pub(crate) id: u64,
    pub(crate) evaluation: Box<Evaluation>,
    pub(crate) known: Known,
}

impl Job {
    /// Whether it is a part of a large command. It may then take seconds, and should not hold up
    /// other jobs.
    pub const fn is_large(&self) -> bool {
        self.workspace.room_bytes().is_some()
    }

    /// Executes the commands; `run` gets each script in them.
    pub fn run(self, run: &mut ScriptRunner<'_>) -> JobDone {
        self.run_until(run, &mut || false)
    }

    /// As [`Job::run`], but asks `is_late` before each command after the first. Those that do not
    /// begin come again in another job.
    pub fn run_until(
        self,
        run: &mut ScriptRunner<'_>,
        is_late: &mut dyn FnMut() -> bool,
    ) -> JobDone {
        let (evaluation, known) = self.workspace.evaluate(&self.batch, run, is_late);
        JobDone { id: self.id, evaluation: Box::new(evaluation), known }
    }
}
