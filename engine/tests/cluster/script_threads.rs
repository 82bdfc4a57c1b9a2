//! Scripts that wait for their keys, as on a node. Each has a thread for its stack, which runs only
//! while the cluster waits for it, so a test stays deterministic.

use std::cell::Cell;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use coracle_driver::testing::{Cluster, run_script};
use coracle_engine::{CoreAddr, Job, JobDone, WaitId};

type Channels = (Sender<Job>, Receiver<(JobDone, Option<WaitId>)>);

thread_local! {
    static COUNTS: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
}

/// From now on scripts wait instead of running again. `prepare` sets the limits of a thread. No
/// node may restart.
pub(super) fn let_scripts_wait(cluster: &mut Cluster, prepare: fn()) {
    let mut waiting: Vec<(CoreAddr, WaitId, Channels)> = Vec::new();
    cluster.run_jobs_with(Box::new(move |core, job| {
        let waiter = waiting.iter().position(|it| it.0 == core && job.answers(it.1));
        COUNTS.set(match (waiter, COUNTS.get()) {
            (None, (begun, continued)) => (begun + 1, continued),
            (Some(_), (begun, continued)) => (begun, continued + 1),
        });
        let channels = waiter.map_or_else(|| spawn(prepare), |it| waiting.remove(it).2);
        channels.0.send(job).expect("the thread waits");
        let (done, wait) = channels.1.recv().expect("the script does not panic");
        waiting.extend(wait.map(|id| (core, id, channels)));
        done
    }));
}

/// How many jobs have begun since the last call, and how many have answered a waiting script.
pub(super) fn take_job_counts() -> (usize, usize) {
    COUNTS.take()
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
        let done = first.run_waiting(&mut run_script, &mut || false, Box::new(exchange));
        results.send((done, None)).ok()
    });
    (to_thread, from_thread)
}
