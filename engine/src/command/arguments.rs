//! The cursor over a client's arguments that all parsers use.

use crate::command::error::CommandError;
use crate::command::selection::Selection;
use crate::command::spec::Spec;
use crate::command::unsupported::option_error;

/// The arguments of one call that are not parsed yet. The arity has been checked, so those that the
/// row declares are there; any other that is missing is a syntax error.
#[derive(Clone, Debug)]
pub(super) struct Arguments<'a> {
    pub(super) spec: &'a Spec,
    /// Only parsers that name a database themselves need it, see `decode::has_own_databases`.
    pub(super) selection: Selection,
    /// The name as it was sent, which some errors repeat.
    pub(super) name: &'a [u8],
    rest: &'a [&'a [u8]],
}

impl<'a> Arguments<'a> {
    /// `call[0]` is the name of the command.
    pub(super) fn new(spec: &'a Spec, selection: Selection, call: &'a [&'a [u8]]) -> Self {
        Self { spec, selection, name: call[0], rest: &call[1..] }
    }

    /// The remaining arguments, which it does not take.
    pub(super) const fn rest(&self) -> &'a [&'a [u8]] {
        self.rest
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Takes the next argument.
    pub(super) fn bytes(&mut self) -> Result<&'a [u8], CommandError> {
        self.array().map(|[arg]| arg)
    }

    /// Takes the next `N` arguments.
    pub(super) fn array<const N: usize>(&mut self) -> Result<[&'a [u8]; N], CommandError> {
        let Some((taken, rest)) = self.rest.split_first_chunk() else {
            return Err(CommandError::Syntax);
        };
        self.rest = rest;
        Ok(*taken)
    }

    /// Takes the next `count` arguments, if there are so many.
    pub(super) fn take(&mut self, count: usize) -> Option<&'a [&'a [u8]]> {
        self.rest.split_off(..count)
    }

    /// Takes the next argument as a number.
    pub(super) fn integer(&mut self) -> Result<i64, CommandError> {
        integer(self.bytes()?)
    }

    /// Takes the next argument as a count that is positive and fits 32 bits, or fails with `error`.
    pub(super) fn count(&mut self, error: &'static str) -> Result<usize, CommandError> {
        let count = parse_integer(self.bytes()?).and_then(|it| i32::try_from(it).ok());
        let count = count.and_then(|it| usize::try_from(it).ok()).filter(|&it| it > 0);
        count.ok_or_else(|| CommandError::other(error))
    }

    /// The same for a count that may have 63 bits.
    pub(super) fn long_count(&mut self, error: &'static str) -> Result<usize, CommandError> {
        let count = parse_integer(self.bytes()?).and_then(|it| usize::try_from(it).ok());
        count.filter(|&it| it > 0).ok_or_else(|| CommandError::other(error))
    }

    /// Takes the next argument as a number, if there is one.
    pub(super) fn integer_or(&mut self, default: i64) -> Result<i64, CommandError> {
        if self.is_empty() { Ok(default) } else { self.integer() }
    }

    /// Takes the next argument if it is `word`, in any case.
    pub(super) fn keyword(&mut self, word: &str) -> bool {
        self.choice(&[(word, ())]).is_some()
    }

    /// Takes the next argument if it is one of the words, in any case, and returns its meaning.
    pub(super) fn choice<T: Copy>(&mut self, words: &[(&str, T)]) -> Option<T> {
        let (next, rest) = self.rest.split_first()?;
        let (_, meaning) =
            words.iter().find(|(word, _)| next.eq_ignore_ascii_case(word.as_bytes()))?;
        self.rest = rest;
        Some(*meaning)
    }

    /// The syntax error for a next argument that is no option of Coracle.
    pub(super) fn unknown_option(&self) -> CommandError {
        option_error(
            self.spec,
            self.rest.first().copied().unwrap_or_default(),
            CommandError::Syntax,
        )
    }

    /// Refuses further arguments.
    pub(super) const fn finish(&self) -> Result<(), CommandError> {
        if self.is_empty() { Ok(()) } else { Err(CommandError::Syntax) }
    }
}

/// As [`parse_integer`], with the usual error.
pub(super) fn integer(text: &[u8]) -> Result<i64, CommandError> {
    parse_integer(text).ok_or(CommandError::NotAnInteger)
}

/// Parses an integer as Redis does: decimal, no sign but `-`, no leading zeros, no spaces.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text.split_first()? {
        (b'-', rest) => (true, rest),
        _ => (false, text),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }
    let mut magnitude: u64 = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        magnitude = magnitude.checked_mul(10)?.checked_add(u64::from(digit - b'0'))?;
    }
    if negative { 0i64.checked_sub_unsigned(magnitude) } else { i64::try_from(magnitude).ok() }
}
