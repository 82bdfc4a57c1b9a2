//! Jobs: slow commands, such as scripts, which the driver executes off the core's thread.

use crate::Reply;
use crate::execute::large::{Order, Planner};
use crate::execute::passes::{Evaluation, Member};
use crate::execute::workspace::{Known, ScriptRunner, Workspace};

/// Commands with copies of their keys. It may be run on any thread, and changes nothing: the core
/// writes the result if the keys are still the same, and otherwise hands out another job. It also
/// does that if a script has used keys that were not fetched.
#[derive(Debug)]
pub struct Job {
    pub(crate) id: u64,
    pub(crate) work: JobWork,
}

/// What a job does.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all jobs are passes")]
pub(crate) enum JobWork {
    Pass(Vec<Member>, Workspace),
    /// The next step of a large command.
    Large(Box<Planner>),
    /// Frees what a large command has left.
    Free(Option<Box<Planner>>, Reply),
}

/// The result of a [`Job`], for [`Input::JobDone`](crate::Input::JobDone).
#[derive(Debug)]
pub struct JobDone {
    pub(crate) id: u64,
    pub(crate) result: JobResult,
}

/// The result of a [`JobWork`].
#[derive(Debug)]
pub(crate) enum JobResult {
    Pass(Box<Evaluation>, Known),
    Large(Box<(Box<Planner>, Order)>),
    Freed,
}

impl Job {
    /// Whether it is a part of a large command. It may then take seconds, and should not hold up
    /// other jobs.
    pub const fn is_large(&self) -> bool {
        !matches!(self.work, JobWork::Pass(..))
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
        let result = match self.work {
            JobWork::Pass(batch, workspace) => {
                let (evaluation, known) = workspace.evaluate(&batch, run, is_late);
                JobResult::Pass(Box::new(evaluation), known)
            }
            JobWork::Large(mut planner) => {
                let order = planner.step(run);
                JobResult::Large(Box::new((planner, order)))
            }
            JobWork::Free(planner, reply) => {
                drop((planner, reply));
                JobResult::Freed
            }
        };
        JobDone { id: self.id, result }
    }
}
