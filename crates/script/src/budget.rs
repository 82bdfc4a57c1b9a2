//! Time and memory limits of a script run, and the reasons for aborting one.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coracle_engine::Reply;

use crate::bridge::Heap;
use crate::convert::cut;
use crate::error::{Cause, Error, Result};

/// Maximum size of a script's reply, as [`Reply::bytes`] counts it, unless
/// [`Interpreter::set_sizes`](crate::Interpreter::set_sizes) allows more.
pub const REPLY_BYTES_MAX: usize = 16 << 20;
/// Maximum nesting depth of tables in a reply.
pub const REPLY_DEPTH_MAX: usize = 64;

/// See [`Budget::end_for_host`].
const ENDED_FOR_HOST: &str = "a command of the script was refused";

/// Calls of [`Budget::step`] between two checks.
const STEPS_PER_CHECK: u32 = 16;

/// The most instructions between two checks.
pub(crate) const CHECK_INSTRUCTIONS: usize = 200;
/// Bytes that Lua may go through between two checks, for each millisecond of the time limit and at
/// least. Its slowest loop, the comparison of strings of zeros, takes about 8 ns for a byte.
const WORK_BYTES_PER_MS: usize = 8 << 10;
const WORK_BYTES_MIN: usize = 2 << 20;
/// To go through so few bytes takes no longer than some instructions.
const TRIVIAL_BYTES: usize = 4 << 10;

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
    /// Whether the run has ended as by an error, and may soon be repeated.
    pub(crate) fn is_ordinary(&self) -> bool {
        matches!(self, Self::Syntax(_)) || matches!(self, Self::Failed(it) if it == ENDED_FOR_HOST)
    }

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

pub(crate) type Outcome<T> = std::result::Result<T, Stopped>;

/// Enforces the limits of the current run. Once it has stopped the run, every later check fails
/// too, so a script gains nothing by catching the error.
pub(crate) struct Budget {
    /// Those of the next run, or of the current one.
    pub(crate) limits: Limits,
    pub(crate) reply_bytes_max: usize,
    kill: Arc<AtomicBool>,
    started: Instant,
    /// The end of the time limit, if an `Instant` can hold it.
    deadline: Option<Instant>,
    /// See [`Interpreter::short`](crate::Interpreter::short).
    cpu_clock: Option<CpuClock>,
    /// What it showed when the time limit was first found to be exceeded.
    late_at: Cell<Option<Duration>>,
    stopped: Cell<Option<Stopped>>,
    steps: Cell<u32>,
    /// Instructions that the script may run without a call of its host.
    patience: Cell<Option<usize>>,
    /// See [`Interpreter::fail_allocation`](crate::Interpreter::fail_allocation).
    #[cfg(feature = "testing")]
    pub(crate) allocations_left: Option<usize>,
}

impl Budget {
    pub(crate) fn new(limits: Limits, kill: Arc<AtomicBool>, cpu_clock: Option<CpuClock>) -> Self {
        Self {
            limits,
            reply_bytes_max: REPLY_BYTES_MAX,
            kill,
            started: Instant::now(),
            deadline: None,
            cpu_clock,
            late_at: Cell::default(),
            stopped: Cell::default(),
            steps: Cell::default(),
            patience: Cell::default(),
            #[cfg(feature = "testing")]
            allocations_left: None,
        }
    }

    /// Begins a run in this heap, whose time counts from `started`.
    pub(crate) fn begin(&mut self, heap: &Heap, started: Instant) {
        if std::mem::replace(&mut self.started, started) != started {
            self.late_at.set(None);
        }
        self.deadline = started.checked_add(self.limits.time);
        // A panic may have ended the last one.
        (self.stopped, self.patience) = Default::default();
        heap.set_limit(heap.used().saturating_add(self.limits.memory_bytes));
        #[cfg(feature = "testing")]
        heap.allocations_left.set(self.allocations_left);
    }

    /// Ends the run, and lifts the limit of its heap. Its `result` counts only if no limit was met.
    pub(crate) fn end<T>(&mut self, heap: &Heap, result: Result<T>) -> Outcome<T> {
        // Another failure, such as that of a top level, may be only the consequence of that.
        if heap.is_exhausted() {
            let first = self.stopped.take().filter(|it| it.is_ordinary() || *it == Stopped::Killed);
            self.stopped.set(first.or(Some(Stopped::Memory(self.limits.memory_bytes))));
        }
        #[cfg(feature = "testing")]
        {
            self.allocations_left = heap.allocations_left.get();
        }
        heap.lift_limit();
        if let Some(why) = self.stopped.take() {
            return Err(why);
        }
        result.map_err(|error| match error.cause() {
            Cause::Syntax(message) => Stopped::Syntax(cut(message)),
            Cause::Runtime(text) => Stopped::Failed(format!("the Lua interpreter failed: {text}")),
            Cause::OnStack => unreachable!("no error outlives the stack that it is on"),
        })
    }

    /// Bytes that Lua may go through between two checks.
    pub(crate) fn work_bytes(&self) -> usize {
        let time_ms = usize::try_from(self.limits.time.as_millis()).unwrap_or(usize::MAX);
        time_ms.saturating_mul(WORK_BYTES_PER_MS).max(WORK_BYTES_MIN)
    }

    /// Takes the result of [`Host::patience`](crate::Host::patience).
    pub(crate) fn set_patience(&self, patience: Option<usize>) {
        self.patience.set(patience.map(|it| it.saturating_mul(CHECK_INSTRUCTIONS)));
    }

    /// Whether the script has exceeded that.
    pub(crate) fn has_lost_patience(&self) -> bool {
        self.patience.get() == Some(0)
    }

    /// Fails if the script was stopped or killed, or has exceeded its time limit.
    pub(crate) fn check(&self) -> Result<()> {
        if let Some(why) = self.stopped.take() {
            Err(self.stop(why))
        } else if self.kill.load(Ordering::Relaxed) {
            Err(self.stop(Stopped::Killed))
        } else if self.deadline.is_some_and(|end| Instant::now() > end) && self.has_used_grace() {
            Err(self.stop(Stopped::Time(self.limits.time)))
        } else {
            Ok(())
        }
    }

    /// As [`Budget::check`], after so many instructions.
    pub(crate) fn check_instructions(&self, count: usize) -> Result<()> {
        self.patience.set(self.patience.get().map(|left| left.saturating_sub(count)));
        if self.has_lost_patience() { Err(self.end_for_host()) } else { self.check() }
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
            now.saturating_sub(since) > self.limits.time
        })
    }

    /// Comes before a step through so many bytes, which nothing can stop once it has begun. A short
    /// script may take no long one.
    #[inline]
    pub(crate) fn check_work(&self, bytes: usize) -> Result<()> {
        if bytes <= TRIVIAL_BYTES {
            Ok(())
        } else if self.cpu_clock.is_some() && bytes > self.work_bytes() {
            Err(self.stop(Stopped::Time(self.limits.time)))
        } else {
            self.check()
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
        if bytes > self.limits.memory_bytes { Err(self.out_of_memory()) } else { Ok(()) }
    }

    /// Stops the run for lack of memory.
    pub(crate) fn out_of_memory(&self) -> Error {
        self.stop(Stopped::Memory(self.limits.memory_bytes))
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
}
