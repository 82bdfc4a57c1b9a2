//! The queue of one core's tasks to the script workers, and of their results back.

use std::collections::VecDeque;
use std::sync::Arc;

use coracle_engine::{Job, JobDone, Reply, Token};
use coracle_ring::Waker;
use coracle_script::{Bytecode, Sha};
use crossbeam::channel::{Receiver, Sender, bounded};

/// Tasks of one core that can be with the workers; further ones wait in its [`TaskQueue`].
pub(super) const TASKS_AWAY_MAX: usize = 256;

/// Work for a worker.
pub(crate) enum Task {
    /// Execute a command on the keys that the engine has fetched.
    Job(Box<Job>),
    /// `SCRIPT LOAD` of this script, for the command with this token.
    Load(Token, Box<[u8]>),
    /// Compile the script with this digest for the core's own interpreter.
    Compile(Sha, Box<[u8]>),
}

/// The result of a [`Task`].
pub(crate) enum Done {
    /// For the engine.
    Job(JobDone),
    /// For a client.
    Reply(Token, Reply),
    /// For the core's interpreter; `None` if the script does not compile.
    Compiled(Sha, Option<Bytecode>),
}

/// A task, and where its result goes.
pub(super) struct Order {
    pub(super) task: Task,
    pub(super) home: Arc<Home>,
}

/// The return channel from the workers to a core.
pub(super) struct Home {
    results: Sender<Done>,
    waker: Waker,
}

impl Home {
    pub(super) fn deliver(&self, done: Done) {
        // There is room for the result of every task. It fails only if the core has ended.
        if self.results.send(done).is_ok() {
            self.waker.wake();
        }
    }
}

/// A core's handle on the workers. No call blocks.
pub(crate) struct TaskQueue {
    queue: Sender<Order>,
    large_queue: Sender<Order>,
    home: Arc<Home>,
    results: Receiver<Done>,
    away: usize,
    /// All but a few belong to commands of clients, so the limits of connections bound them.
    waiting: VecDeque<Task>,
}

impl TaskQueue {
    /// Creates the queue of the core that `waker` wakes.
    pub(super) fn new(queue: Sender<Order>, large_queue: Sender<Order>, waker: Waker) -> Self {
        let (sender, results) = bounded(TASKS_AWAY_MAX);
        let home = Arc::new(Home { results: sender, waker });
        Self { queue, large_queue, home, results, away: 0, waiting: VecDeque::new() }
    }

    /// Hands a task to the workers, now or when they have finished others.
    pub(crate) fn push(&mut self, task: Task) {
        if self.away == TASKS_AWAY_MAX {
            return self.waiting.push_back(task);
        }
        self.away += 1;
        let is_large = matches!(&task, Task::Job(job) if job.is_large());
        let queue = if is_large { &self.large_queue } else { &self.queue };
        let sent = queue.try_send(Order { task, home: Arc::clone(&self.home) });
        assert!(sent.is_ok(), "the queue has room for the tasks of all cores");
    }

    /// The next result, if there is one.
    pub(crate) fn pop(&mut self) -> Option<Done> {
        if self.away == 0 {
            return None;
        }
        let done = self.results.try_recv().ok()?;
        self.away -= 1;
        if let Some(task) = self.waiting.pop_front() {
            self.push(task);
        }
        Some(done)
    }
}
