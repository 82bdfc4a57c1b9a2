//! Sets up a Lua state: the functions written in Rust, and `sandbox.lua` around them.

use std::cell::Cell;
use std::rc::Rc;

use coracle_engine::command::lookup;
use mlua::{
    Error, FromLuaMulti, Function, HookTriggers, IntoLuaMulti, Lua, LuaString, Result, Table,
    Value, VmState,
};

use crate::budget::Budget;
use crate::json_settings::Settings;
use crate::source::Sha;
use crate::{bit, json, msgpack, pack, strings};

/// The chunk name of a script in error messages; the `@` makes Lua show it like a file name.
pub(crate) const SCRIPT_NAME: &str = "@user_script";
/// Instructions between two checks of the limits. One instruction can copy megabytes.
const CHECK_INSTRUCTIONS: u32 = 200;
/// Frames that are searched for the script's own, from the innermost.
const FRAMES_MAX: usize = 16;

/// State of the current run, for the functions written in Rust.
pub(crate) struct Run {
    pub(crate) budget: Budget,
    /// `redis.setresp(3)` was called.
    pub(crate) is_resp3: Cell<bool>,
    /// The line of the script at which an uncaught error was raised.
    pub(crate) error_line: Cell<Option<usize>>,
    /// Bytes in the buffers of `gsub`.
    pub(crate) buffer_bytes: Cell<usize>,
    random: Cell<u64>,
    /// The settings of the global `cjson`.
    json: Rc<Cell<Settings>>,
}

impl Run {
    pub(crate) fn new(budget: Budget) -> Self {
        let (is_resp3, error_line, buffer_bytes, random, json) = Default::default();
        Self { budget, is_resp3, error_line, buffer_bytes, random, json }
    }

    /// Clears the state of the previous run.
    pub(crate) fn reset(&self, seed: u64) {
        self.is_resp3.set(false);
        self.error_line.set(None);
        self.json.take();
        // Redis continues one sequence. Here no run may see the seed that another has chosen.
        self.random.set(scrambled(seed));
    }

    /// Seeds the generator like `srand48` of POSIX, which Redis uses.
    fn seed(&self, seed: u32) {
        self.random.set(u64::from(seed) << 16 | 0x330E);
    }

    /// `math.random`.
    fn random(&self, first: Option<f64>, second: Option<f64>) -> Result<f64> {
        const RANGE: u64 = i32::MAX as u64;
        let state = self.random.get().wrapping_mul(0x5_DEEC_E66D).wrapping_add(11) % (1 << 48);
        self.random.set(state);
        let fraction = ((state >> 17) % RANGE) as f64 / RANGE as f64;
        let (low, high, position) = match (first, second) {
            (Some(low), Some(high)) => (low.trunc(), high.trunc(), 2),
            (Some(high), None) => (1.0, high.trunc(), 1),
            (None, _) => return Ok(fraction),
        };
        if low > high || (high - low).is_nan() {
            return Err(bad_argument(position, "random", "interval is empty"));
        }
        Ok((fraction * (high - low + 1.0)).floor() + low)
    }
}

/// The finalizer of SplitMix64. Without it, similar seeds would draw similar first numbers.
const fn scrambled(mut seed: u64) -> u64 {
    seed = (seed ^ (seed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    seed = (seed ^ (seed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    seed ^ (seed >> 31)
}

/// A table that is being filled with functions.
pub(crate) struct Library<'a> {
    lua: &'a Lua,
    run: &'a Rc<Run>,
    table: Table,
}

impl Library<'_> {
    /// Adds a function.
    pub(crate) fn add<A: FromLuaMulti, R: IntoLuaMulti>(
        &self,
        name: &str,
        function: impl Fn(&Lua, &Run, A) -> Result<R> + 'static,
    ) -> Result<()> {
        let run = Rc::clone(self.run);
        self.set(name, self.lua.create_function(move |lua, args| function(lua, &run, args))?)
    }

    /// Adds a function that returns a new table, which `fill` has filled.
    pub(crate) fn add_constructor(
        &self,
        name: &str,
        fill: fn(&Library<'_>) -> Result<()>,
    ) -> Result<()> {
        let run = Rc::clone(self.run);
        let construct = move |lua: &Lua, ()| {
            let library = Library { lua, run: &run, table: lua.create_table()? };
            fill(&library).map(|()| library.table)
        };
        self.set(name, self.lua.create_function(construct)?)
    }

    /// Adds a value.
    pub(crate) fn set(&self, name: &str, value: impl mlua::IntoLua) -> Result<()> {
        self.table.raw_set(name, value)
    }

    /// Adds a table.
    fn inner(&self, name: &str) -> Result<Self> {
        let table = self.lua.create_table()?;
        self.set(name, &table)?;
        Ok(Self { lua: self.lua, run: self.run, table })
    }
}

/// Installs the libraries and the limit hook. Returns the function of `sandbox.lua` that runs
/// scripts.
pub(crate) fn install(lua: &Lua, run: &Rc<Run>) -> Result<Function> {
    let native = Library { lua, run, table: lua.create_table()? };
    native.add("check", |_, run, ()| run.budget.check())?;
    native.add("check_sort", |_, run, count| run.budget.check_sort(count))?;
    native.add("refuse", |_, run, why: String| Err::<(), _>(run.budget.refuse(why)))?;
    native.add("caught", caught)?;
    native.add("note_line", |lua, run, error: Value| {
        run.error_line.set(script_line(lua));
        Ok(error)
    })?;
    native.add("set_resp3", |_, run, is_resp3| {
        run.is_resp3.set(is_resp3);
        Ok(())
    })?;
    native.add("sha1hex", |_, run, text: LuaString| {
        run.budget.check()?;
        Ok(Sha::of(&text.as_bytes()).to_string())
    })?;
    native.add("is_command", |_, _, name: LuaString| Ok(lookup(&name.as_bytes()).is_some()))?;
    native.add("random", |_, run, (first, second)| run.random(first, second))?;
    native.add("randomseed", |_, run, seed: f64| {
        run.seed(seed as i64 as u32);
        Ok(())
    })?;
    strings::install(&native)?;
    pack::install(&native)?;
    msgpack::install(&native)?;
    bit::install(&native.inner("bit")?)?;
    json::install(&native.inner("cjson")?, &run.json)?;
    let enter = lua.load(include_str!("sandbox.lua")).set_name("@sandbox").call(native.table)?;
    let run = Rc::clone(run);
    let triggers = HookTriggers::new().every_nth_instruction(CHECK_INSTRUCTIONS);
    lua.set_global_hook(triggers, move |_, _| {
        run.budget.check_instructions().map(|()| VmState::Continue)
    })?;
    Ok(enter)
}

/// Handles an error that the script has caught. Fails if the script must stop, and otherwise
/// returns the error as the script may see it.
fn caught(lua: &Lua, run: &Run, error: Value) -> Result<Value> {
    run.budget.check()?;
    match error {
        Value::String(text) if text == "not enough memory" => Err(run.budget.out_of_memory()),
        Value::Error(error) => match cause(&error) {
            Error::MemoryError(_) => Err(run.budget.out_of_memory()),
            Error::RuntimeError(text) => {
                let text = text.split("\nstack traceback:").next().unwrap_or(text);
                lua.create_string(text).map(Value::String)
            }
            other => lua.create_string(other.to_string()).map(Value::String),
        },
        other => Ok(other),
    }
}

/// The root cause of an error, without the callbacks that it has passed through.
pub(crate) fn cause(mut error: &Error) -> &Error {
    loop {
        match error {
            Error::CallbackError { cause, .. } => error = cause,
            Error::BadArgument { cause, .. } if matches!(**cause, Error::MemoryError(_)) => {
                error = cause;
            }
            _ => return error,
        }
    }
}

/// A "bad argument" error, worded as by Lua's own functions.
pub(crate) fn bad_argument(position: usize, function: &str, why: &str) -> Error {
    Error::runtime(format!("bad argument #{position} to '{function}' ({why})"))
}

/// The line that the script has reached.
fn script_line(lua: &Lua) -> Option<usize> {
    let frames = (1..=FRAMES_MAX).map_while(|level| {
        lua.inspect_stack(level, |frame| {
            frame.current_line().filter(|_| frame.source().source.as_deref() == Some(SCRIPT_NAME))
        })
    });
    frames.flatten().next()
}
