//! Time and memory limits of a script run, and the reasons for aborting one.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coracle_engine::Reply;

use crate::error::{Error, Result};

/// Maximum size of a script's reply, as [`Reply::bytes`] counts it, unless
/// [`Interpreter::set_sizes`](crate::Interpreter::set_sizes) allows more.
pub const REPLY_BYTES_MAX: usize = 16 << 20;
/// Maximum nesting depth of tables in a reply.
pub const REPLY_DEPTH_MAX: usize = 64;

/// See [`Budget::end_for_host`].
pub(crate) const ENDED_FOR_HOST: &str = "a command of the script was refused";

/// Calls of [`Budget::step`] between two checks.
const STEPS_PER_CHECK: u32 = 16;

/// Elements that a short script may sort.
const SHORT_SORT_MAX: usize = 128;

/// Resource limits of a script.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Time limit, counted from [`Call::started`](crate::Call::started).
    pub time: Duration,
    /// Limit of Lua's heap, including garbage that has not been collected yet.
    pub memory_bytes: usize,
}

/// The CPU time that the calling thread has used.
pub type CpuClock = fn() -> Duration;

/// Why a script was aborted. The caller must discard its writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// The script does not compile; this is the compiler's message.
    Syntax(String),
    /// The kill flag was set, as by `SCRIPT KILL`.
    Killed,
    /// The script exceeded this time limit.
    Time(Duration),
    /// The script exceeded this memory limit, in bytes.
    Memory(usize),
    /// The reply is larger than its limit, by default [`REPLY_BYTES_MAX`].
    ReplySize,
    /// The reply is nested deeper than [`REPLY_DEPTH_MAX`].
    ReplyDepth,
    /// The script met another limit, or the interpreter failed. The text says which.
    Failed(String),
}

impl Stopped {
    /// The error reply for the client.
    pub fn reply(&self) -> Reply {
        let why = match self {
            Self::Syntax(text) => {
                return Reply::Error(format!("ERR Error compiling script (new function): {text}"));
            }
            Self::Killed => "Script killed by user with SCRIPT KILL".to_owned(),
            Self::Time(limit) => {
                format!("the script ran for more than {} ms (script_time_ms)", limit.as_millis())
            }
            Self::Memory(limit) => {
                format!("the script needs more than {limit} bytes of memory (script_memory)")
            }
            Self::ReplySize => {
                format!("the reply of the script is larger than {REPLY_BYTES_MAX} bytes")
            }
            Self::ReplyDepth => format!(
                "the reply of the script has more than {REPLY_DEPTH_MAX} tables inside each other"
            ),
            Self::Failed(text) => text.clone(),
        };
        Reply::Error(format!("ERR {why}; nothing was written"))
    }
}

/// Enforces the limits of the current run. Once it has stopped the run, every later check fails
/// too, so a script gains nothing by catching the error.
pub(crate) struct Budget {
    limits: Cell<Limits>,
    reply_bytes_max: Cell<usize>,
    kill: Arc<AtomicBool>,
    started: Cell<Instant>,
    /// The end of the time limit, if an `Instant` can hold it.
    deadline: Cell<Option<Instant>>,
    /// See [`Interpreter::short`](crate::Interpreter::short).
    cpu_clock: Option<CpuClock>,
    /// What it showed when the time limit was first found to be exceeded.
    late_at: Cell<Option<Duration>>,
    stopped: Cell<Option<Stopped>>,
    steps: Cell<u32>,
    /// See [`Host::patience`](crate::Host::patience).
    pub(crate) patience: Cell<Option<usize>>,
}

impl Budget {
    pub(crate) fn new(limits: Limits, kill: Arc<AtomicBool>, cpu_clock: Option<CpuClock>) -> Self {
        let (stopped, steps, reply_bytes_max, late_at, patience, deadline) = Default::default();
        let (limits, started) = (Cell::new(limits), Cell::new(Instant::now()));
        Self {
            limits,
            reply_bytes_max,
            kill,
            started,
            deadline,
            cpu_clock,
            late_at,
            stopped,
            steps,
            patience,
        }
    }

    /// Begins a run, whose time counts from `started`.
    pub(crate) fn begin(&self, started: Instant, limits: Limits, reply_bytes_max: usize) {
        if self.started.replace(started) != started {
            self.late_at.set(None);
        }
        self.deadline.set(started.checked_add(limits.time));
        self.limits.set(limits);
        self.patience.set(None);
        self.reply_bytes_max.set(reply_bytes_max);
    }

    pub(crate) const fn reply_bytes_max(&self) -> usize {
        self.reply_bytes_max.get()
    }

    /// Fails if the script was stopped or killed, or has exceeded its time limit.
    pub(crate) fn check(&self) -> Result<()> {
        if let Some(why) = self.stopped.take() {
            Err(self.stop(why))
        } else if self.kill.load(Ordering::Relaxed) {
            Err(self.stop(Stopped::Killed))
        } else if self.deadline.get().is_some_and(|end| Instant::now() > end)
            && self.has_used_grace()
        {
            Err(self.stop(Stopped::Time(self.limits.get().time)))
        } else {
            Ok(())
        }
    }

    /// As [`Budget::check`], after some hundred instructions.
    pub(crate) fn check_instructions(&self) -> Result<()> {
        self.patience.set(self.patience.get().map(|left| left.saturating_sub(1)));
        if self.patience.get() == Some(0) { Err(self.end_for_host()) } else { self.check() }
    }

    /// Stops the run for a reason that its host knows.
    pub(crate) fn end_for_host(&self) -> Error {
        self.refuse(ENDED_FOR_HOST)
    }

    /// A thread that has only waited for its CPU is not to stop a short script. Its CPU time takes
    /// a system call to read, which most runs never make.
    #[cold]
    fn has_used_grace(&self) -> bool {
        self.cpu_clock.is_none_or(|clock| {
            let now = clock();
            let since = self.late_at.get().unwrap_or(now);
            self.late_at.set(Some(since));
            now.saturating_sub(since) > self.limits.get().time
        })
    }

    /// Fails if a sort of so many elements is too long: nothing can stop it once it has begun.
    pub(crate) fn check_sort(&self, count: usize) -> Result<()> {
        match self.cpu_clock.is_some() && count > SHORT_SORT_MAX {
            true => Err(self.stop(Stopped::Time(self.limits.get().time))),
            false => self.check(),
        }
    }

    /// Counts one element of a conversion, and checks now and then: reading the clock would take
    /// as long as most elements.
    #[inline]
    pub(crate) fn step(&self) -> Result<()> {
        self.steps.set((self.steps.get() + 1) % STEPS_PER_CHECK);
        if self.steps.get() == 0 { self.check() } else { Ok(()) }
    }

    /// A length for a format that has 32 bits for it. More counts as a lack of memory.
    pub(crate) fn length(&self, length: usize) -> Result<u32> {
        u32::try_from(length).map_err(|_| self.out_of_memory())
    }

    /// Fails if a buffer of `bytes` outside of Lua's heap would exceed the memory limit.
    pub(crate) fn check_size(&self, bytes: usize) -> Result<()> {
        if bytes > self.limits.get().memory_bytes { Err(self.out_of_memory()) } else { Ok(()) }
    }

    /// Stops the run for lack of memory.
    pub(crate) fn out_of_memory(&self) -> Error {
        self.stop(Stopped::Memory(self.limits.get().memory_bytes))
    }

    /// Stops the run at a limit that Redis does not have, so that it keeps none of its writes.
    pub(crate) fn refuse(&self, why: impl Into<String>) -> Error {
        self.stop(Stopped::Failed(why.into()))
    }

    /// Stops the run; the first reason is kept. Returns the error that unwinds the script.
    #[cold]
    pub(crate) fn stop(&self, why: Stopped) -> Error {
        self.stopped.set(self.stopped.take().or(Some(why)));
        Error::runtime("the script was stopped")
    }

    /// Ends the run, and says why it was stopped, if it was.
    pub(crate) fn end(&self) -> Option<Stopped> {
        self.stopped.take()
    }
}
