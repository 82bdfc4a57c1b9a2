//! Sets up a Lua state: the functions written in Rust, and `sandbox.lua` around them.

use std::ffi::{CStr, c_int};

use crate::bridge::{Native, Stack, Table, Value};
use crate::error::Result;
use crate::kept::{GLOBALS, NOTE_LINE, Name, VIEW_OF_GLOBALS};
use crate::run::Run;
use crate::source::Sha;
use crate::{bit, bounds, commands, json, msgpack, pack, strings};

/// The chunk name of a script in error messages; the `@` makes Lua show it like a file name.
pub(crate) const SCRIPT_NAME: &CStr = c"@user_script";
/// That of a library of functions.
pub(crate) const LIBRARY_NAME: &CStr = c"@user_function";
/// Frames that are searched for the script's own, from the innermost.
const FRAMES_MAX: u8 = 16;

const FUNCTIONS: &[(&str, Native)] = &[
    ("check_resume", |stack, run| {
        stack.pace_coroutine(1);
        run.budget.check()
    }),
    ("check_collect", |stack, run| run.budget.check_work(stack.heap_bytes())),
    ("refuse", |stack, run| Err(run.budget.refuse(String::from_utf8_lossy(&stack.text_arg(1)?)))),
    ("caught", |stack, run| run.budget.check().and_then(|()| stack.push_arg(1))),
    ("is_native", |stack, _| stack.push_boolean(stack.is_native_arg(1))),
    ("will_write", |stack, run| bounds::write(stack, run).map(drop)),
    ("sort_plain", bounds::sort_plain),
    ("set_resp3", |stack, run| {
        run.is_resp3.set(stack.arg(1).is_true());
        Ok(())
    }),
    ("sha1hex", |stack, run| {
        run.budget.check()?;
        stack.push_bytes(Sha::of(&stack.text_arg(1)?).to_string().as_bytes())
    }),
    ("random", |stack, run| {
        stack.push_number(run.random(stack.optional_number_arg(1)?, stack.optional_number_arg(2)?)?)
    }),
    ("randomseed", |stack, run| stack.number_arg(1).map(|seed| run.seed(seed as i64 as u32))),
];

/// Installs the libraries, and calls `then` with the result of `sandbox.lua`.
pub(crate) fn install(stack: &Stack<'_>, then: impl FnOnce(Table<'_>) -> Result<()>) -> Result<()> {
    let push_library = |functions| {
        stack.push_table(0)?;
        stack.set_functions(0.0, functions)
    };
    for &(library, name, front) in bounds::FRONTS {
        stack.put_front(library, name, front)?;
    }
    stack.push_function(note_line, 0.0)?;
    stack.keep(NOTE_LINE)?;
    Name::keep_all(stack)?;
    stack.compile(include_bytes!("sandbox.lua"), c"@sandbox", &|| Ok(()))?;
    push_library(FUNCTIONS)?;
    stack.set_functions(0.0, commands::FUNCTIONS)?;
    stack.set_functions(0.0, strings::FUNCTIONS)?;
    stack.set_field("bit", || push_library(bit::FUNCTIONS))?;
    stack.set_field("struct", || push_library(pack::FUNCTIONS))?;
    stack.set_field("cjson", || json::push_instance(stack, 0.0))?;
    stack.set_field("cmsgpack", || {
        push_library(msgpack::FUNCTIONS)?;
        stack.set_field("_NAME", || stack.push_bytes(b"cmsgpack"))
    })?;
    stack.call(1)?;
    stack.take(|results| {
        let results = table(results);
        keep_element(stack, results, 1, GLOBALS)?;
        keep_element(stack, results, 2, VIEW_OF_GLOBALS)?;
        stack.element(results, 3, |views| Ok(stack.protect(table(views))))?;
        then(results)
    })
}

pub(crate) fn keep_element(
    stack: &Stack<'_>,
    list: Table<'_>,
    position: usize,
    slot: c_int,
) -> Result<()> {
    stack.push_count(position)?;
    stack.look_up(list);
    stack.keep(slot)
}

/// A table that `sandbox.lua` or `functions.lua` has made.
pub(crate) fn table(value: Value<'_>) -> Table<'_> {
    let Value::Table(table) = value else { unreachable!("the sandbox makes a table here") };
    table
}

/// The handler of uncaught errors: notes the line that the script has reached.
fn note_line(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let line = |level| stack.line_of_caller(level, &[SCRIPT_NAME, LIBRARY_NAME]);
    run.error_line.set((1..=FRAMES_MAX).find_map(line));
    stack.push_arg(1)
}

/// Adds the names of the functions in `value`, and in the tables that it has or is a view of.
#[cfg(feature = "testing")]
pub(crate) fn list_functions(
    stack: &Stack<'_>,
    value: Value<'_>,
    path: &str,
    names: &mut Vec<String>,
) -> Result<()> {
    let Value::Table(table) = value else { return Ok(()) };
    stack.all(table, |key, value| {
        let name = format!("{path}{}", stack.to_text(key)?.unwrap_or_default().escape_ascii());
        match value {
            Value::Function => names.push(name),
            _ if name == "_G" => {}
            _ => list_functions(stack, value, &format!("{name}."), names)?,
        }
        Ok(true)
    })?;
    stack.push_metatable(table)?;
    stack.take(|metatable| {
        let Value::Table(metatable) = metatable else { return Ok(()) };
        stack.push_bytes(b"__index")?;
        stack.look_up(metatable);
        stack.take(|behind| list_functions(stack, behind, path, names))
    })
}
