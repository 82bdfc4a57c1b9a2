//! Scripts that wait for their keys, as on a node. Each has a thread for its stack, which runs only
//! while its driver waits for it, so a run stays deterministic.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};

use coracle_engine::command::Script;
use coracle_engine::testing::inherit_settings;
use coracle_engine::{CoreAddr, Job, JobDone, Reply, WaitId, Workspace};

/// A core and the number of its start.
type Process = (CoreAddr, u64);

/// Runs a script in a job.
type Interpreter = fn(Script<'_>, &mut Workspace) -> Result<Reply, Reply>;

/// The scripts that wait, on all cores.
#[derive(Default)]
pub struct ScriptThreads {
    waiting: Vec<(Process, WaitId, ScriptThread)>,
}

struct ScriptThread {
    jobs: Sender<Job>,
    results: Receiver<(JobDone, Option<WaitId>)>,
    handle: JoinHandle<Option<()>>,
}

impl ScriptThreads {
    /// Runs a job until it ends or waits. Returns also whether it has answered a waiting script.
    /// A new job is late after `commands_max` commands.
    pub fn run(
        &mut self,
        core: Process,
        job: Job,
        interpreter: Interpreter,
        commands_max: u64,
    ) -> (JobDone, bool) {
        let waiter = self.waiting.iter().position(|it| it.0 == core && job.answers(it.1));
        let thread = match waiter {
            Some(position) => self.waiting.remove(position).2,
            None => ScriptThread::spawn(interpreter, commands_max),
        };
        thread.jobs.send(job).expect("the thread waits");
        let Ok((done, wait)) = thread.results.recv() else {
            thread.end();
            unreachable!("only a panic leaves a job without a result");
        };
        match wait {
            Some(id) => self.waiting.push((core, id, thread)),
            None => thread.end(),
        }
        (done, waiter.is_some())
    }

    /// Takes the threads away from some scripts, which begin again if they get another job.
    pub fn evict(&mut self, mut leaves: impl FnMut(Process, WaitId) -> bool) {
        self.waiting.extract_if(.., |it| leaves(it.0, it.1)).for_each(|it| it.2.end());
    }
}

impl ScriptThread {
    fn spawn(mut interpreter: Interpreter, commands_max: u64) -> Self {
        let ((jobs, inbox), (outbox, results)) = (channel::<Job>(), channel());
        let (inherit, mut begun) = (inherit_settings(), 1..);
        #[expect(clippy::disallowed_methods, reason = "it runs in lockstep with its driver")]
        let handle = thread::spawn(move || {
            inherit();
            let (first, interim) = (inbox.recv().ok()?, outbox.clone());
            let exchange = move |id, done| {
                interim.send((done, Some(id))).ok()?;
                inbox.recv().ok()
            };
            let is_late = &mut || begun.next() >= Some(commands_max);
            let done = first.run(&mut interpreter, is_late, Box::new(exchange));
            outbox.send((done, None)).ok()
        });
        Self { jobs, results, handle }
    }

    /// Waits for its end, and passes on a panic.
    fn end(self) {
        drop(self.jobs);
        if let Err(panic) = self.handle.join() {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            panic!("a job has panicked: {:?}", text.or(panic.downcast_ref::<&str>().copied()));
        }
    }
}
