//! The interpreter: the interface of the crate, and when a Lua state is kept or dropped.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use coracle_engine::Reply;

use crate::bridge::Dump;
use crate::budget::{Budget, CpuClock, ENDED_FOR_HOST, Limits, REPLY_BYTES_MAX, Stopped};
use crate::convert::cut;
use crate::error::{self, Cause, NO_MEMORY};
use crate::functions::{Function, Registered};
use crate::machine::{COMPILED_EACH_BYTES, Machine};
use crate::source::Sha;

/// Maximum number of lines that one run may log; further ones are dropped.
pub const LOG_LINES_MAX: usize = 16;
/// Limit of the source text of cached compiled scripts; beyond it the Lua state is recreated.
const COMPILED_BYTES_MAX: usize = 2 << 20;
/// The same for the memory that libraries keep.
const LIBRARIES_BYTES_MAX: usize = 16 << 20;
/// The time limit of a library's top level at `FUNCTION LOAD`, as in Redis.
const TOP_LEVEL_TIME: Duration = Duration::from_millis(500);
/// A run that leaves more garbage than this is followed by a full collection.
const GARBAGE_BYTES_MAX: usize = 1 << 20;

/// The level of `redis.log`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// `LOG_DEBUG` or `LOG_VERBOSE`.
    Debug,
    /// `LOG_NOTICE`.
    Notice,
    /// `LOG_WARNING`.
    Warning,
}

/// The callbacks of a script: its only access to anything outside the sandbox.
pub trait Host {
    /// A run begins. Unless the script `uses_receiver_counts`, it discards the reply of `PUBLISH`.
    fn begin(&mut self, _uses_receiver_counts: bool) {}
    /// Executes a command. `args` has at least its name.
    fn call(&mut self, args: &[&[u8]]) -> Reply;
    /// `redis.acl_check_cmd`: whether the script has the rights for a command. By default it has.
    fn allows(&self, _args: &[&[u8]]) -> bool {
        true
    }
    /// Whether the error of the last call stops the script, even under `pcall`.
    fn is_refused(&self) -> bool {
        false
    }
    /// After a call: for how many times 200 instructions the script may go on without another.
    fn patience(&self) -> Option<usize> {
        None
    }
    /// The script has been stopped for exceeding that.
    fn interrupt(&mut self) {}
    /// Whether `redis.REDIS_VERSION` is to be 7.2, because the commands of 7.4 are not there yet.
    fn lacks_redis_7_4(&self) -> bool {
        false
    }
    /// Takes a line of `redis.log`.
    fn log(&mut self, level: LogLevel, line: &str);
    /// The seed of `math.random`, asked for once per run. A host that repeats a run gives the same
    /// seed again. The default is a new one each time.
    fn seed(&self) -> u64 {
        RandomState::new().hash_one(())
    }
}

/// One run of a script.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The script, which [`Flags::of`](crate::Flags::of) has accepted, or the function's library.
    pub body: &'a [u8],
    /// `KEYS`.
    pub keys: &'a [&'a [u8]],
    /// `ARGV`.
    pub args: &'a [&'a [u8]],
    /// Start of the time limit; the scripts of one transaction share it.
    pub started: Instant,
}

/// A script or library that one interpreter has compiled for another. Lua does not verify bytecode,
/// so only an [`Interpreter`] makes this, and it never leaves the process.
#[derive(Debug)]
pub struct Bytecode {
    sha: Sha,
    dump: Dump,
    uses_counts: bool,
    is_library: bool,
}

impl Bytecode {
    /// Its size in memory.
    pub const fn bytes(&self) -> usize {
        COMPILED_EACH_BYTES + self.dump.bytes()
    }
}

/// Runs one script at a time, on the thread that created it. That thread needs 8 MiB of stack.
pub struct Interpreter {
    limits: Limits,
    reply_bytes_max: usize,
    kill: Arc<AtomicBool>,
    cpu_clock: Option<CpuClock>,
    /// Created on demand, and dropped after a run that has exceeded a limit or panicked.
    machine: Option<Box<Machine>>,
    /// See [`Interpreter::fail_allocation`].
    #[cfg(feature = "testing")]
    allocations_left: Option<usize>,
}

impl Interpreter {
    /// An interpreter that stops its scripts while `kill` is set.
    pub const fn new(limits: Limits, kill: Arc<AtomicBool>) -> Self {
        Self {
            limits,
            reply_bytes_max: REPLY_BYTES_MAX,
            kill,
            cpu_clock: None,
            machine: None,
            #[cfg(feature = "testing")]
            allocations_left: None,
        }
    }

    /// An interpreter for a thread that has other work. A script that has reached the time limit
    /// gets as much again of CPU time, and none may begin a long sort.
    pub fn short(limits: Limits, cpu_clock: CpuClock) -> Self {
        Self { cpu_clock: Some(cpu_clock), ..Self::new(limits, Arc::default()) }
    }

    /// Compiles a script for [`Interpreter::load`]. Some take long to compile, but none to load.
    pub fn bytecode(&mut self, body: &[u8]) -> Result<Bytecode, Stopped> {
        let sha = Sha::of(body);
        self.with_machine(Instant::now(), |machine| {
            let (dump, uses_counts) = machine.dump(sha, body)?;
            Ok(Bytecode { sha, dump, uses_counts, is_library: false })
        })
    }

    /// Whether [`Interpreter::run_by_digest`] would not have to compile this script.
    pub fn is_compiled(&self, sha: Sha) -> bool {
        self.machine.as_ref().is_some_and(|machine| machine.is_compiled(sha))
    }

    /// Takes a compiled script or library. It may be forgotten after any run that is stopped.
    pub fn load(&mut self, bytecode: &Bytecode) -> Result<(), Stopped> {
        let Bytecode { sha, dump, uses_counts, is_library } = bytecode;
        let load = if *is_library { Machine::load_library } else { Machine::load };
        self.with_machine(Instant::now(), |machine| load(machine, *sha, dump, *uses_counts))
    }

    /// Changes the limits of Lua's heap and of the reply, for all later runs.
    pub const fn set_sizes(&mut self, memory_bytes: usize, reply_bytes: usize) {
        (self.limits.memory_bytes, self.reply_bytes_max) = (memory_bytes, reply_bytes);
    }

    /// Lets the next run or compilation make `count` allocations in Lua's heap, and no more.
    #[cfg(feature = "testing")]
    pub const fn fail_allocation(&mut self, count: usize) {
        self.allocations_left = Some(count);
    }

    /// Compiles a script without running it.
    pub fn compile(&mut self, body: &[u8]) -> Result<(), Stopped> {
        self.with_machine(Instant::now(), |machine| machine.compiled(Sha::of(body), body).map(drop))
    }

    /// Runs a script. An error that it raises is a reply like any other: as in Redis, its earlier
    /// writes are not rolled back.
    pub fn run(&mut self, call: Call<'_>, host: &mut dyn Host) -> Result<Reply, Stopped> {
        self.run_by_digest(Sha::of(call.body), call, host)
    }

    /// [`Interpreter::run`] for a caller that knows `sha`, the digest of the script. If the script
    /// is already compiled, its text is not read.
    pub fn run_by_digest(
        &mut self,
        sha: Sha,
        call: Call<'_>,
        host: &mut dyn Host,
    ) -> Result<Reply, Stopped> {
        self.with_machine(call.started, |machine| {
            let result = machine.run(sha, call, host);
            if machine.budget.patience.get() == Some(0) {
                host.interrupt();
            }
            result
        })
    }

    /// Runs the top level of a library that [`library_name`](crate::library_name) has accepted, and
    /// returns its functions. The host only logs. The error is the reply to `FUNCTION LOAD`.
    pub fn describe(
        &mut self,
        sha: Sha,
        source: &[u8],
        host: &mut dyn Host,
    ) -> Result<Vec<Registered>, Reply> {
        let limits = self.limits;
        let compiled = self.with_machine(Instant::now(), |it| it.compile_library(sha, source));
        self.limits.time = limits.time.min(TOP_LEVEL_TIME);
        let described = compiled
            .and_then(|()| self.with_machine(Instant::now(), |it| it.describe(sha, source, host)));
        self.limits = limits;
        Err(Reply::Error(match described {
            Ok(functions) if functions.is_empty() => "ERR No functions registered".to_owned(),
            Ok(functions) => return Ok(functions),
            Err(Stopped::Syntax(text)) => format!("ERR Error compiling function: {text}"),
            Err(Stopped::Failed(text)) => format!("ERR Error registering functions: {text}"),
            Err(Stopped::Time(_)) => {
                "ERR Error registering functions: ERR FUNCTION LOAD timeout".to_owned()
            }
            Err(why) => return Err(why.reply()),
        }))
    }

    /// [`Interpreter::bytecode`] for a library with the digest `sha`.
    pub fn library_bytecode(&mut self, sha: Sha, source: &[u8]) -> Result<Bytecode, Stopped> {
        self.with_machine(Instant::now(), |machine| {
            let (dump, uses_counts) = machine.dump_library(sha, source)?;
            Ok(Bytecode { sha, dump, uses_counts, is_library: true })
        })
    }

    /// Whether [`Interpreter::call`] would not have to compile this library.
    pub fn has_library(&self, sha: Sha) -> bool {
        self.machine.as_ref().is_some_and(|machine| machine.has_library(sha))
    }

    /// As [`Interpreter::run`], for a function that [`Interpreter::describe`] has returned. One
    /// that leaves a variable of its library changed is stopped.
    pub fn call(
        &mut self,
        function: Function<'_>,
        call: Call<'_>,
        host: &mut dyn Host,
    ) -> Result<Reply, Stopped> {
        self.with_machine(call.started, |machine| {
            let result = machine.call_function(function, call, host);
            if machine.budget.patience.get() == Some(0) {
                host.interrupt();
            }
            result
        })
    }

    fn with_machine<T>(
        &mut self,
        started: Instant,
        act: impl FnOnce(&mut Machine) -> error::Result<T>,
    ) -> Result<T, Stopped> {
        let mut machine = self.machine.take().unwrap_or_else(|| {
            Box::new(Machine::new(Budget::new(self.limits, Arc::clone(&self.kill), self.cpu_clock)))
        });
        machine.budget.begin(started, self.limits, self.reply_bytes_max);
        let heap = machine.state.heap();
        let before = heap.used();
        heap.set_limit(before.saturating_add(self.limits.memory_bytes));
        #[cfg(feature = "testing")]
        heap.allocations_left.set(self.allocations_left.take());
        let result = machine.budget.check().and_then(|()| act(&mut machine));
        let result = match (machine.budget.end(), result) {
            // It has unwound as for any error, and may soon run again.
            (Some(Stopped::Failed(why)), _) if why == ENDED_FOR_HOST => Err(Stopped::Failed(why)),
            (Some(why), _) => return Err(why),
            (None, Ok(value)) => Ok(value),
            (None, Err(error)) => match error.cause() {
                Cause::Syntax(message) => Err(Stopped::Syntax(cut(message))),
                Cause::Runtime(text) if text == NO_MEMORY => {
                    return Err(Stopped::Memory(self.limits.memory_bytes));
                }
                Cause::Runtime(text) => {
                    return Err(Stopped::Failed(format!("the Lua interpreter failed: {text}")));
                }
                Cause::OnStack => unreachable!("no error outlives the stack that it is on"),
            },
        };
        if machine.compiled_bytes <= COMPILED_BYTES_MAX
            && machine.libraries.bytes <= LIBRARIES_BYTES_MAX
        {
            if machine.state.heap().used() > before + GARBAGE_BYTES_MAX {
                machine.collect();
            }
            self.machine = Some(machine);
        }
        result
    }
}
