//! Jobs: slow commands, such as scripts, which the driver executes off the core's thread.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::Reply;
use crate::execute::large::{Order, Planner};
use crate::execute::passes::{Evaluation, Member};
use crate::execute::questions::{Answer, Wait};
use crate::execute::workspace::{Known, ScriptRunner, Workspace};
use crate::planted::{Bug, planted};

/// Commands with copies of their keys. It may be run on any thread, and changes nothing: the core
/// writes the result if the keys are still the same, and otherwise hands out another job. It also
/// does that once it has fetched the keys that a script has lacked.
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
    Wait(Box<Wait>, Known),
    Large(Box<(Box<Planner>, Order)>),
    Nothing,
}

/// Names a batch whose script waits, among those of its core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitId(pub(crate) u64);

/// Takes an interim result to the job's core, and returns the next job that
/// [answers](Job::answers) it. It may return `None` at any time: that job is then to be run like
/// any other, and the script begins again.
pub type Exchange = dyn FnMut(WaitId, JobDone) -> Option<Job> + Send;

/// What a job shares with the source of its pass.
struct Link {
    exchange: Box<Exchange>,
    planner: Option<Box<Planner>>,
    /// The core has the fetched keys, and expects nothing more of this job.
    has_left: bool,
}

impl Job {
    /// Whether it is a part of a large command. It may then take seconds, and should not hold up
    /// other jobs.
    pub const fn is_large(&self) -> bool {
        !matches!(self.work, JobWork::Pass(..))
    }

    /// Executes the commands; `run` gets each script in them. `is_late` is asked before each
    /// command after the first: those that do not begin come again in another job.
    ///
    /// A script that lacks a key waits for it in `exchange`, and goes on. If it ran again for each
    /// such key, the time for a chain would grow with the square of its length.
    pub fn run(
        self,
        run: &mut ScriptRunner<'_>,
        is_late: &mut dyn FnMut() -> bool,
        exchange: Box<Exchange>,
    ) -> JobDone {
        let id = self.id;
        let link = Arc::new(Mutex::new(Link { exchange, planner: None, has_left: false }));
        let mut evaluate = |batch: &[Member], mut workspace: Workspace| {
            let (shared, count) = (Arc::clone(&link), batch.len());
            let source = move |wait, known| lock(&shared).wait(id, count, wait, known);
            workspace.source = Some(Box::new(source));
            Some(workspace.evaluate(batch, run, is_late)).filter(|_| !lock(&link).has_left)
        };
        let result = match self.work {
            JobWork::Pass(batch, workspace) => evaluate(&batch, workspace)
                .map(|(evaluation, known)| JobResult::Pass(Box::new(evaluation), known)),
            JobWork::Large(planner) => plan(planner, &link, evaluate),
            JobWork::Free(planner, reply) => {
                drop((planner, reply));
                None
            }
        };
        JobDone { id, result: result.unwrap_or(JobResult::Nothing) }
    }

    /// Whether it has what that script waits for.
    pub fn answers(&self, wait: WaitId) -> bool {
        self.id == wait.0 || (self.id > wait.0 && planted(Bug::WaitOutlivesAttempt))
    }
}

/// Makes the passes of a large command, up to its next order.
fn plan(
    mut planner: Box<Planner>,
    link: &Mutex<Link>,
    mut evaluate: impl FnMut(&[Member], Workspace) -> Option<(Evaluation, Known)>,
) -> Option<JobResult> {
    let mut order = planner.step();
    while order.is_none() {
        let (batch, workspace) = ([planner.brief.member.clone()], planner.begin_pass());
        lock(link).planner = Some(planner);
        let (pass, known) = evaluate(&batch, workspace)?;
        planner = lock(link).planner.take().expect("each wait has returned it");
        order = planner.end_pass(pass, known);
    }
    Some(JobResult::Large(Box::new((planner, order?))))
}

impl Link {
    /// The source of a pass with `count` commands.
    fn wait(&mut self, id: u64, count: usize, wait: Wait, known: Known) -> Option<Answer> {
        let (workspace, node_answers, is_same_batch) = match self.planner.take() {
            None => match self.ask(id, JobResult::Wait(Box::new(wait), known))? {
                JobWork::Pass(batch, next) => {
                    (next, batch[0].answers.clone(), batch.len() == count)
                }
                _ => unreachable!("a pass is answered by a pass"),
            },
            Some(mut planner) => {
                let mut next = planner.take_wait(wait, known);
                while let Some(order) = next {
                    planner = match self.ask(id, JobResult::Large(Box::new((planner, order))))? {
                        JobWork::Large(planner) => planner,
                        _ => unreachable!("a large command is answered by its planner"),
                    };
                    next = planner.step();
                }
                let planner = self.planner.insert(planner);
                (planner.begin_pass(), planner.brief.member.answers.clone(), true)
            }
        };
        let (setting, known) = workspace.into_parts();
        Some(Answer { setting, known, node_answers, is_same_batch })
    }

    fn ask(&mut self, id: u64, result: JobResult) -> Option<JobWork> {
        let job = (self.exchange)(WaitId(id), JobDone { id, result });
        self.has_left = job.is_none();
        job.map(|job| job.work)
    }
}

/// Only the job's own thread takes it: a workspace owns its source, and must stay `Send`.
fn lock(link: &Mutex<Link>) -> MutexGuard<'_, Link> {
    link.lock().unwrap_or_else(PoisonError::into_inner)
}
