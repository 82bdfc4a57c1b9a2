//! Interruptible replacements for the functions of Lua's `string` library whose running time the
//! memory limit does not bound.

use std::ops::Range;

use mlua::{Error, IntoLuaMulti, Lua, LuaString, MultiValue, Nil, Result, Value};

use crate::convert::type_name;
use crate::library::{Library, Run, bad_argument};
use crate::pattern::{Capture, Matcher};

pub(crate) fn install(native: &Library<'_>) -> Result<()> {
    native.add("find", find)?;
    native.add("match", first_match)?;
    native.add("match_from", match_from)?;
    native.add("gsub", gsub)?;
    native.add("rep", |lua, run, (text, count): (LuaString, f64)| {
        run.budget.check()?;
        let (text, count) = (text.as_bytes(), count as usize);
        run.budget.check_size(text.len().saturating_mul(count))?;
        lua.create_string(text.repeat(count))
    })
}

fn find(
    lua: &Lua,
    run: &Run,
    (text, pattern, start, is_plain): (LuaString, LuaString, Option<f64>, bool),
) -> Result<MultiValue> {
    run.budget.check()?;
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let from = offset(start, text.len());
    if is_plain || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        return match memchr::memmem::find(&text[from..], &pattern) {
            Some(at) => (from + at + 1, from + at + pattern.len()).into_lua_multi(lua),
            None => Nil.into_lua_multi(lua),
        };
    }
    let (pattern, is_anchored) = without_anchor(&pattern);
    let mut matcher = Matcher::new(&text, pattern, &run.budget);
    let Some(found) = matcher.find(from, is_anchored)? else { return Nil.into_lua_multi(lua) };
    (found.start + 1, found.end, values(lua, &text, &matcher.captures)?).into_lua_multi(lua)
}

fn first_match(
    lua: &Lua,
    run: &Run,
    (text, pattern, start): (LuaString, LuaString, Option<f64>),
) -> Result<MultiValue> {
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let (pattern, is_anchored) = without_anchor(&pattern);
    let mut matcher = Matcher::new(&text, pattern, &run.budget);
    match matcher.find(offset(start, text.len()), is_anchored)? {
        Some(found) => values(lua, &text, captures_or_all(&mut matcher, &found)),
        None => Nil.into_lua_multi(lua),
    }
}

/// A step of `gmatch`: the offset for the next step, and the captures.
fn match_from(
    lua: &Lua,
    run: &Run,
    (text, pattern, from): (LuaString, LuaString, usize),
) -> Result<MultiValue> {
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let mut matcher = Matcher::new(&text, &pattern, &run.budget);
    let Some(found) = matcher.find(from, false)? else { return Ok(MultiValue::new()) };
    let captures = values(lua, &text, captures_or_all(&mut matcher, &found))?;
    (next_offset(&found), captures).into_lua_multi(lua)
}

fn gsub(
    lua: &Lua,
    run: &Run,
    (text, pattern, with, count_max): (LuaString, LuaString, Value, Option<f64>),
) -> Result<(LuaString, usize)> {
    let with = match with {
        Value::Table(_) | Value::Function(_) => with,
        other => (lua.coerce_string(other)?.map(Value::String))
            .ok_or_else(|| bad_argument(3, "gsub", "string/function/table expected"))?,
    };
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let (pattern, is_anchored) = without_anchor(&pattern);
    let count_max = count_max.map_or(usize::MAX, |count| count as usize);
    let count_max = if is_anchored { count_max.min(1) } else { count_max };
    let mut matcher = Matcher::new(&text, pattern, &run.budget);
    let mut out = Output { run, bytes: Vec::new() };
    let (mut from, mut copied, mut count) = (0, 0, 0);
    while count < count_max
        && let Some(found) = matcher.find(from, is_anchored)?
    {
        run.budget.check()?;
        out.push(&text[copied..found.start])?;
        (from, copied, count) = (next_offset(&found), found.end, count + 1);
        let captures = captures_or_all(&mut matcher, &found);
        let replacement: Value = match &with {
            Value::Table(table) => table.get(value(lua, &text, &captures[0])?)?,
            Value::Function(function) => function.call(values(lua, &text, captures)?)?,
            _ => {
                let template: LuaString = lua.convert(&with)?;
                expand(&template.as_bytes(), &text, found, captures, &mut out)?;
                continue;
            }
        };
        if matches!(replacement, Nil | Value::Boolean(false)) {
            out.push(&text[found])?;
            continue;
        }
        let kind = type_name(&replacement);
        let invalid = || Error::runtime(format!("invalid replacement value (a {kind})"));
        out.push(&lua.coerce_string(replacement)?.ok_or_else(invalid)?.as_bytes())?;
    }
    out.push(&text[copied..])?;
    Ok((lua.create_string(&out.bytes)?, count))
}

/// The result of `gsub` so far. A replacement function can call `gsub` again, so all of these
/// buffers are counted together.
struct Output<'a> {
    run: &'a Run,
    bytes: Vec<u8>,
}

impl Output<'_> {
    fn push(&mut self, bytes: &[u8]) -> Result<()> {
        let total = self.run.buffer_bytes.get() + bytes.len();
        self.run.budget.check_size(total)?;
        self.run.buffer_bytes.set(total);
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

impl Drop for Output<'_> {
    fn drop(&mut self) {
        self.run.buffer_bytes.update(|total| total - self.bytes.len());
    }
}

/// Appends a replacement string, with `%0` to `%9` filled in.
fn expand(
    mut template: &[u8],
    text: &[u8],
    found: Range<usize>,
    captures: &[Capture],
    out: &mut Output<'_>,
) -> Result<()> {
    while let Some(at) = memchr::memchr(b'%', template) {
        out.push(&template[..at])?;
        // Lua reads the zero that ends the string.
        match template.get(at + 1).copied().unwrap_or(0) {
            b'0' => out.push(&text[found.clone()])?,
            digit @ b'1'..=b'9' => match captures.get(usize::from(digit - b'1')) {
                Some(Capture::Text(range)) => out.push(&text[range.clone()])?,
                Some(Capture::Position(at)) => out.push((at + 1).to_string().as_bytes())?,
                Some(Capture::Open(_)) => return Err(Error::runtime("unfinished capture")),
                None => return Err(Error::runtime("invalid capture index")),
            },
            other => out.push(&[other])?,
        }
        template = template.get(at + 2..).unwrap_or_default();
    }
    out.push(template)
}

/// The offset for a position of Lua, which counts from 1, or from the end if it is negative.
fn offset(position: Option<f64>, length: usize) -> usize {
    match position.map_or(1, |position| position as isize) {
        back @ ..0 => length.saturating_add_signed(back),
        position => position.cast_unsigned().saturating_sub(1).min(length),
    }
}

/// Where the search goes on after a match.
fn next_offset(found: &Range<usize>) -> usize {
    found.end + usize::from(found.is_empty())
}

fn without_anchor(pattern: &[u8]) -> (&[u8], bool) {
    pattern.strip_prefix(b"^").map_or((pattern, false), |rest| (rest, true))
}

/// A pattern without parentheses captures all that it matches.
fn captures_or_all<'a>(matcher: &'a mut Matcher<'_>, found: &Range<usize>) -> &'a [Capture] {
    if matcher.captures.is_empty() {
        matcher.captures.push(Capture::Text(found.clone()));
    }
    &matcher.captures
}

fn values(lua: &Lua, text: &[u8], captures: &[Capture]) -> Result<MultiValue> {
    captures.iter().map(|capture| value(lua, text, capture)).collect()
}

fn value(lua: &Lua, text: &[u8], capture: &Capture) -> Result<Value> {
    match capture {
        Capture::Open(_) => Err(Error::runtime("unfinished capture")),
        Capture::Position(at) => lua.pack(at + 1),
        Capture::Text(range) => lua.create_string(&text[range.clone()]).map(Value::String),
    }
}
