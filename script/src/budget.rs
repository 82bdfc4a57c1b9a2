//! The limits of a run, and why one was stopped.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coracle_engine::Reply;

/// Largest reply of a script, as [`Reply::bytes`] counts. Twice the longest value.
pub const REPLY_BYTES_MAX: usize = 16 << 20;
/// Most tables inside each other in a reply.
pub const REPLY_DEPTH_MAX: usize = 64;

/// What a script may use.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Time from [`Call::started`](crate::Call::started).
    pub time: Duration,
    /// Memory of Lua, including garbage that has not been collected yet.
    pub memory_bytes: usize,
}

/// Why a script did not run to its end. The caller must drop its writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// It is not Lua; this is the message of the compiler.
    Syntax(String),
    /// Somebody asked for it.
    Killed,
    /// It ran for longer than this.
    Time(Duration),
    /// It needed more than so many bytes.
    Memory(usize),
    /// Its reply is larger than [`REPLY_BYTES_MAX`].
    ReplySize,
    /// Its reply is deeper than [`REPLY_DEPTH_MAX`].
    ReplyDepth,
    /// The interpreter failed, with this message.
    Failed(String),
}

impl Stopped {
    /// What the client is told.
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
            Self::Failed(text) => format!("the Lua interpreter failed: {text}"),
        };
        Reply::Error(format!("ERR {why}; nothing was written"))
    }
}

/// Watches the current run. Once it has stopped the run, every later check fails too, so a script
/// gains nothing by catching the error.
pub(crate) struct Budget {
    limits: Limits,
    kill: Arc<AtomicBool>,
    started: Cell<Instant>,
    stopped: Cell<Option<Stopped>>,
}

impl Budget {
    pub(crate) fn new(limits: Limits, kill: Arc<AtomicBool>) -> Self {
        Self { limits, kill, started: Cell::new(Instant::now()), stopped: Cell::new(None) }
    }

    /// A run begins, whose time counts from `started`.
    pub(crate) fn begin(&self, started: Instant) {
        self.started.set(started);
    }

    /// Fails if the script must not go on.
    pub(crate) fn check(&self) -> mlua::Result<()> {
        if let Some(why) = self.stopped.take() {
            Err(self.stop(why))
        } else if self.kill.load(Ordering::Relaxed) {
            Err(self.stop(Stopped::Killed))
        } else if self.started.get().elapsed() > self.limits.time {
            Err(self.stop(Stopped::Time(self.limits.time)))
        } else {
            Ok(())
        }
    }

    /// Fails if a buffer outside of Lua must not grow to `bytes`.
    pub(crate) fn check_size(&self, bytes: usize) -> mlua::Result<()> {
        if bytes > self.limits.memory_bytes { Err(self.out_of_memory()) } else { Ok(()) }
    }

    /// Stops the run for lack of memory.
    pub(crate) fn out_of_memory(&self) -> mlua::Error {
        self.stop(Stopped::Memory(self.limits.memory_bytes))
    }

    /// Stops the run; the first reason stays. Returns the error that unwinds the script.
    pub(crate) fn stop(&self, why: Stopped) -> mlua::Error {
        self.stopped.set(self.stopped.take().or(Some(why)));
        mlua::Error::runtime("the script was stopped")
    }

    /// Ends the run, and says why it was stopped, if it was.
    pub(crate) fn end(&self) -> Option<Stopped> {
        self.stopped.take()
    }
}
