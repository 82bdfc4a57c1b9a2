//! Sets up a Lua state: the functions written in Rust, and `sandbox.lua` around them.

use std::ffi::CStr;

use crate::bridge::{Native, Stack, Value};
use crate::error::{NO_MEMORY, Result};
use crate::run::Run;
use crate::source::Sha;
use crate::{bit, commands, json, msgpack, pack, strings};

/// The chunk name of a script in error messages; the `@` makes Lua show it like a file name.
pub(crate) const SCRIPT_NAME: &CStr = c"@user_script";
/// That of a library of functions.
pub(crate) const LIBRARY_NAME: &CStr = c"@user_function";
/// Frames that are searched for the script's own, from the innermost.
const FRAMES_MAX: u8 = 16;

const FUNCTIONS: &[(&str, Native)] = &[
    ("check", |_, run| run.budget.check()),
    ("check_sort", |stack, run| run.budget.check_sort(stack.number_arg(1)? as usize)),
    ("refuse", |stack, run| Err(run.budget.refuse(String::from_utf8_lossy(&stack.text_arg(1)?)))),
    ("caught", |stack, run| check_caught(stack.arg(1), run).and_then(|()| stack.push_arg(1))),
    ("spoil_views", |_, run| {
        run.has_spoiled_views.set(true);
        Ok(())
    }),
    ("upvalues", |stack, _| stack.push_upvalues(1)),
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

/// Installs the libraries, and pushes the result of `sandbox.lua`.
pub(crate) fn install(stack: &Stack<'_>) -> Result<()> {
    let push_library = |functions| {
        stack.push_table(0)?;
        stack.set_functions(0.0, functions)
    };
    stack.compile(include_bytes!("sandbox.lua"), c"@sandbox")?;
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
    stack.call(1)
}

/// Fails if the script must stop although `error` was caught.
pub(crate) fn check_caught(error: Value<'_>, run: &Run<'_>) -> Result<()> {
    run.budget.check()?;
    match error {
        Value::String(text) if text == NO_MEMORY.as_bytes() => Err(run.budget.out_of_memory()),
        _ => Ok(()),
    }
}

/// The handler of uncaught errors: notes the line that the script has reached.
pub(crate) fn note_line(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let line = |level| stack.line_of_caller(level, &[SCRIPT_NAME, LIBRARY_NAME]);
    run.error_line.set((1..=FRAMES_MAX).find_map(line));
    stack.push_arg(1)
}
