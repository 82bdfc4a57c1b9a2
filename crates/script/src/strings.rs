//! Interruptible replacements for the functions of Lua's `string` library whose running time the
//! memory limit does not bound.

use std::ops::Range;

use crate::bridge::{Native, Stack, Value};
use crate::error::{Error, Result, bad_argument};
use crate::pattern::{Capture, Matcher};
use crate::run::Run;

pub(crate) const FUNCTIONS: &[(&str, Native)] = &[
    ("find", find),
    ("match", first_match),
    ("match_next", match_next),
    ("gsub", gsub),
    ("rep", repeat),
];

fn repeat(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let (text, count) = (stack.text_arg(1)?, stack.number_arg(2)? as usize);
    run.budget.check()?;
    run.budget.check_size(text.len().saturating_mul(count))?;
    stack.push_bytes(&text.repeat(count))
}

fn find(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let (text, pattern) = (stack.text_arg(1)?, stack.text_arg(2)?);
    let from = offset(stack.optional_number_arg(3)?, text.len());
    run.budget.check()?;
    let push_ends = |found: Range<usize>| {
        stack.push_count(found.start + 1)?;
        stack.push_count(found.end)
    };
    if stack.arg(4).is_true() || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        return match memchr::memmem::find(&text[from..], &pattern) {
            Some(at) => push_ends(from + at..from + at + pattern.len()),
            None => stack.push_nil(),
        };
    }
    let (pattern, is_anchored) = without_anchor(&pattern);
    let mut matcher = Matcher::new(&text, pattern, run.budget);
    let Some(found) = matcher.find(from, is_anchored)? else { return stack.push_nil() };
    push_ends(found)?;
    push_captures(stack, &text, &matcher.captures)
}

fn first_match(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let (text, pattern) = (stack.text_arg(1)?, stack.text_arg(2)?);
    let (pattern, is_anchored) = without_anchor(&pattern);
    let mut matcher = Matcher::new(&text, pattern, run.budget);
    match matcher.find(offset(stack.optional_number_arg(3)?, text.len()), is_anchored)? {
        Some(found) => push_captures(stack, &text, captures_or_all(&mut matcher, &found)),
        None => stack.push_nil(),
    }
}

/// A step of `gmatch`. Its third argument is a list with the offset, which the top level of a
/// library may have kept.
fn match_next(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let (text, pattern) = (stack.text_arg(1)?, stack.text_arg(2)?);
    let Value::Table(progress) = stack.arg(3) else { unreachable!("`gmatch` passes a table") };
    let from = stack.element(progress, 1, |it| Ok(it.index().unwrap_or(0)))?;
    let mut matcher = Matcher::new(&text, &pattern, run.budget);
    let Some(found) = matcher.find(from, false)? else { return Ok(()) };
    stack.will_write(progress)?;
    stack.set_element(3, 1, || stack.push_count(next_offset(&found)))?;
    push_captures(stack, &text, captures_or_all(&mut matcher, &found))
}

fn gsub(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let (text, pattern, with) = (stack.text_arg(1)?, stack.text_arg(2)?, stack.arg(3));
    let count_max = stack.optional_number_arg(4)?.map_or(usize::MAX, |count| count as usize);
    let template = stack.to_text(with)?;
    if template.is_none() && !matches!(with, Value::Table(_) | Value::Function) {
        return Err(bad_argument(3, "gsub", "string/function/table expected"));
    }
    let (pattern, is_anchored) = without_anchor(&pattern);
    let count_max = if is_anchored { count_max.min(1) } else { count_max };
    let mut matcher = Matcher::new(&text, pattern, run.budget);
    let mut out = Output { run, bytes: Vec::new() };
    let (mut from, mut copied, mut count) = (0, 0, 0);
    while count < count_max
        && let Some(found) = matcher.find(from, is_anchored)?
    {
        run.budget.check()?;
        out.push(&text[copied..found.start])?;
        (from, copied, count) = (next_offset(&found), found.end, count + 1);
        let captures = captures_or_all(&mut matcher, &found);
        if let Some(template) = &template {
            expand(template, &text, found, captures, &mut out)?;
            continue;
        }
        stack.push_arg(3)?;
        if matches!(with, Value::Function) {
            push_captures(stack, &text, captures)?;
            stack.call(u8::try_from(captures.len()).expect("a pattern has few captures"))?;
        } else {
            push_captures(stack, &text, &captures[..1])?;
            stack.index()?;
        }
        stack.take(|replacement| match stack.to_text(replacement)? {
            Some(replacement) => out.push(&replacement),
            None if !replacement.is_true() => out.push(&text[found]),
            None => {
                let kind = replacement.type_name();
                Err(Error::runtime(format!("invalid replacement value (a {kind})")))
            }
        })?;
    }
    out.push(&text[copied..])?;
    stack.push_bytes(&out.bytes)?;
    stack.push_count(count)
}

/// The result of `gsub` so far. A replacement function can call `gsub` again, so all of these
/// buffers are counted together.
struct Output<'a, 'r> {
    run: &'a Run<'r>,
    bytes: Vec<u8>,
}

impl Output<'_, '_> {
    fn push(&mut self, bytes: &[u8]) -> Result<()> {
        let total = self.run.buffer_bytes.get() + bytes.len();
        self.run.budget.check_size(total)?;
        self.run.buffer_bytes.set(total);
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

impl Drop for Output<'_, '_> {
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
    out: &mut Output<'_, '_>,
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

fn push_captures(stack: &Stack<'_>, text: &[u8], captures: &[Capture]) -> Result<()> {
    captures.iter().try_for_each(|capture| match capture {
        Capture::Open(_) => Err(Error::runtime("unfinished capture")),
        Capture::Position(at) => stack.push_count(at + 1),
        Capture::Text(range) => stack.push_bytes(&text[range.clone()]),
    })
}
