//! The library `cmsgpack`: Lua values as MessagePack, with the choices that Redis makes.

use rmp::decode::{self, NumValueReadError};
use rmp::{Marker, encode};

use crate::bridge::{Native, Stack, Table, Value};
use crate::budget::Budget;
use crate::error::{Error, Result, bad_argument};
use crate::run::Run;
use crate::values::integer;

/// Tables that are nested deeper are packed as nil, as in Redis. That also ends cycles.
const PACK_DEPTH_MAX: usize = 16;
/// Maximum nesting depth of the input of `unpack`; it bounds the recursion.
const UNPACK_DEPTH_MAX: usize = 1000;

pub(crate) const FUNCTIONS: &[(&str, Native)] = &[
    ("pack", pack),
    ("unpack", |stack, run| unpack(stack, run.budget, Value::Number(0.0), Value::Nil)),
    ("unpack_one", |stack, run| unpack(stack, run.budget, Value::Number(1.0), stack.arg(2))),
    ("unpack_limit", |stack, run| unpack(stack, run.budget, stack.arg(2), stack.arg(3))),
];

fn pack(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    if stack.arg_count() == 0 {
        return Err(bad_argument(0, "pack", "MessagePack pack needs input."));
    }
    let mut packer = Packer { stack, budget: run.budget, out: Vec::new() };
    (1..=stack.arg_count()).try_for_each(|position| packer.value(stack.arg(position), 0))?;
    stack.push_bytes(&packer.out)
}

/// Unpacks up to `limit` values from `offset` on, preceded by the next offset, or -1 at the end of
/// the input. If both numbers are 0, it unpacks all values and adds no offset.
fn unpack(stack: &Stack<'_>, budget: &Budget, limit: Value<'_>, offset: Value<'_>) -> Result<()> {
    let (input, limit) = (stack.text_arg(1)?, stack.as_number_arg(limit, Some(2), "f64")? as i64);
    let offset =
        if offset.is_true() { stack.as_number_arg(offset, Some(3), "f64")? as i64 } else { 0 };
    if offset < 0 || limit < 0 {
        return Err(Error::runtime(format!(
            "Invalid request to unpack with offset of {offset} and limit of {limit}."
        )));
    }
    let Some(rest) = input.get(offset as usize..) else {
        let text = format!("Start offset {offset} greater than input length {}.", input.len());
        return Err(Error::runtime(text));
    };
    let is_whole = limit == 0 && offset == 0;
    let (mut unpacker, mut count) = (Unpacker { stack, budget, rest }, 0);
    while !unpacker.rest.is_empty() && (is_whole || count < limit) {
        count += 1;
        unpacker.value(0)?;
    }
    if !is_whole {
        let left = unpacker.rest.len();
        stack.push_number(if left == 0 { -1.0 } else { (input.len() - left) as f64 })?;
        stack.make_first_result();
    }
    Ok(())
}

struct Packer<'a> {
    stack: &'a Stack<'a>,
    budget: &'a Budget,
    out: Vec<u8>,
}

impl Packer<'_> {
    fn value(&mut self, value: Value<'_>, depth: usize) -> Result<()> {
        self.budget.step()?;
        let out = &mut self.out;
        match value {
            Value::Boolean(truth) => encode::write_bool(out, truth)?,
            Value::Number(number) => self.number(number)?,
            Value::String(text) => {
                encode::write_str_len(out, self.budget.length(text.len())?).map_err(io_error)?;
                out.extend_from_slice(text);
            }
            Value::Table(table) if depth < PACK_DEPTH_MAX => self.table(table, depth + 1)?,
            _ => encode::write_nil(out)?,
        }
        self.budget.check_size(self.out.len())
    }

    /// In the shortest form that keeps its value.
    fn number(&mut self, number: f64) -> std::io::Result<()> {
        if let Some(integer) = integer(number) {
            encode::write_sint(&mut self.out, integer)?;
        } else if f64::from(number as f32) == number {
            encode::write_f32(&mut self.out, number as f32)?;
        } else {
            encode::write_f64(&mut self.out, number)?;
        }
        Ok(())
    }

    /// An array if its keys are 1 to n, also for n = 0; otherwise a map.
    fn table(&mut self, table: Table<'_>, depth: usize) -> Result<()> {
        let (stack, mut count, mut highest) = (self.stack, 0, 0);
        stack.all(table, |key, _| {
            count += 1;
            highest = key.index().map_or(usize::MAX, |index| highest.max(index));
            self.budget.step().map(|()| true)
        })?;
        let length = self.budget.length(count)?;
        if highest == count {
            encode::write_array_len(&mut self.out, length).map_err(io_error)?;
            return (1..=count)
                .try_for_each(|index| stack.element(table, index, |it| self.value(it, depth)));
        }
        encode::write_map_len(&mut self.out, length).map_err(io_error)?;
        stack.all(table, |key, value| {
            self.value(key, depth)?;
            self.value(value, depth).map(|()| true)
        })?;
        Ok(())
    }
}

fn io_error(error: encode::ValueWriteError) -> Error {
    std::io::Error::from(error).into()
}

struct Unpacker<'a> {
    stack: &'a Stack<'a>,
    budget: &'a Budget,
    rest: &'a [u8],
}

impl Unpacker<'_> {
    /// Pushes the next value.
    fn value(&mut self, depth: usize) -> Result<()> {
        self.budget.step()?;
        let (stack, rest) = (self.stack, &mut self.rest);
        match Marker::from_u8(*rest.first().ok_or_else(|| missing_bytes(()))?) {
            Marker::Null => decode::read_nil(rest).map_err(missing_bytes).and(stack.push_nil()),
            Marker::True | Marker::False => {
                stack.push_boolean(decode::read_bool(rest).map_err(missing_bytes)?)
            }
            Marker::F32 => stack.push_number(decode::read_f32(rest).map_err(missing_bytes)?.into()),
            Marker::F64 => stack.push_number(decode::read_f64(rest).map_err(missing_bytes)?),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                let length = decode::read_str_len(rest).map_err(missing_bytes)? as usize;
                stack.push_bytes(rest.split_off(..length).ok_or_else(|| missing_bytes(()))?)
            }
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                let length = decode::read_array_len(rest).map_err(missing_bytes)?;
                self.array(length as usize, depth + 1)
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                let length = decode::read_map_len(rest).map_err(missing_bytes)?;
                self.map(length as usize, depth + 1)
            }
            // Redis knows neither the binary nor the extension types.
            _ => stack.push_number(decode::read_int(rest).map_err(|error| match error {
                NumValueReadError::TypeMismatch(_) => Error::runtime("Bad data format in input."),
                other => missing_bytes(other),
            })?),
        }
    }

    /// The tables grow as those of Redis do: `#` and `pairs` depend on that, and a length in the
    /// input allocates nothing.
    fn array(&mut self, length: usize, depth: usize) -> Result<()> {
        self.table(depth)?;
        (1..=length).try_for_each(|index| {
            self.stack.push_count(index)?;
            self.value(depth)?;
            self.stack.set()
        })
    }

    fn map(&mut self, length: usize, depth: usize) -> Result<()> {
        self.table(depth)?;
        (0..length).try_for_each(|_| {
            self.value(depth)?;
            self.value(depth)?;
            self.stack.set()
        })
    }

    fn table(&self, depth: usize) -> Result<()> {
        if depth > UNPACK_DEPTH_MAX {
            return Err(self.budget.refuse(format!(
                "The input has more than {UNPACK_DEPTH_MAX} arrays or maps inside each other"
            )));
        }
        self.stack.push_table(0)
    }
}

/// Reading from a slice fails only at its end.
fn missing_bytes<E>(_: E) -> Error {
    Error::runtime("Missing bytes in input.")
}
