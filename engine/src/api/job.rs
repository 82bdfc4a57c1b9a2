//! Jobs: slow commands, such as scripts, which the driver executes off the core's thread.

use crate::command::Command;
use crate::execute::workspace::{Evaluation, ScriptRunner, Workspace};

/// A command with copies of its keys. It may be run on any thread, and changes nothing: the core
/// writes the result if the keys are still the same, and otherwise hands out another job.
#[derive(Debug)]
pub struct Job {
    pub(crate) id: u64,
    pub(crate) command: Command,
    pub(crate) workspace: Workspace,
}

/// The result of a [`Job`], for [`Input::JobDone`](crate::Input::JobDone).
#[derive(Debug)]
pub struct JobDone {
    pub(crate) id: u64,
    pub(crate) evaluation: Evaluation,
}

impl Job {
    /// Executes the command; `run` gets each script in it.
    pub fn run(self, run: &mut ScriptRunner<'_>) -> JobDone {
        JobDone { id: self.id, evaluation: self.workspace.evaluate(&self.command, run) }
    }
}
