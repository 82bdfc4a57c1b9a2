//! The interpreter: the interface of the crate, and when the state for scripts is kept or dropped.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use coracle_engine::Reply;

use crate::bridge::Dump;
use crate::budget::{Budget, CpuClock, Limits, Stopped};
use crate::error;
use crate::functions::{Function, Registered};
use crate::instances::Library;
use crate::loaded::Loaded;
use crate::machine::{COMPILED_EACH_BYTES, Machine};
use crate::planted::{Bug, planted};
use crate::source::Sha;

/// Maximum number of lines that one run may log; further ones are dropped.
pub const LOG_LINES_MAX: usize = 16;
/// Limit of the source text of cached compiled scripts; beyond it the Lua state is recreated.
const COMPILED_BYTES_MAX: usize = 2 << 20;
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

/// A script that one interpreter has compiled for another. Lua does not verify bytecode,
/// so only an [`Interpreter`] makes this, and it never leaves the process.
#[derive(Debug)]
pub struct Bytecode {
    sha: Sha,
    dump: Dump,
    uses_counts: bool,
}

impl Bytecode {
    /// Its size in memory.
    pub const fn bytes(&self) -> usize {
        COMPILED_EACH_BYTES + self.dump.bytes()
    }
}

/// Runs one script at a time, on the thread that created it. That thread needs 8 MiB of stack.
pub struct Interpreter {
    budget: Budget,
    /// Created on demand, and dropped after a run that has exceeded a limit or panicked.
    machine: Option<Box<Machine>>,
    libraries: Loaded,
}

impl Interpreter {
    /// An interpreter that stops its scripts while `kill` is set.
    pub fn new(limits: Limits, kill: Arc<AtomicBool>) -> Self {
        Self::with_budget(Budget::new(limits, kill, None))
    }

    /// An interpreter for a thread that has other work. A script that has reached the time limit
    /// gets as much again of CPU time, and none may begin a long step that cannot be interrupted.
    pub fn short(limits: Limits, cpu_clock: CpuClock) -> Self {
        Self::with_budget(Budget::new(limits, Arc::default(), Some(cpu_clock)))
    }

    fn with_budget(budget: Budget) -> Self {
        Self { budget, machine: None, libraries: Loaded::default() }
    }

    /// Compiles a script for [`Interpreter::load`]. Some take long to compile, but none to load.
    pub fn bytecode(&mut self, body: &[u8]) -> Result<Bytecode, Stopped> {
        let sha = Sha::of(body);
        self.with_machine(Instant::now(), |machine, budget| {
            let (dump, uses_counts) = machine.dump(budget, sha, body)?;
            Ok(Bytecode { sha, dump, uses_counts })
        })
    }

    /// Whether [`Interpreter::run`] would not have to compile this script.
    pub fn is_compiled(&self, sha: Sha) -> bool {
        self.machine.as_ref().is_some_and(|machine| machine.is_compiled(sha))
    }

    /// Takes a compiled script. It may be forgotten after any run that is stopped.
    pub fn load(&mut self, bytecode: &Bytecode) -> Result<(), Stopped> {
        let Bytecode { sha, dump, uses_counts } = bytecode;
        self.with_machine(Instant::now(), |machine, _| machine.load(*sha, dump, *uses_counts))
    }

    /// Changes the limits of Lua's heap and of the reply, for all later runs.
    pub const fn set_sizes(&mut self, memory_bytes: usize, reply_bytes: usize) {
        (self.budget.limits.memory_bytes, self.budget.reply_bytes_max) =
            (memory_bytes, reply_bytes);
    }

    /// Refuses the allocation in Lua's heap that follows the next `count`; `None` takes that back.
    #[cfg(feature = "testing")]
    pub const fn fail_allocation(&mut self, count: Option<usize>) {
        self.budget.allocations_left = count;
    }

    /// The names of all functions that a script finds through its globals, such as `table.sort`.
    #[cfg(feature = "testing")]
    pub fn function_names() -> Vec<String> {
        let mut names = Vec::new();
        let walked = Machine::new().state.enter(None, |stack| {
            stack.push_kept(crate::kept::GLOBALS)?;
            stack.take(|globals| crate::library::list_functions(stack, globals, "", &mut names))
        });
        walked.expect("memory has no limit");
        names.sort();
        names
    }

    /// Compiles a script without running it.
    pub fn compile(&mut self, body: &[u8]) -> Result<(), Stopped> {
        self.with_machine(Instant::now(), |machine, budget| {
            machine.compiled(budget, Sha::of(body), body).map(drop)
        })
    }

    /// Runs a script whose digest is `sha`. If it is already compiled, its text is not read. An
    /// error that it raises is a reply like any other: as in Redis, its earlier writes are not
    /// rolled back.
    pub fn run(&mut self, sha: Sha, call: Call<'_>, host: &mut dyn Host) -> Result<Reply, Stopped> {
        let result = self.with_machine(call.started, |it, budget| it.run(budget, sha, call, host));
        self.report_interruption(host);
        result
    }

    /// Runs the top level of a library that [`library_name`](crate::library_name) has accepted. The
    /// host only logs. Returns its functions and [`Library::bytes`], or the reply to `FUNCTION
    /// LOAD`.
    pub fn describe(
        &mut self,
        source: &[u8],
        host: &mut dyn Host,
    ) -> Result<(Vec<Registered>, usize), Reply> {
        let loaded = Library::load(&mut self.budget, source, TOP_LEVEL_TIME, host);
        Err(Reply::Error(match loaded {
            Ok((_, functions)) if functions.is_empty() => "ERR No functions registered".to_owned(),
            Ok((library, functions)) => return Ok((functions, library.bytes())),
            Err(Stopped::Syntax(text)) => format!("ERR Error compiling function: {text}"),
            Err(Stopped::Failed(text)) => format!("ERR Error registering functions: {text}"),
            Err(Stopped::Time(_)) => {
                "ERR Error registering functions: ERR FUNCTION LOAD timeout".to_owned()
            }
            Err(why) => return Err(why.reply()),
        }))
    }

    /// Makes a library that [`Interpreter::describe`] has accepted ready for any interpreter.
    pub fn load_library(&mut self, source: &[u8]) -> Result<Library, Stopped> {
        Library::load(&mut self.budget, source, Duration::MAX, &mut Silent).map(|it| it.0)
    }

    /// Keeps a library for the calls of the one with the digest `sha`, or returns it for lack of
    /// room.
    pub fn keep_library(&mut self, sha: Sha, library: Library) -> Option<Library> {
        if self.libraries.has_room_for(&library) {
            return self.libraries.insert(sha, library);
        }
        Some(library)
    }

    /// Gives up the libraries that are not `wanted`. To free a large one takes milliseconds.
    pub fn release_libraries(&mut self, wanted: impl Fn(Sha) -> bool) -> Vec<Library> {
        self.libraries.release(wanted)
    }

    /// Whether [`Interpreter::call`] would not have to load this library.
    pub fn has_library(&self, sha: Sha) -> bool {
        self.libraries.contains(sha)
    }

    /// As [`Interpreter::run`], for a function that [`Interpreter::describe`] has returned. One
    /// that leaves a variable of its library changed is stopped.
    pub fn call(
        &mut self,
        function: Function<'_>,
        call: Call<'_>,
        host: &mut dyn Host,
    ) -> Result<Reply, Stopped> {
        let (sha, slack_bytes) = (function.library, self.libraries.slack_bytes());
        let Some(place) = self.libraries.place(sha) else {
            let library = self.load_library(call.body)?;
            self.libraries.make_room_for(&library);
            self.libraries.insert(sha, library);
            return self.call(function, call, host);
        };
        // A panic drops it.
        let mut library = place.take().expect("the place is filled");
        let result = library.call(&mut self.budget, function, call, host, slack_bytes);
        *place = Some(library);
        if planted(Bug::LibraryReloaded) && (result.is_err() || self.libraries.bytes() > 16 << 20) {
            self.libraries.release(|_| false);
        }
        self.report_interruption(host);
        result
    }

    fn report_interruption(&self, host: &mut dyn Host) {
        if self.budget.has_lost_patience() {
            host.interrupt();
        }
    }

    fn with_machine<T>(
        &mut self,
        started: Instant,
        act: impl FnOnce(&mut Machine, &Budget) -> error::Result<T>,
    ) -> Result<T, Stopped> {
        let mut machine = self.machine.take().unwrap_or_else(|| Box::new(Machine::new()));
        let (budget, before) = (&mut self.budget, machine.state.heap().used());
        budget.begin(machine.state.heap(), started);
        let result = budget.check().and_then(|()| act(&mut machine, budget));
        let result = budget.end(machine.state.heap(), result);
        if result.as_ref().err().is_none_or(Stopped::is_ordinary)
            && machine.compiled_bytes <= COMPILED_BYTES_MAX
        {
            if machine.state.heap().used() > before + GARBAGE_BYTES_MAX {
                machine.collect();
            }
            self.machine = Some(machine);
        }
        result
    }
}

/// The host of a top level that has run before, at `FUNCTION LOAD`.
struct Silent;

impl Host for Silent {
    fn call(&mut self, _: &[&[u8]]) -> Reply {
        unreachable!("a top level has no `redis.call`")
    }

    fn log(&mut self, _: LogLevel, _: &str) {}

    fn seed(&self) -> u64 {
        0
    }
}
