//! Scripts that wait for their keys, as on a node. Each has a thread for its stack, which runs only
//! while the cluster waits for it, so a test stays deterministic.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use coracle_engine::{CoreAddr, Job, JobDone, WaitId};

use crate::testing::{Cluster, scripts};

type Channels = (Sender<Job>, Receiver<(JobDone, Option<WaitId>)>);

#[derive(Default)]
pub(super) struct WaitingScripts {
    prepare: Option<fn()>,
    /// Each with its core and the generation of that.
    waiting: Vec<((CoreAddr, u64), WaitId, Channels)>,
    begun: usize,
    continued: usize,
}

impl Cluster {
    /// From now on scripts wait instead of running again. `prepare` sets the limits of a thread.
    pub fn let_scripts_wait(&mut self, prepare: fn()) {
        self.waiting_scripts.prepare = Some(prepare);
    }

    /// How many jobs have begun since the last call, and how many have answered a waiting script.
    pub fn take_job_counts(&mut self) -> (usize, usize) {
        let WaitingScripts { begun, continued, .. } = &mut self.waiting_scripts;
        (std::mem::take(begun), std::mem::take(continued))
    }
}

impl WaitingScripts {
    pub(super) fn run(&mut self, core: (CoreAddr, u64), job: Job) -> JobDone {
        let waiter = self.waiting.iter().position(|it| it.0 == core && job.answers(it.1));
        *waiter.map_or(&mut self.begun, |_| &mut self.continued) += 1;
        let channels = match (waiter, self.prepare) {
            (_, None) => return job.run(&mut scripts::run),
            (Some(position), _) => self.waiting.remove(position).2,
            (None, Some(prepare)) => spawn(prepare),
        };
        channels.0.send(job).expect("the thread waits");
        let (done, wait) = channels.1.recv().expect("the script does not panic");
        self.waiting.extend(wait.map(|id| (core, id, channels)));
        done
    }
}

fn spawn(prepare: fn()) -> Channels {
    let ((to_thread, jobs), (results, from_thread)) = (channel::<Job>(), channel());
    #[expect(clippy::disallowed_methods, reason = "it runs in lockstep with its cluster")]
    thread::spawn(move || {
        prepare();
        let (first, interim) = (jobs.recv().ok()?, results.clone());
        let exchange = move |id, done| {
            interim.send((done, Some(id))).ok()?;
            jobs.recv().ok()
        };
        let done = first.run_waiting(&mut scripts::run, &mut || false, Box::new(exchange));
        results.send((done, None)).ok()
    });
    (to_thread, from_thread)
}
