//! Threads that decode large commands, and encode and free large replies, so that no core does.

use std::sync::Arc;

use coracle_ring::Waker;
use crossbeam::channel::{Receiver, Sender, unbounded};

use crate::shared::Shared;

/// The nice value of all threads that work for cores: an event loop on the same CPU runs first.
const NICE: i32 = 5;

type Task = Box<dyn FnOnce(&Shared) + Send>;

/// The tasks of all cores. Each belongs to a command, so the limits of connections bound them.
pub(crate) struct Pool {
    tasks: (Sender<Task>, Receiver<Task>),
}

impl Pool {
    /// Nothing runs until threads call [`Pool::work`].
    pub(crate) fn new() -> Self {
        Self { tasks: unbounded() }
    }

    /// The handle of the core that `waker` wakes.
    pub(crate) fn handle<T>(&self, waker: Waker) -> Offload<T> {
        let (sender, results) = unbounded();
        Offload { tasks: self.tasks.0.clone(), home: Arc::new((sender, waker)), results }
    }

    /// Serves until the process ends.
    pub(crate) fn work(&self, shared: &Shared) {
        prepare_thread();
        self.tasks.1.iter().for_each(|task| task(shared));
    }
}

/// A core's handle on the pool, for tasks whose results are `T`. No call blocks.
pub(crate) struct Offload<T> {
    tasks: Sender<Task>,
    home: Arc<(Sender<T>, Waker)>,
    results: Receiver<T>,
}

impl<T: Send + 'static> Offload<T> {
    /// Has a thread run `task`, and wake the core.
    pub(crate) fn run(&self, task: impl FnOnce(&Shared) -> T + Send + 'static) {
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

    fn send(&self, task: Task) {
        assert!(self.tasks.send(task).is_ok(), "the pool outlives the cores");
    }
}

/// To be called by each thread that works for the cores.
pub(crate) fn prepare_thread() {
    if let Err(error) = rustix::process::nice(NICE) {
        tracing::warn!(target: "node", "cannot lower the priority of a worker thread: {error}");
    }
    #[cfg(feature = "failpoints")]
    coracle_engine::set_tiny_limits(crate::failpoints::has_tiny_limits());
}
