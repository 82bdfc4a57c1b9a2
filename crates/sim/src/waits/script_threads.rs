//! Scripts that wait for their keys, as on a node. Each has a thread for its stack, which runs only
//! while the simulator waits for it, so the seed still decides everything.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};

use coracle_engine::{Job, JobDone, WaitId};

use crate::transactions::scripts::run_in_job;

/// A host and its generation.
type Process = (usize, u64);

/// The scripts that wait, on all cores.
#[derive(Default)]
pub(crate) struct ScriptThreads {
    waiting: Vec<(Process, WaitId, ScriptThread)>,
}

struct ScriptThread {
    jobs: Sender<Job>,
    results: Receiver<(JobDone, Option<WaitId>)>,
    handle: JoinHandle<Option<()>>,
}

impl ScriptThreads {
    /// Runs a job until it ends or waits. Returns also whether it has answered a waiting script.
    /// A new thread first calls `prepare`, which can set its limits.
    pub(crate) fn run(
        &mut self,
        core: Process,
        job: Job,
        prepare: impl FnOnce() + Send + 'static,
    ) -> (JobDone, bool) {
        let waiter = self.waiting.iter().position(|it| it.0 == core && job.answers(it.1));
        let thread = match waiter {
            Some(position) => self.waiting.remove(position).2,
            None => ScriptThread::spawn(prepare),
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
    pub(crate) fn evict(&mut self, mut leaves: impl FnMut(Process, WaitId) -> bool) {
        self.waiting.extract_if(.., |it| leaves(it.0, it.1)).for_each(|it| it.2.end());
    }
}

impl ScriptThread {
    fn spawn(prepare: impl FnOnce() + Send + 'static) -> Self {
        let ((jobs, inbox), (outbox, results)) = (channel::<Job>(), channel());
        let handle = thread::spawn(move || {
            prepare();
            let (first, interim) = (inbox.recv().ok()?, outbox.clone());
            let exchange = move |id, done| {
                interim.send((done, Some(id))).ok()?;
                inbox.recv().ok()
            };
            let done = first.run_waiting(&mut run_in_job, &mut || false, Box::new(exchange));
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
