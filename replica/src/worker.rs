//! Worker threads for blocking work.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use coracle_ring::Waker;

use crate::error::Failure;

type Job<T> = Box<dyn FnOnce() -> Result<T, Failure> + Send>;

/// Runs jobs in order until one fails. Its owner bounds their number. Dropping it waits for one job
/// at most, and skips the others.
pub(crate) struct Worker<T> {
    jobs: mpsc::Sender<Job<T>>,
    results: mpsc::Receiver<Result<T, Failure>>,
    /// Dropped last, when the closed channels end the thread.
    _thread: Joined,
}

impl<T: Send + 'static> Worker<T> {
    pub(crate) fn start(name: &str, waker: Waker) -> Result<Self, Failure> {
        let (jobs, queue) = mpsc::channel::<Job<T>>();
        let (done, results) = mpsc::channel();
        let thread = Joined::spawn(name, move || {
            for job in queue {
                let result = catching(job);
                let has_failed = result.is_err();
                let is_unwanted = done.send(result).is_err();
                waker.wake();
                if has_failed || is_unwanted {
                    return;
                }
            }
        })?;
        Ok(Self { jobs, results, _thread: thread })
    }

    pub(crate) fn run(&self, job: impl FnOnce() -> Result<T, Failure> + Send + 'static) {
        // If the thread has ended, `poll` reports why.
        let _ = self.jobs.send(Box::new(job));
    }

    pub(crate) fn poll(&self) -> Result<Option<T>, Failure> {
        self.results.try_recv().ok().transpose()
    }
}

/// A thread that is joined on drop.
pub(crate) struct Joined(Option<JoinHandle<()>>);

impl Joined {
    pub(crate) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<Self, Failure> {
        let thread = thread::Builder::new().name(name.to_owned()).spawn(work);
        Ok(Self(Some(thread.map_err(|error| Failure::system("start a thread", error))?)))
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        // Waking a future can drop it, and with it the last handle, on the member's own thread.
        if let Some(other) = self.0.take_if(|it| it.thread().id() != thread::current().id()) {
            let _ = other.join();
        }
    }
}

/// Turns a panic into a failure.
pub(crate) fn catching<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(Failure::Panicked(text.unwrap_or("no message").to_owned()))
    })
}
