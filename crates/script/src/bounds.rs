//! The checks before those functions of Lua's library that trust the length of a table, take long,
//! or write to a table (`docs/internals/lua.md`). Wrong arguments are left to Lua, for its errors.

use std::ffi::CStr;
use std::ops::Range;

use crate::bridge::{Front, Next, Stack, Table, Value};
use crate::error::Result;
use crate::planted::{Bug, planted};
use crate::run::Run;

/// `LUAI_MAXCSTACK`: the most values in the frame of a C function.
const RESULTS_MAX: i64 = 8000;
/// Lua may move so many elements that are not in the array of their table. It has to search for
/// each.
const SEARCHES_MAX: i64 = 32;
/// So many arguments are converted without a check.
const FEW_ARGS: usize = 8;
/// To format a number, or to find its place in a sorted list, takes as long as so many bytes.
const VALUE_WORK_BYTES: usize = 512;

/// Each with the library and the name of its function.
pub(crate) const FRONTS: &[(&CStr, &CStr, Front)] = &[
    (c"_G", c"rawset", write),
    (c"_G", c"unpack", unpack),
    (c"math", c"max", convert_args),
    (c"math", c"min", convert_args),
    (c"string", c"char", convert_args),
    (c"string", c"format", convert_args),
    (c"table", c"concat", scan),
    (c"table", c"insert", insert),
    (c"table", c"maxn", scan),
    (c"table", c"remove", remove),
    (c"table", c"sort", write),
];

/// Sorts a list of numbers or of strings, and pushes whether it has.
pub(crate) fn sort_plain(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let Value::Table(list) = stack.arg(1) else { return stack.push_boolean(false) };
    stack.will_write(list)?;
    let count = stack.length(list).min(stack.array_size(list));
    run.budget.check_work(count * VALUE_WORK_BYTES)?;
    // One string can be many elements.
    stack.push_boolean(stack.sort_plain(list, |bytes| bytes <= run.budget.work_bytes()))
}

pub(crate) fn write(stack: &Stack<'_>, _: &Run<'_>) -> Result<Next> {
    if let Value::Table(table) = stack.arg(1) {
        stack.will_write(table)?;
    }
    Ok(Next::Lua)
}

/// For a function that goes through the entries of a table.
fn scan(stack: &Stack<'_>, run: &Run<'_>) -> Result<Next> {
    if let Value::Table(table) = stack.arg(1) {
        run.budget.check_work(stack.table_bytes(table))?;
    }
    Ok(Next::Lua)
}

/// For a function that reads each of its arguments as a number. One string can be many of them.
fn convert_args(stack: &Stack<'_>, run: &Run<'_>) -> Result<Next> {
    if stack.arg_count() > FEW_ARGS {
        let length = |at| if let Value::String(text) = stack.arg(at) { text.len() } else { 0 };
        let bytes = (1..=stack.arg_count()).map(length).sum();
        run.budget.check_size(bytes)?;
        run.budget.check_work(bytes + stack.arg_count() * VALUE_WORK_BYTES)?;
    }
    Ok(Next::Lua)
}

/// Lua counts the results in an `int`, and a C compiler removes its test for an overflow
/// (CVE-2025-46817).
fn unpack(stack: &Stack<'_>, _: &Run<'_>) -> Result<Next> {
    let Value::Table(list) = stack.arg(1) else { return Ok(Next::Lua) };
    let first = optional_index(stack, 2, || 1);
    let last = optional_index(stack, 3, || stack.length(list) as i64);
    let Some(count) = first.zip(last).map(|(first, last)| last - first + 1) else {
        return Ok(Next::Lua);
    };
    if count > RESULTS_MAX && !(planted(Bug::UnpackTrustsLength) && stack.arg(3).is_nil()) {
        return Err(stack.error_at_caller("too many results to unpack"));
    }
    assert!(count <= i32::MAX.into(), "Lua would write {count} values past the end of its stack");
    Ok(Next::Lua)
}

fn insert(stack: &Stack<'_>, run: &Run<'_>) -> Result<Next> {
    let Value::Table(list) = stack.arg(1) else { return Ok(Next::Lua) };
    stack.will_write(list)?;
    let Some(position) = (stack.arg_count() == 3).then(|| stack.index_arg(2)).flatten() else {
        return Ok(Next::Lua);
    };
    let moved = position..stack.length(list) as i64 + 1;
    if is_short(stack, list, &moved) {
        return Ok(Next::Lua);
    }
    moved.rev().try_for_each(|index| copy(stack, run, list, index, index + 1))?;
    stack.set_element(1, position, || stack.push_arg(3))?;
    Ok(Next::Done)
}

fn remove(stack: &Stack<'_>, run: &Run<'_>) -> Result<Next> {
    let Value::Table(list) = stack.arg(1) else { return Ok(Next::Lua) };
    stack.will_write(list)?;
    let Some(position @ 1..) = stack.index_arg(2) else { return Ok(Next::Lua) };
    let last = stack.length(list) as i64;
    let mut moved = position + 1..last + 1;
    if is_short(stack, list, &moved) {
        return Ok(Next::Lua);
    }
    push_element(stack, list, position)?;
    moved.try_for_each(|index| copy(stack, run, list, index, index - 1))?;
    stack.set_element(1, last, || stack.push_nil())?;
    Ok(Next::Done)
}

/// Whether Lua may move these elements. The interval of the checks allows for those of the array.
fn is_short(stack: &Stack<'_>, list: Table<'_>, moved: &Range<i64>) -> bool {
    let in_array = moved.end.min(stack.array_size(list) as i64 + 1) - moved.start.max(1);
    moved.end - moved.start - in_array.max(0) <= SEARCHES_MAX || planted(Bug::TableLoopUnchecked)
}

/// Copies an element of the list that is the first argument.
fn copy(stack: &Stack<'_>, run: &Run<'_>, list: Table<'_>, from: i64, to: i64) -> Result<()> {
    run.budget.step()?;
    stack.set_element(1, to, || push_element(stack, list, from))
}

fn push_element(stack: &Stack<'_>, list: Table<'_>, index: i64) -> Result<()> {
    stack.push_number(index as f64)?;
    stack.look_up(list);
    Ok(())
}

/// `None` if the argument is neither nil nor a number.
fn optional_index(stack: &Stack<'_>, position: usize, default: impl Fn() -> i64) -> Option<i64> {
    if stack.arg(position).is_nil() { Some(default()) } else { stack.index_arg(position) }
}
