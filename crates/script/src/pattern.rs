//! Matches the patterns of Lua 5.1 (reference manual §5.4.1).
//!
//! Lua's own matcher cannot be interrupted, although a short pattern can keep it busy for days, and
//! a long one overflows its stack. This one obeys the limits of the run.

use std::ops::Range;

use crate::budget::Budget;
use crate::error::{Error, Result};

/// Maximum number of captures in a pattern, as in Lua.
const CAPTURES_MAX: usize = 32;
/// Maximum recursion depth: repetitions and parentheses that are being tried at once.
const DEPTH_MAX: usize = 1000;
/// Bytes of text and pattern that are looked at between two checks of the limits.
const CHECK_STEPS: usize = 16 << 10;

/// A capture of a pattern.
#[derive(Clone, Debug)]
pub(crate) enum Capture {
    /// An unfinished capture that begins at this offset.
    Open(usize),
    /// `()`: an offset in the text.
    Position(usize),
    /// A part of the text.
    Text(Range<usize>),
}

/// A backtracking matcher for one pattern and one text.
pub(crate) struct Matcher<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    budget: &'a Budget,
    steps: usize,
    /// The captures of the last match.
    pub(crate) captures: Vec<Capture>,
}

impl<'a> Matcher<'a> {
    pub(crate) const fn new(text: &'a [u8], pattern: &'a [u8], budget: &'a Budget) -> Self {
        Self { text, pattern, budget, steps: 0, captures: Vec::new() }
    }

    /// The first match that begins at `from` or, unless `is_anchored`, after it.
    pub(crate) fn find(&mut self, from: usize, is_anchored: bool) -> Result<Option<Range<usize>>> {
        for start in (from..=self.text.len()).take(if is_anchored { 1 } else { usize::MAX }) {
            self.captures.clear();
            if let Some(end) = self.rest(start, self.pattern, 0)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// Matches `pattern` at offset `at`, and returns the end of the match.
    fn rest(&mut self, mut at: usize, mut pattern: &[u8], depth: usize) -> Result<Option<usize>> {
        if depth > DEPTH_MAX {
            return Err(self.budget.refuse("pattern too complex"));
        }
        loop {
            self.spend(1)?;
            let (end, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok(Some(at).filter(|&at| at == self.text.len())),
                [b'(', b')', rest @ ..] => {
                    return self.open(Capture::Position(at), at, rest, depth);
                }
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest, depth),
                [b')', rest @ ..] => return self.close(at, rest, depth),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
                [b'%', b'f', rest @ ..] => self.frontier(at, rest)?,
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.repeated(at, *digit)?, rest),
                _ => match split_class(pattern)? {
                    (class, [repeat @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        return self.repeat(at, class, *repeat, rest, depth + 1);
                    }
                    (class, rest) => (self.is_at(at, class)?.then_some(at + 1), rest),
                },
            };
            let Some(end) = end else { return Ok(None) };
            (at, pattern) = (end, rest);
        }
    }

    fn repeat(
        &mut self,
        at: usize,
        class: &[u8],
        repeat: u8,
        rest: &[u8],
        depth: usize,
    ) -> Result<Option<usize>> {
        let mut end = at;
        if repeat == b'-' {
            loop {
                let found = self.rest(end, rest, depth)?;
                if found.is_some() || !self.is_at(end, class)? {
                    return Ok(found);
                }
                end += 1;
            }
        }
        while (repeat != b'?' || end == at) && self.is_at(end, class)? {
            end += 1;
        }
        for end in (at + usize::from(repeat == b'+')..=end).rev() {
            if let Some(found) = self.rest(end, rest, depth)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn open(
        &mut self,
        new: Capture,
        at: usize,
        rest: &[u8],
        depth: usize,
    ) -> Result<Option<usize>> {
        if self.captures.len() == CAPTURES_MAX {
            return Err(Error::runtime("too many captures"));
        }
        self.captures.push(new);
        let found = self.rest(at, rest, depth + 1)?;
        if found.is_none() {
            self.captures.pop();
        }
        Ok(found)
    }

    fn close(&mut self, at: usize, rest: &[u8], depth: usize) -> Result<Option<usize>> {
        let open = self.captures.iter().enumerate().rev().find_map(|capture| match capture {
            (index, Capture::Open(start)) => Some((index, *start)),
            _ => None,
        });
        let (index, start) = open.ok_or_else(|| Error::runtime("invalid pattern capture"))?;
        self.captures[index] = Capture::Text(start..at);
        let found = self.rest(at, rest, depth + 1)?;
        if found.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(found)
    }

    /// `%bxy`.
    fn balanced(&mut self, at: usize, open: u8, close: u8) -> Result<Option<usize>> {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut unclosed = 1_usize;
        for index in at + 1..self.text.len() {
            self.spend(1)?;
            match self.text[index] {
                byte if byte == close && unclosed == 1 => return Ok(Some(index + 1)),
                byte if byte == close => unclosed -= 1,
                byte => unclosed += usize::from(byte == open),
            }
        }
        Ok(None)
    }

    /// `%f[set]`. Also returns the pattern after it.
    fn frontier<'p>(&mut self, at: usize, pattern: &'p [u8]) -> Result<(Option<usize>, &'p [u8])> {
        if !pattern.starts_with(b"[") {
            return Err(Error::runtime("missing '[' after '%f' in pattern"));
        }
        let (set, rest) = split_class(pattern)?;
        self.spend(set.len())?;
        let has = |index: usize| is_in_class(self.text.get(index).copied().unwrap_or(0), set);
        Ok((Some(at).filter(|_| !has(at.wrapping_sub(1)) && has(at)), rest))
    }

    /// `%1` to `%9`.
    fn repeated(&mut self, at: usize, digit: u8) -> Result<Option<usize>> {
        let earlier = match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(Capture::Text(range)) => &self.text[range.clone()],
            Some(Capture::Position(_)) => return Ok(None),
            _ => return Err(Error::runtime("invalid capture index")),
        };
        self.spend(earlier.len())?;
        Ok(self.text[at..].starts_with(earlier).then_some(at + earlier.len()))
    }

    fn is_at(&mut self, at: usize, class: &[u8]) -> Result<bool> {
        self.spend(class.len())?;
        Ok(self.text.get(at).is_some_and(|&byte| is_in_class(byte, class)))
    }

    fn spend(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        if self.steps < CHECK_STEPS {
            return Ok(());
        }
        self.steps = 0;
        self.budget.check()
    }
}

/// Splits off the first character class: `x`, `.`, `%a` or `[set]`.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8])> {
    let length = match pattern {
        [b'%'] => return Err(Error::runtime("malformed pattern (ends with '%')")),
        [b'%', ..] => 2,
        [b'[', rest @ ..] => {
            // The first member may be a `]`.
            let mut at = 1 + usize::from(rest.starts_with(b"^"));
            loop {
                let missing = || Error::runtime("malformed pattern (missing ']')");
                at += if *pattern.get(at).ok_or_else(missing)? == b'%' { 2 } else { 1 };
                if pattern.get(at) == Some(&b']') {
                    break at + 1;
                }
            }
        }
        _ => 1,
    };
    Ok(pattern.split_at(length))
}

fn is_in_class(byte: u8, class: &[u8]) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => is_named(byte, *letter),
        [b'[', b'^', members @ .., b']'] => !is_in_set(byte, members),
        [b'[', members @ .., b']'] => is_in_set(byte, members),
        _ => class == [byte],
    }
}

fn is_in_set(byte: u8, mut members: &[u8]) -> bool {
    loop {
        let is_member;
        (is_member, members) = match members {
            [] => return false,
            [b'%', letter, rest @ ..] => (is_named(byte, *letter), rest),
            [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
            [single, rest @ ..] => (*single == byte, rest),
        };
        if is_member {
            return true;
        }
    }
}

/// Whether `%` and `letter` match a byte, in the C locale.
fn is_named(byte: u8, letter: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == letter,
    };
    is_member == letter.is_ascii_lowercase()
}
