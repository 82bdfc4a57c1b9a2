//! Lua in a node: the cache of scripts, the libraries of functions, their commands, the interpreter
//! of each core for short runs, and the threads that run the jobs of the engine so that no core
//! waits for a long one.
//!
//! Not here: Lua (`coracle-script`), and how a script becomes a transaction (`engine`).

mod arguments;
mod cache;
mod commands;
mod exchange;
mod function_calls;
mod libraries;
mod library_changes;
mod library_reports;
mod library_sizes;
pub(crate) mod on_core;
mod references;
mod running;
mod task_queue;
mod waiters;
mod worker;

use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coracle_ring::Waker;
use coracle_script::Limits;
use coracle_setup::config::Config;
use crossbeam::channel::{Receiver, Sender, bounded};

use self::cache::Cache;
use self::library_sizes::LibrarySizes;
use self::running::WorkerState;
use self::task_queue::{Order, TASKS_AWAY_MAX};
use self::waiters::{Kills, Waiters};
use crate::command_text::ScriptTrace;
use crate::mutex::lock;

pub(crate) use self::commands::{Action, decode, decode_queued, unresolved};
pub(crate) use self::function_calls::{FunctionCall, is_function_call};
pub(crate) use self::libraries::CurrentLibraries;
pub(crate) use self::library_changes::{LibraryChange, Request};
pub(crate) use self::references::Pins;
pub(crate) use self::task_queue::{Done, Task, TaskQueue};
pub(crate) use self::worker::STACK_BYTES;

/// The script cache, the libraries and the worker pool of a node.
pub(crate) struct Scripts {
    limits: Limits,
    /// A script of a large command may exceed the memory of `limits`.
    lends_memory: bool,
    cache: Mutex<Cache>,
    libraries: CurrentLibraries,
    library_sizes: LibrarySizes,
    /// It has room for all tasks that the cores can have in flight, so no core ever blocks on it.
    queue: (Sender<Order>, Receiver<Order>),
    /// The same for the jobs of large commands, which only the last worker takes.
    large_queue: (Sender<Order>, Receiver<Order>),
    workers: Vec<Arc<WorkerState>>,
    /// Those that take from `queue`, and have no task.
    idle_workers: Arc<AtomicUsize>,
    kills: Arc<Kills>,
    /// The cores that record commands for monitors.
    tracing_cores: AtomicIsize,
}

impl Scripts {
    /// Creates the pool. Nothing runs until threads call [`Scripts::work`].
    pub(crate) fn new(node: &Config) -> Self {
        let (config, cores) = (node.values(), node.core_count());
        let time = Duration::from_millis(u64::from(config.script_time_ms));
        Self {
            limits: Limits { time, memory_bytes: config.script_memory.0 as usize },
            cache: Mutex::new(Cache::new(config.script_cache.0 as usize)),
            libraries: CurrentLibraries::default(),
            library_sizes: LibrarySizes::default(),
            queue: bounded(usize::from(cores) * TASKS_AWAY_MAX),
            large_queue: bounded(usize::from(cores) * TASKS_AWAY_MAX),
            idle_workers: Arc::new(AtomicUsize::new(config.script_threads as usize)),
            kills: Arc::default(),
            tracing_cores: AtomicIsize::new(0),
            lends_memory: node.lends_memory_to_scripts(),
            workers: (0..=config.script_threads).map(|_| Arc::default()).collect(),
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

    pub(crate) const fn libraries(&self) -> &CurrentLibraries {
        &self.libraries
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
