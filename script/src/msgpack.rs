//! The library `cmsgpack`: Lua values as MessagePack, with the choices that Redis makes.

use mlua::{Error, Lua, LuaString, Result, Table, Value};
use rmp::decode::{self, NumValueReadError};
use rmp::{Marker, encode};

use crate::budget::Budget;
use crate::library::{Library, bad_argument};

/// Tables that are nested deeper are packed as nil, as in Redis. That also ends cycles.
const PACK_DEPTH_MAX: usize = 16;
/// Maximum nesting depth of the input of `unpack`; it bounds the recursion.
const UNPACK_DEPTH_MAX: usize = 1000;

/// Values pass in tables, because `mlua` can hold only 8,000 of them at once.
pub(crate) fn install(native: &Library<'_>) -> Result<()> {
    native.add("msgpack_pack", |lua, run, (values, count): (Table, usize)| {
        if count == 0 {
            return Err(bad_argument(0, "pack", "MessagePack pack needs input."));
        }
        let mut packer = Packer { budget: &run.budget, out: Vec::new() };
        (1..=count).try_for_each(|index| packer.value(&values.raw_get(index)?, 0))?;
        lua.create_string(packer.out)
    })?;
    native.add("msgpack_unpack", |lua, run, (input, limit, offset): (LuaString, f64, f64)| {
        let (input, budget) = (input.as_bytes(), &run.budget);
        budget.build(lua, input.len(), || unpack(lua, budget, &input, limit as i64, offset as i64))
    })
}

/// Unpacks up to `limit` values from `offset` on, preceded by the next offset, or -1 at the end of
/// the input. If both numbers are 0, it unpacks all values and adds no offset. Returns the results
/// and their count.
fn unpack(
    lua: &Lua,
    budget: &Budget,
    input: &[u8],
    limit: i64,
    offset: i64,
) -> Result<(Table, i64)> {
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
    let mut unpacker = Unpacker { lua, budget, rest };
    let results = lua.create_table_with_capacity(2, 0)?;
    let mut count = i64::from(!is_whole);
    while !unpacker.rest.is_empty() && (is_whole || count <= limit) {
        count += 1;
        results.raw_seti(count as usize, unpacker.value(0)?)?;
    }
    if !is_whole {
        let left = unpacker.rest.len();
        results.raw_seti(1, if left == 0 { -1 } else { (input.len() - left) as i64 })?;
    }
    Ok((results, count))
}

struct Packer<'a> {
    budget: &'a Budget,
    out: Vec<u8>,
}

impl Packer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.budget.step()?;
        let out = &mut self.out;
        match *value {
            Value::Boolean(truth) => encode::write_bool(out, truth)?,
            Value::Integer(number) => self.number(number as f64)?,
            Value::Number(number) => self.number(number)?,
            Value::String(ref text) => {
                let text = text.as_bytes();
                encode::write_str_len(out, self.budget.length(text.len())?).map_err(io_error)?;
                out.extend_from_slice(&text);
            }
            Value::Table(ref table) if depth < PACK_DEPTH_MAX => self.table(table, depth + 1)?,
            _ => encode::write_nil(out)?,
        }
        self.budget.check_size(self.out.len())
    }

    /// In the shortest form that keeps its value.
    fn number(&mut self, number: f64) -> std::io::Result<()> {
        if number.fract() == 0.0 && (i64::MIN as f64..i64::MAX as f64).contains(&number) {
            encode::write_sint(&mut self.out, number as i64)?;
        } else if f64::from(number as f32) == number {
            encode::write_f32(&mut self.out, number as f32)?;
        } else {
            encode::write_f64(&mut self.out, number)?;
        }
        Ok(())
    }

    /// An array if its keys are 1 to n, also for n = 0; otherwise a map.
    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let (mut count, mut highest) = (0, 0);
        table.for_each(|key: Value, _: Value| {
            count += 1;
            highest = match key {
                Value::Integer(index @ 1..) => highest.max(index as usize),
                _ => usize::MAX,
            };
            self.budget.step()
        })?;
        let length = self.budget.length(count)?;
        if highest == count {
            encode::write_array_len(&mut self.out, length).map_err(io_error)?;
            return (1..=count).try_for_each(|index| self.value(&table.raw_get(index)?, depth));
        }
        encode::write_map_len(&mut self.out, length).map_err(io_error)?;
        table.for_each(|key: Value, value: Value| {
            self.value(&key, depth)?;
            self.value(&value, depth)
        })
    }
}

fn io_error(error: encode::ValueWriteError) -> Error {
    std::io::Error::from(error).into()
}

struct Unpacker<'a> {
    lua: &'a Lua,
    budget: &'a Budget,
    rest: &'a [u8],
}

impl Unpacker<'_> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        self.budget.step()?;
        let rest = &mut self.rest;
        Ok(match Marker::from_u8(*rest.first().ok_or_else(|| missing_bytes(()))?) {
            Marker::Null => decode::read_nil(rest).map(|()| Value::Nil).map_err(missing_bytes)?,
            Marker::True | Marker::False => {
                Value::Boolean(decode::read_bool(rest).map_err(missing_bytes)?)
            }
            Marker::F32 => Value::Number(decode::read_f32(rest).map_err(missing_bytes)?.into()),
            Marker::F64 => Value::Number(decode::read_f64(rest).map_err(missing_bytes)?),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                let length = decode::read_str_len(rest).map_err(missing_bytes)? as usize;
                let text = rest.split_off(..length).ok_or_else(|| missing_bytes(()))?;
                Value::String(self.lua.create_string(text)?)
            }
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                let length = decode::read_array_len(rest).map_err(missing_bytes)?;
                Value::Table(self.array(length as usize, depth + 1)?)
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                let length = decode::read_map_len(rest).map_err(missing_bytes)?;
                Value::Table(self.map(length as usize, depth + 1)?)
            }
            // Redis knows neither the binary nor the extension types.
            _ => Value::Number(decode::read_int(rest).map_err(|error| match error {
                NumValueReadError::TypeMismatch(_) => Error::runtime("Bad data format in input."),
                other => missing_bytes(other),
            })?),
        })
    }

    /// The tables grow as those of Redis do: `#` and `pairs` depend on that, and a length in the
    /// input allocates nothing.
    fn array(&mut self, length: usize, depth: usize) -> Result<Table> {
        let table = self.table(depth)?;
        (1..=length).try_for_each(|index| table.raw_seti(index, self.value(depth)?))?;
        Ok(table)
    }

    fn map(&mut self, length: usize, depth: usize) -> Result<Table> {
        let table = self.table(depth)?;
        (0..length).try_for_each(|_| table.raw_set(self.value(depth)?, self.value(depth)?))?;
        Ok(table)
    }

    fn table(&self, depth: usize) -> Result<Table> {
        if depth > UNPACK_DEPTH_MAX {
            return Err(self.budget.refuse(format!(
                "The input has more than {UNPACK_DEPTH_MAX} arrays or maps inside each other"
            )));
        }
        self.lua.create_table()
    }
}

/// Reading from a slice fails only at its end.
fn missing_bytes<E>(_: E) -> Error {
    Error::runtime("Missing bytes in input.")
}
