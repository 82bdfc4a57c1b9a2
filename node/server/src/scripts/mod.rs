//! Lua scripts in a node: their cache, their commands, the interpreter of each core for short
//! scripts, and the threads that run the jobs of the engine so that no core waits for a long one.
//!
//! Not here: Lua (`coracle-script`), and how a script becomes a transaction (`engine`).

mod cache;
mod commands;
mod exchange;
pub(crate) mod on_core;
mod references;
mod task_queue;
mod waiters;
mod worker;

use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_ring::Waker;
use coracle_script::Limits;
use coracle_setup::config::Config;
use crossbeam::channel::{Receiver, Sender, bounded};

use self::cache::Cache;
use self::task_queue::{Order, TASKS_AWAY_MAX};
use self::waiters::{Kills, Waiters};
use crate::command_text::ScriptTrace;

pub(crate) use self::commands::{Action, decode, decode_queued, unresolved};
pub(crate) use self::references::Pins;
pub(crate) use self::task_queue::{Done, Task, TaskQueue};
pub(crate) use self::worker::STACK_BYTES;

/// The script cache and the worker pool of a node.
pub(crate) struct Scripts {
    limits: Limits,
    /// A script of a large command may exceed the memory of `limits`.
    lends_memory: bool,
    cache: Mutex<Cache>,
    /// It has room for all tasks that the cores can have in flight, so no core ever blocks on it.
    queue: (Sender<Order>, Receiver<Order>),
    /// The same for the jobs of large commands, which only the last worker takes.
    large_queue: (Sender<Order>, Receiver<Order>),
    workers: Vec<WorkerState>,
    /// Those that take from `queue`, and have no task.
    idle_workers: Arc<AtomicUsize>,
    kills: Arc<Kills>,
    /// The cores that record commands for monitors.
    tracing_cores: AtomicIsize,
}

/// The state of a worker that `SCRIPT KILL` needs.
#[derive(Default)]
struct WorkerState {
    /// Locked while `kill` changes, so that a late `SCRIPT KILL` cannot hit the next script.
    is_running: Mutex<bool>,
    kill: Arc<AtomicBool>,
}

impl WorkerState {
    fn set_running(&self, is_running: bool) {
        let mut state = lock(&self.is_running);
        *state = is_running;
        self.kill.store(false, Ordering::Relaxed);
    }

    /// Returns whether there was a script to stop.
    fn kill(&self) -> bool {
        let is_running = lock(&self.is_running);
        self.kill.store(*is_running, Ordering::Relaxed);
        *is_running
    }
}

impl Scripts {
    /// Creates the pool. Nothing runs until threads call [`Scripts::work`].
    pub(crate) fn new(node: &Config) -> Self {
        let (config, cores) = (node.scripts, node.core_count());
        let time = Duration::from_millis(u64::from(config.time_ms));
        Self {
            limits: Limits { time, memory_bytes: config.memory_bytes as usize },
            cache: Mutex::new(Cache::new(config.cache_bytes as usize)),
            queue: bounded(usize::from(cores) * TASKS_AWAY_MAX),
            large_queue: bounded(usize::from(cores) * TASKS_AWAY_MAX),
            idle_workers: Arc::new(AtomicUsize::new(config.threads as usize)),
            kills: Arc::default(),
            tracing_cores: AtomicIsize::new(0),
            lends_memory: node.lends_memory_to_scripts(),
            workers: (0..=config.threads).map(|_| WorkerState::default()).collect(),
        }
    }

    /// Creates the task queue of the core that `waker` wakes.
    pub(crate) fn task_queue(&self, waker: Waker) -> TaskQueue {
        let waiters = Waiters::new(Arc::clone(&self.kills), self.limits.time);
        TaskQueue::new(self.queue.0.clone(), self.large_queue.0.clone(), waiters, waker)
    }

    /// The trace for a run that begins, if there are monitors.
    fn trace(&self) -> Option<ScriptTrace> {
        (self.tracing_cores.load(Ordering::Relaxed) > 0).then(ScriptTrace::default)
    }

    /// Number of scripts in the cache.
    pub(crate) fn cached_count(&self) -> usize {
        lock(&self.cache).len()
    }

    /// Number of threads that must call [`Scripts::work`].
    pub(crate) const fn worker_count(&self) -> usize {
        self.workers.len()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
