//! Threads that decode large commands, and encode and free large replies, so that no core does.

use std::sync::Arc;

use coracle_ring::Waker;
use crossbeam::channel::{Receiver, Sender, unbounded};

use crate::worker_thread::prepare_thread;

/// `S` is the state that all threads share.
type Task<S> = Box<dyn FnOnce(&S) + Send>;

/// The tasks of all cores. Each belongs to a command, so the limits of connections bound them.
pub(crate) struct Pool<S> {
    tasks: (Sender<Task<S>>, Receiver<Task<S>>),
}

impl<S> Pool<S> {
    /// Nothing runs until threads call [`Pool::work`].
    pub(crate) fn new() -> Self {
        Self { tasks: unbounded() }
    }

    /// The handle of the core that `waker` wakes.
    pub(crate) fn handle<T>(&self, waker: Waker) -> Offload<S, T> {
        let (sender, results) = unbounded();
        Offload { tasks: self.tasks.0.clone(), home: Arc::new((sender, waker)), results }
    }

    /// Serves until the process ends.
    pub(crate) fn work(&self, shared: &S) {
        prepare_thread();
        self.tasks.1.iter().for_each(|task| task(shared));
    }
}

/// A core's handle on the pool, for tasks whose results are `T`. No call blocks.
pub(crate) struct Offload<S, T> {
    tasks: Sender<Task<S>>,
    home: Arc<(Sender<T>, Waker)>,
    results: Receiver<T>,
}

impl<S, T: Send + 'static> Offload<S, T> {
    /// Has a thread run `task`, and wake the core.
    pub(crate) fn run(&self, task: impl FnOnce(&S) -> T + Send + 'static) {
        let home = Arc::clone(&self.home);
        self.send(Box::new(move |shared| {
            // This fails only if the core has ended.
            if home.0.send(task(shared)).is_ok() {
                home.1.wake();
            }
        }));
    }

    /// Has a thread drop `garbage`.
    pub(crate) fn free(&self, garbage: impl Send + 'static) {
        self.send(Box::new(move |_| drop(garbage)));
    }

    /// The next result, if there is one.
    pub(crate) fn pop(&self) -> Option<T> {
        self.results.try_recv().ok()
    }

    fn send(&self, task: Task<S>) {
        assert!(self.tasks.send(task).is_ok(), "the pool outlives the cores");
    }
}
