//! What the workers are running, for `SCRIPT KILL`, `FUNCTION KILL` and `FUNCTION STATS`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use coracle_engine::command::Script;

use crate::mutex::lock;

/// `FUNCTION STATS` shows so many arguments of a call, and so many bytes of each.
const SHOWN_COUNT: usize = 32;
const SHOWN_BYTES: usize = 128;

/// Each is stopped only by its own command, as in Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Script,
    Function,
}

/// The state of a worker that other threads need.
#[derive(Default)]
pub(super) struct WorkerState {
    /// Locked while `kill` changes, so that a late `SCRIPT KILL` cannot hit the next script.
    is_running: Mutex<bool>,
    pub(super) kill: Arc<AtomicBool>,
    function: Mutex<Option<RunningFunction>>,
}

#[derive(Clone)]
pub(super) struct RunningFunction {
    pub(super) name: String,
    pub(super) args: Vec<Vec<u8>>,
    pub(super) began: Instant,
}

impl RunningFunction {
    pub(super) fn new(name: &str, script: &Script<'_>, began: Instant) -> Self {
        let key_count = script.keys.len().to_string();
        let head = [b"fcall", name.as_bytes(), key_count.as_bytes()];
        let args = head.iter().chain(&script.keys).chain(&script.args).take(SHOWN_COUNT);
        let args = args.map(|arg| arg[..arg.len().min(SHOWN_BYTES)].to_vec()).collect();
        Self { name: name.to_owned(), args, began }
    }
}

impl WorkerState {
    pub(super) fn set_running(&self, is_running: bool) {
        let mut state = lock(&self.is_running);
        *state = is_running;
        self.kill.store(false, Ordering::Relaxed);
    }

    pub(super) fn set_function(&self, function: Option<RunningFunction>) {
        *lock(&self.function) = function;
    }

    pub(super) fn function(&self) -> Option<RunningFunction> {
        lock(&self.function).clone()
    }

    /// The kind of what it runs, if it runs anything.
    pub(super) fn kind(&self) -> Kind {
        if lock(&self.function).is_some() { Kind::Function } else { Kind::Script }
    }

    /// Stops what it runs if that is of this kind. Returns the kind that it has found.
    pub(super) fn kill(&self, kind: Kind) -> Option<Kind> {
        let is_running = lock(&self.is_running);
        let found = is_running.then(|| self.kind());
        self.kill.fetch_or(found == Some(kind), Ordering::Relaxed);
        found
    }
}
