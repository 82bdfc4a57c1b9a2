//! The interpreter: compiles scripts, caches the compiled functions, and runs them.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use coracle_engine::Reply;
use coracle_engine::command::{COMMAND_BYTES_MAX, REQUEST_BYTES_MAX, ReplyShape, lookup};
use mlua::chunk::ChunkMode;
use mlua::{Error, Function, Lua, LuaOptions, RegistryKey, StdLib, Table, Value};

use crate::budget::{Budget, CpuClock, ENDED_FOR_HOST, Limits, REPLY_BYTES_MAX, Stopped};
use crate::convert::{Converter, argument_text, number, type_name};
use crate::library::{self, Run, SCRIPT_NAME, cause};
use crate::receivers::uses_receiver_counts;
use crate::source::{Sha, code};

/// Maximum number of lines that one run may log; further ones are dropped.
pub const LOG_LINES_MAX: usize = 16;
/// A log line, and the text of an uncaught error, are cut to this length.
const TEXT_BYTES_MAX: usize = 1024;
/// Limit of the source text of cached compiled scripts; beyond it the Lua state is recreated.
const COMPILED_BYTES_MAX: usize = 2 << 20;
/// Size charged for a compiled script in addition to its text.
const COMPILED_EACH_BYTES: usize = 512;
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
    /// The script, which [`Flags::of`](crate::Flags::of) has accepted.
    pub body: &'a [u8],
    /// `KEYS`.
    pub keys: &'a [&'a [u8]],
    /// `ARGV`.
    pub args: &'a [&'a [u8]],
    /// Start of the time limit; the scripts of one transaction share it.
    pub started: Instant,
}

/// A script that one interpreter has compiled for another. Lua does not verify bytecode, so only
/// [`Interpreter::bytecode`] makes this, and it never leaves the process.
#[derive(Debug)]
pub struct Bytecode {
    sha: Sha,
    bytes: Box<[u8]>,
    uses_counts: bool,
}

impl Bytecode {
    /// Its size in memory.
    pub const fn bytes(&self) -> usize {
        COMPILED_EACH_BYTES + self.bytes.len()
    }
}

/// Runs one script at a time, on the thread that created it. That thread needs 8 MiB of stack.
pub struct Interpreter {
    limits: Limits,
    reply_bytes_max: usize,
    kill: Arc<AtomicBool>,
    cpu_clock: Option<CpuClock>,
    /// Created on demand, and dropped after a run that has exceeded a limit or panicked.
    machine: Option<Machine>,
}

impl Interpreter {
    /// An interpreter that stops its scripts while `kill` is set.
    pub const fn new(limits: Limits, kill: Arc<AtomicBool>) -> Self {
        Self { limits, reply_bytes_max: REPLY_BYTES_MAX, kill, cpu_clock: None, machine: None }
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
            let (function, uses_counts) = machine.compiled(sha, body)?;
            Ok(Bytecode { sha, bytes: function.dump(false).into(), uses_counts })
        })
    }

    /// Whether [`Interpreter::run_by_digest`] would not have to compile this script.
    pub fn is_compiled(&self, sha: Sha) -> bool {
        self.machine.as_ref().is_some_and(|machine| machine.compiled.contains_key(&sha))
    }

    /// Takes a compiled script. It may be forgotten after any run that is stopped.
    pub fn load(&mut self, bytecode: &Bytecode) -> Result<(), Stopped> {
        let load = |it: &mut Machine| {
            it.load(bytecode.sha, &bytecode.bytes, ChunkMode::Binary, bytecode.uses_counts)
        };
        self.with_machine(Instant::now(), |machine| load(machine).map(drop))
    }

    /// Changes the limits of Lua's heap and of the reply, for all later runs.
    pub const fn set_sizes(&mut self, memory_bytes: usize, reply_bytes: usize) {
        (self.limits.memory_bytes, self.reply_bytes_max) = (memory_bytes, reply_bytes);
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
            if machine.run.budget.patience.get() == Some(0) {
                host.interrupt();
            }
            result
        })
    }

    fn with_machine<T>(
        &mut self,
        started: Instant,
        act: impl FnOnce(&mut Machine) -> mlua::Result<T>,
    ) -> Result<T, Stopped> {
        let failed = |error: &Error| {
            Stopped::Failed(format!("the Lua interpreter failed: {}", cause(error)))
        };
        let mut machine = match self.machine.take() {
            Some(machine) => machine,
            None => Machine::new(Budget::new(self.limits, Arc::clone(&self.kill), self.cpu_clock))
                .map_err(|error| failed(&error))?,
        };
        machine.run.budget.begin(started, self.limits, self.reply_bytes_max);
        let before = machine.lua.used_memory();
        let result =
            (machine.lua.set_memory_limit(before.saturating_add(self.limits.memory_bytes)))
                .and_then(|_| machine.run.budget.check())
                .and_then(|()| act(&mut machine));
        let result = match (machine.run.budget.end(), result.as_ref().map_err(cause)) {
            // It has unwound as for any error, and may soon run again.
            (Some(Stopped::Failed(why)), _) if why == ENDED_FOR_HOST => Err(Stopped::Failed(why)),
            (Some(why), _) => return Err(why),
            (_, Ok(_)) => result.map_err(|error| failed(&error)),
            (_, Err(Error::SyntaxError { message, .. })) => Err(Stopped::Syntax(cut(message))),
            (_, Err(Error::MemoryError(_))) => {
                return Err(Stopped::Memory(self.limits.memory_bytes));
            }
            (_, Err(other)) => return Err(failed(other)),
        };
        let is_tidy = machine.lua.used_memory() <= before + GARBAGE_BYTES_MAX;
        if machine.compiled_bytes <= COMPILED_BYTES_MAX
            && (is_tidy || machine.lua.gc_collect().is_ok())
        {
            self.machine = Some(machine);
        }
        result
    }
}

/// A Lua state with the scripts that it has compiled.
struct Machine {
    /// Runs a compiled script in the sandbox.
    enter: Function,
    /// Compiled scripts by digest. They are in the registry because `mlua` can hold only 8,000
    /// values directly. Each has the result of [`uses_receiver_counts`].
    compiled: HashMap<Sha, (RegistryKey, bool)>,
    compiled_bytes: usize,
    run: Rc<Run>,
    lua: Lua,
}

impl Machine {
    fn new(budget: Budget) -> mlua::Result<Self> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new().catch_rust_panics(false))?;
        let run = Rc::new(Run::new(budget));
        let enter = library::install(&lua, &run)?;
        Ok(Self { enter, compiled: HashMap::new(), compiled_bytes: 0, run, lua })
    }

    fn compiled(&mut self, sha: Sha, body: &[u8]) -> mlua::Result<(Function, bool)> {
        if let Some((key, uses_counts)) = self.compiled.get(&sha) {
            return Ok((self.lua.registry_value(key)?, *uses_counts));
        }
        let uses_counts = uses_receiver_counts(code(body));
        // Lua does not verify bytecode, so it must never load any that a client has sent.
        Ok((self.load(sha, code(body), ChunkMode::Text, uses_counts)?, uses_counts))
    }

    fn load(
        &mut self,
        sha: Sha,
        chunk: &[u8],
        mode: ChunkMode,
        uses_counts: bool,
    ) -> mlua::Result<Function> {
        let function = self.lua.load(chunk).set_name(SCRIPT_NAME).set_mode(mode).into_function()?;
        self.compiled.insert(sha, (self.lua.create_registry_value(&function)?, uses_counts));
        self.compiled_bytes += COMPILED_EACH_BYTES + chunk.len();
        Ok(function)
    }

    fn run(&mut self, sha: Sha, call: Call<'_>, host: &mut dyn Host) -> mlua::Result<Reply> {
        let (script, uses_counts) = self.compiled(sha, call.body)?;
        host.begin(uses_counts);
        let (lua, run) = (&self.lua, &*self.run);
        run.reset(host.seed());
        let (keys, args) = (list(lua, run, call.keys)?, list(lua, run, call.args)?);
        let mut log_lines = 0;
        let (is_ok, result): (bool, Value) = lua.scope(|scope| {
            let host = scope.create_function_mut(|lua, call: (Table, _, _, bool)| {
                let (args, count, level, only_checks) = call;
                run.budget.check()?;
                let Some::<f64>(level) = level else {
                    let reply =
                        with_command(&args, count, &run.budget, |args| match only_checks {
                            true => Reply::Integer(host.allows(args).into()),
                            false => execute(host, args, run.is_resp3.get()),
                        })?;
                    if host.is_refused() {
                        return Err(run.budget.end_for_host());
                    }
                    run.budget.patience.set(host.patience());
                    let converter = Converter::new(lua, &run.budget, run.is_resp3.get());
                    return Ok((converter.build(&reply)?, matches!(reply, Reply::Error(_))));
                };
                log_lines += 1;
                if log_lines <= LOG_LINES_MAX {
                    log(lua, host, level, &args, count)?;
                }
                Ok((Value::Nil, false))
            })?;
            self.enter.call((script, keys, args, host))
        })?;
        run.budget.check()?;
        if is_ok {
            Converter::new(lua, &run.budget, run.is_resp3.get()).reply(&result, 0)
        } else {
            uncaught(lua, &result, sha, run.error_line.get())
        }
    }
}

/// `KEYS` or `ARGV`.
fn list(lua: &Lua, run: &Run, items: &[&[u8]]) -> mlua::Result<Table> {
    let bytes = items.iter().map(|item| 1 + item.len()).sum();
    run.budget.build(lua, bytes, || {
        let table = lua.create_table_with_capacity(items.len(), 0)?;
        for (index, item) in items.iter().enumerate() {
            // Lua hashes at most 32 bytes of a string, so it may compare each with all before it.
            run.budget.step()?;
            table.raw_seti(index + 1, lua.create_string(item)?)?;
        }
        Ok(table)
    })
}

/// `redis.call` and `redis.pcall`.
fn execute(host: &mut dyn Host, args: &[&[u8]], is_resp3: bool) -> Reply {
    match lookup(args[0]).filter(|_| !is_resp3) {
        Some(spec) => ReplyShape::of(spec, args).flatten(host.call(args)),
        None => host.call(args),
    }
}

/// Calls `then` with the first `count` values of a table, if they make a command.
fn with_command(
    args: &Table,
    count: usize,
    budget: &Budget,
    then: impl FnOnce(&[&[u8]]) -> Reply,
) -> mlua::Result<Reply> {
    let (mut bytes, mut ranges) = (Vec::with_capacity(256), Vec::with_capacity(count));
    for index in 1..=count {
        let start = bytes.len();
        if !push_text(&args.raw_get(index)?, &mut bytes) {
            let text = "ERR Lua redis lib command arguments must be strings or integers";
            return Ok(Reply::error(text));
        }
        if bytes.len() > REQUEST_BYTES_MAX {
            let text = format!("the command is larger than {REQUEST_BYTES_MAX} bytes");
            return Err(budget.refuse(text));
        }
        // One string can be many arguments.
        budget.check_size(bytes.len().saturating_sub(COMMAND_BYTES_MAX))?;
        ranges.push(start..bytes.len());
    }
    let args: Vec<&[u8]> = ranges.into_iter().map(|range| &bytes[range]).collect();
    Ok(match args.first() {
        None => Reply::error("ERR Please specify at least one argument for this redis lib call"),
        Some(_) => then(&args),
    })
}

/// `redis.log`, with `count` parts.
fn log(
    lua: &Lua,
    host: &mut dyn Host,
    level: f64,
    parts: &Table,
    count: usize,
) -> mlua::Result<()> {
    let mut line = Vec::new();
    for index in 1..=count {
        if line.len() < TEXT_BYTES_MAX
            && let Some(text) = lua.coerce_string(parts.raw_get(index)?)?
        {
            line.extend_from_slice(&text.as_bytes());
            line.push(b' ');
        }
    }
    line.pop();
    line.truncate(TEXT_BYTES_MAX);
    let level = match level as u8 {
        0 | 1 => LogLevel::Debug,
        2 => LogLevel::Notice,
        _ => LogLevel::Warning,
    };
    host.log(level, &String::from_utf8_lossy(&line));
    Ok(())
}

/// Appends a string or a number. Returns whether it is one.
fn push_text(value: &Value, out: &mut Vec<u8>) -> bool {
    match (value, number(value)) {
        (Value::String(text), _) => out.extend_from_slice(&text.as_bytes()),
        (_, Some(number)) => out.extend_from_slice(argument_text(number).as_bytes()),
        _ => return false,
    }
    true
}

/// The reply for an error that the script did not catch, in the form of Redis 7.
fn uncaught(lua: &Lua, error: &Value, sha: Sha, line: Option<usize>) -> mlua::Result<Reply> {
    let text_of = |value| Ok::<_, Error>(lua.coerce_string(value)?.map(|it| it.to_string_lossy()));
    let mut text = match error {
        Value::Table(table) => {
            text_of(table.raw_get("err")?)?.unwrap_or_else(|| "ERR unknown error".to_owned())
        }
        Value::Boolean(truth) => format!("ERR {truth}"),
        other => format!("ERR {}", text_of(other.clone())?.as_deref().unwrap_or(type_name(other))),
    };
    // A line of the sandbox means nothing to the author of the script.
    if let Some((_, rest)) = text.strip_prefix("ERR sandbox:").and_then(|at| at.split_once(' ')) {
        text = format!("ERR {rest}");
    }
    let text = cut(&text);
    Ok(Reply::Error(match line {
        Some(line) => format!("{text} script: {sha}, on {SCRIPT_NAME}:{line}."),
        // After `return f()`, Lua has no frame of the script any more.
        None => format!("{text} script: {sha}, on {SCRIPT_NAME}."),
    }))
}

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}
