//! The queue of one core's tasks to the script workers, and of their results back.

use std::collections::VecDeque;
use std::sync::Arc;

use coracle_engine::{Core, Job, JobDone, Reply, Token, WaitId};
use coracle_ring::Waker;
use coracle_script::{Bytecode, Library, Sha};
use coracle_setup::data_dir::StoredLibrary;
use crossbeam::channel::{Receiver, Sender, bounded};

use super::library_changes::{LibraryChange, Sources};
use super::running::Kind;
use super::waiters::{Handoff, Waiters};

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
    /// Run the top level of a library for the core's own interpreter.
    LoadLibrary(Arc<StoredLibrary>),
    /// Free libraries that the core has given up.
    Free(Vec<Library>),
    /// Find the functions of the libraries in the command with this token.
    Describe(Token, Sources),
}

/// The result of a [`Task`].
pub(crate) enum Done {
    /// For the engine.
    Job(JobDone),
    /// For a client.
    Reply(Token, Reply),
    /// For the core's interpreter.
    Prepared(Prepared),
    /// For the controller, or an error for the client.
    Described(Token, Result<LibraryChange, Reply>),
}

/// What a worker has done for the interpreter of a core.
pub(crate) enum Prepared {
    /// `None` if the script does not compile.
    Script(Sha, Option<Bytecode>),
    /// `None` if the library does not load.
    Library(Sha, Option<Library>),
    Freed,
}

/// A task, and where its result goes.
pub(super) struct Order {
    pub(super) task: Task,
    pub(super) home: Arc<Home>,
}

/// A result. With a wait it is an interim one, and its task goes on.
type Delivery = (Done, Option<(WaitId, Kind, Arc<Handoff>)>);

/// The return channel from the workers to a core.
pub(super) struct Home {
    results: Sender<Delivery>,
    waker: Waker,
}

impl Home {
    pub(super) fn deliver(&self, delivery: Delivery) {
        // There is room for two results of every task. It fails only if the core has ended.
        if self.results.send(delivery).is_ok() {
            self.waker.wake();
        }
    }
}

/// A core's handle on the workers. No call blocks.
pub(crate) struct TaskQueue {
    queue: Sender<Order>,
    large_queue: Sender<Order>,
    home: Arc<Home>,
    results: Receiver<Delivery>,
    waiters: Waiters,
    away: usize,
    /// All but a few belong to commands of clients, so the limits of connections bound them.
    waiting: VecDeque<Task>,
}

impl TaskQueue {
    /// Creates the queue of the core that `waker` wakes.
    pub(super) fn new(
        queue: Sender<Order>,
        large_queue: Sender<Order>,
        waiters: Waiters,
        waker: Waker,
    ) -> Self {
        let (sender, results) = bounded(2 * TASKS_AWAY_MAX);
        let home = Arc::new(Home { results: sender, waker });
        Self { queue, large_queue, home, results, waiters, away: 0, waiting: VecDeque::new() }
    }

    /// Hands a job to the script that waits for it, or else to the workers.
    pub(crate) fn push_job(&mut self, job: Job) {
        if let Some(job) = self.waiters.hand_over(Box::new(job)) {
            self.push(Task::Job(job));
        }
    }

    /// See [`Waiters::check`]. It is due with each tick, and after the results of a turn.
    pub(crate) fn check_waiters(&mut self, core: &mut Core) {
        self.waiters.check(core);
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
        let (done, wait) = self.results.try_recv().ok()?;
        if let Some((id, kind, handoff)) = wait {
            self.waiters.add(id, kind, handoff);
            return Some(done);
        }
        self.away -= 1;
        if let Some(task) = self.waiting.pop_front() {
            self.push(task);
        }
        Some(done)
    }
}
