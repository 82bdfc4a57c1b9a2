//! Calls of any function of the sandbox with hostile arguments, and what must hold for them. The
//! fuzz target `lua` uses this file too.

use std::cell::Cell;
use std::time::{Duration, Instant};

use coracle_engine::Reply;
use coracle_script::{Call, Function, Host, Interpreter, Limits, LogLevel, Sha, Stopped};

/// A run is stopped after so many checks of its limits, however long they take.
pub(crate) const LIMITS: Limits = Limits { time: Duration::from_nanos(300), memory_bytes: 1 << 20 };

/// The kinds of arguments of a call: tables, strings, numbers, functions, any value, and many.
pub(crate) const SHAPES: [&str; 16] = [
    "t", "tn", "tnn", "tf", "tsnn", "tnv", "sn", "snn", "ssv", "sm", "nn", "m", "fm", "vv", "vvv",
    "",
];

/// `sparse(2^29)` has 30 elements and that length. `longest()` has a length near 2^31. `ROOM`
/// stands for fields of a constructor that keep Lua from moving the elements.
const PRELUDE: &str = "
    local function sparse(length)
      local t = {ROOM} while length >= 1 do t[length] = 1 length = length / 2 end return t
    end
    local function longest()
      local t = {ROOM string.byte(('a'):rep(254), 1, -1)}
      for n = 22, 0, -1 do t[255 * 2^n] = 1 end
      for n = 21, 13, -1 do t[255 * (2^23 - 2^n)] = 1 end
      return t
    end
    local function cyclic() local t = {} t[1], t[2], t.map = t, t, t return t end
    local function nested(depth) local t = {} for _ = 1, depth do t = {t} end return t end
    local function many(count) return string.byte(('a'):rep(count), 1, -1) end
    local function copies(count, value)
      local t = {} for i = 1, count do t[i] = value end return unpack(t)
    end
";

const TABLES: &[&str] = &[
    "{}",
    "{3, 1, 2}",
    "{'b', 'a', 1, nil, {}}",
    "sparse(2^29)",
    "sparse(2^30)",
    "longest()",
    "setmetatable(sparse(2^29), {__is_cjson_array = true})",
    "{[2^31 - 1] = 1, [-2^31] = 1, [2^53] = 1, [0.5] = 1}",
    "cyclic()",
    "nested(1100)",
    "{many(3000)}",
    "setmetatable({}, {__index = error, __newindex = rawset, __tostring = tostring})",
    "setmetatable({{}}, {__mode = 'kv'})",
    "_G",
    "kept",
];

const STRINGS: &[&str] = &[
    "''",
    "'a b'",
    "'step'",
    "('\\0'):rep(2^15)",
    "('a'):rep(7999)",
    "'1' .. (' '):rep(2^14)",
    "('a?'):rep(30) .. ('a'):rep(30)",
    "('('):rep(1100)",
    "('['):rep(1100)",
    "('\\145'):rep(1100)",
    "('\\1'):rep(9000)",
    "'\\221\\255\\255\\255\\255'",
    "('%99.99f'):rep(99)",
    "'%q%c%5.3s%'",
    "'!8bi32c0'",
    "'c2147483648'",
];

const NUMBERS: &[&str] = &[
    "0",
    "1",
    "2",
    "-1",
    "7999",
    "8000",
    "-16000000",
    "2^24",
    "2^31 - 1",
    "2^31",
    "-2^31",
    "2^32 + 1",
    "2^53",
    "2^63",
    "-2^63",
    "1e308",
    "1/0",
    "-1/0",
    "0/0",
    "0.5",
    "'2'",
];

const FUNCTIONS: &[&str] = &[
    "function() end",
    "function() return true end",
    "function(...) return ... end",
    "function(...) return coroutine.yield(many(500)) end",
    "function() while true do end end",
    "function() collectgarbage() return math.random(2) == 1 end",
    "rawequal",
    "math.randomseed",
    "type",
    "error",
    "redis.pcall",
];

const OTHERS: &[&str] =
    &["nil", "false", "cjson.null", "coroutine.create(function(...) return many(500) end)"];

const MANY: &[&str] =
    &["many(500)", "many(7990)", "copies(300, 1e308)", "copies(300, '1' .. (' '):rep(2^14))"];

/// The functions that only other functions return.
const RETURNED: &[&str] = &[
    "(ipairs({}))",
    "(pairs({}))",
    "('a b'):gmatch('%a*')",
    "coroutine.wrap(function(...) return coroutine.yield(...) end)",
    "cjson.new().encode",
];

/// An expression for each function that a script can reach.
pub(crate) fn functions() -> Vec<String> {
    let named = Interpreter::function_names().into_iter().filter(|it| !it.starts_with("server."));
    named.chain(RETURNED.iter().map(|&it| it.to_owned())).collect()
}

/// A script that calls `function`. `pick` chooses a number below its argument.
pub(crate) fn script(function: &str, shape: &str, pick: &mut dyn FnMut(usize) -> usize) -> String {
    let argument = |kind| {
        let all = [TABLES, STRINGS, NUMBERS, FUNCTIONS, OTHERS, MANY];
        let values = all["tsnf.m".find(kind).unwrap_or_else(|| pick(all.len()))];
        format!(", {}", values[pick(values.len())])
    };
    let arguments: String = shape.chars().map(argument).collect();
    // Results may have addresses in them. Errors are caught, which must not hide a limit.
    format!(
        "return (function(ok, ...) return {{ok, select('#', ...)}} end)\
         (pcall({function}{arguments}))"
    )
}

/// An interpreter as on a core, whose clock shows how often it was read.
pub(crate) fn interpreter() -> Interpreter {
    thread_local!(static READINGS: Cell<u64> = const { Cell::new(0) });
    Interpreter::short(LIMITS, || Duration::from_nanos(READINGS.replace(READINGS.get() + 1)))
}

/// Runs `body` as a script, or as the function of a library. It finds the prelude, and a table
/// `kept`.
pub(crate) fn run(lua: &mut Interpreter, body: &str, is_function: bool) -> Result<Reply, Stopped> {
    let prelude = PRELUDE.replace("ROOM", &"[0] = nil, ".repeat(64));
    let text = match is_function {
        true => format!(
            "#!lua name=l\nlocal kept = {{3, 1, 2, a = {{}}}} {prelude} \
             redis.register_function('f', function() {body} end)"
        ),
        false => format!("local kept = {{3, 1, 2, a = {{}}}} {prelude} {body}"),
    };
    // With the time limit over from the start, only the clock of the interpreter counts.
    let started = Instant::now() - Duration::from_secs(1);
    let call = Call { body: text.as_bytes(), keys: &[], args: &[], started };
    if !is_function {
        return lua.run(Sha::of(call.body), call, &mut Echo);
    }
    let library = Sha::of(call.body);
    lua.release_libraries(|other| other == library);
    lua.call(Function { library, position: 0, name: "f" }, call, &mut Echo)
}

/// The script ends without a panic. With the allocation after `allocations` refused, it has the
/// same result or is stopped: it never goes on with an error that a lack of memory has caused.
pub(crate) fn check(lua: &mut Interpreter, body: &str, is_function: bool, allocations: usize) {
    let want = run(lua, body, is_function);
    let is_broken = |why: &Stopped| is_internal(why) || matches!(why, Stopped::Syntax(_));
    assert!(!want.as_ref().is_err_and(is_broken), "{body}: {want:?}");
    if want.is_ok() {
        lua.fail_allocation(Some(allocations));
        let got = run(lua, body, is_function);
        lua.fail_allocation(None);
        let is_stopped = matches!(got, Err(Stopped::Memory(_) | Stopped::Time(_)));
        assert!(is_stopped || got == want, "{body}, {allocations}: {got:?}, and not {want:?}");
    }
}

/// Whether a run has ended for a reason that no script should be able to cause.
pub(crate) fn is_internal(why: &Stopped) -> bool {
    matches!(why, Stopped::Failed(text) if text.starts_with("the Lua interpreter failed"))
}

struct Echo;

impl Host for Echo {
    fn call(&mut self, args: &[&[u8]]) -> Reply {
        Reply::Array(args.iter().map(|arg| Reply::Bulk(arg.to_vec())).collect())
    }

    fn log(&mut self, _: LogLevel, _: &str) {}

    fn seed(&self) -> u64 {
        1
    }
}
