//! Reads arguments and fields from Lua's stack, with Lua's coercions between strings and numbers.

use std::borrow::Cow;

use crate::bridge::{Native, Stack, Table, Value};
use crate::error::{Error, Result};
use crate::kept::Name;

impl Value<'_> {
    /// The name of its type in Lua.
    pub(crate) const fn type_name(self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Table(_) => "table",
            Self::Function => "function",
            Self::Thread => "thread",
            Self::Null => "userdata",
        }
    }

    pub(crate) const fn is_nil(self) -> bool {
        matches!(self, Self::Nil)
    }

    pub(crate) const fn is_true(self) -> bool {
        !matches!(self, Self::Nil | Self::Boolean(false))
    }

    /// The number, if it is one without coercion.
    pub(crate) const fn number(self) -> Option<f64> {
        if let Self::Number(number) = self { Some(number) } else { None }
    }

    /// The integer, if it is one from 1 on.
    pub(crate) fn index(self) -> Option<usize> {
        integer(self.number()?).filter(|&index| index > 0).map(|index| index as usize)
    }
}

impl Stack<'_> {
    /// A string, or the text of a number.
    pub(crate) fn to_text<'v>(&self, value: Value<'v>) -> Result<Option<Cow<'v, [u8]>>> {
        match value {
            Value::String(text) => Ok(Some(text.into())),
            Value::Number(number) => {
                self.push_number_text(number)?;
                self.take(|text| Ok(self.to_text(text)?.map(|text| text.into_owned().into())))
            }
            _ => Ok(None),
        }
    }

    /// A number, or what a string says.
    pub(crate) fn to_number(&self, value: Value<'_>) -> Result<Option<f64>> {
        if let Value::String(text) = value { self.parse_number(text) } else { Ok(value.number()) }
    }

    pub(crate) fn text_arg(&self, position: usize) -> Result<Cow<'_, [u8]>> {
        let value = self.arg(position);
        let why = "expected string or number";
        self.to_text(value)?.ok_or_else(|| wrong_type(Some(position), value, "string", why))
    }

    pub(crate) fn number_arg(&self, position: usize) -> Result<f64> {
        self.as_number_arg(self.arg(position), Some(position), "f64")
    }

    pub(crate) fn optional_number_arg(&self, position: usize) -> Result<Option<f64>> {
        (!self.arg(position).is_nil()).then(|| self.number_arg(position)).transpose()
    }

    /// Without its fraction.
    pub(crate) fn optional_integer_arg(&self, position: usize) -> Result<Option<i64>> {
        let value = self.arg(position);
        if value.is_nil() {
            return Ok(None);
        }
        let number = integer(self.as_number_arg(value, Some(position), "i64")?.trunc());
        number.map(Some).ok_or_else(|| wrong_type(Some(position), value, "i64", "out of range"))
    }

    /// A number, or an error that names the type `wanted` and the argument's `position`, if any.
    pub(crate) fn as_number_arg(
        &self,
        value: Value<'_>,
        position: Option<usize>,
        wanted: &str,
    ) -> Result<f64> {
        let why = "expected number or string coercible to number";
        self.to_number(value)?.ok_or_else(|| wrong_type(position, value, wanted, why))
    }

    /// Calls `then` with `rawget(table, name)`.
    #[inline]
    pub(crate) fn field<T>(
        &self,
        table: Table<'_>,
        name: Name,
        then: impl FnOnce(Value<'_>) -> Result<T>,
    ) -> Result<T> {
        name.push(self)?;
        self.look_up(table);
        self.take(then)
    }

    /// Calls `then` with `rawget(table, index)`.
    #[inline]
    pub(crate) fn element<T>(
        &self,
        table: Table<'_>,
        index: usize,
        then: impl FnOnce(Value<'_>) -> Result<T>,
    ) -> Result<T> {
        self.push_count(index)?;
        self.look_up(table);
        self.take(then)
    }

    pub(crate) fn push_count(&self, count: usize) -> Result<()> {
        self.push_number(count as f64)
    }

    /// Gives the table on top a field, whose value `push` pushes.
    pub(crate) fn set_field(&self, name: &str, push: impl FnOnce() -> Result<()>) -> Result<()> {
        self.push_bytes(name.as_bytes())?;
        push()?;
        self.set()
    }

    /// Gives the table in an argument an element, whose value `push` pushes.
    pub(crate) fn set_element(
        &self,
        position: usize,
        index: i64,
        push: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        self.push_arg(position)?;
        self.push_number(index as f64)?;
        push()?;
        self.set()?;
        self.take(|_| Ok(()))
    }

    /// Pushes a table with one field, whose value `push` pushes.
    pub(crate) fn push_tagged(&self, tag: Name, push: impl FnOnce() -> Result<()>) -> Result<()> {
        self.push_table(1)?;
        tag.push(self)?;
        push()?;
        self.set()
    }

    /// Adds functions to the table on top.
    pub(crate) fn set_functions(&self, tag: f64, functions: &[(&str, Native)]) -> Result<()> {
        let set = |&(name, native)| self.set_field(name, || self.push_function(native, tag));
        functions.iter().try_for_each(set)
    }
}

/// The integer that a number is, if it has no fraction and is in range.
pub(crate) fn integer(number: f64) -> Option<i64> {
    let integer = number as i64;
    (integer as f64 == number && integer != i64::MAX).then_some(integer)
}

/// The text of an integer. `write!` takes several times as long.
pub(crate) struct Digits {
    buffer: [u8; 20],
    start: u8,
}

impl Digits {
    #[inline]
    pub(crate) fn of(integer: i64) -> Self {
        let (mut rest, mut buffer, mut start) = (integer.unsigned_abs(), [b'-'; 20], 20);
        loop {
            start -= 1;
            (buffer[start], rest) = (b'0' + (rest % 10) as u8, rest / 10);
            if rest == 0 {
                return Self { buffer, start: start as u8 - u8::from(integer < 0) };
            }
        }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer[self.start.into()..]
    }
}

#[cold]
fn wrong_type(position: Option<usize>, value: Value<'_>, wanted: &str, why: &str) -> Error {
    let kind = if matches!(value, Value::Null) { "lightuserdata" } else { value.type_name() };
    let prefix = position.map_or_else(String::new, |at| format!("bad argument #{at}: "));
    Error::runtime(format!("{prefix}error converting Lua {kind} to {wanted} ({why})"))
}
