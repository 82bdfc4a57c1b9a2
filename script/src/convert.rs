//! Conversion between replies and Lua values (Redis, "Lua API reference", "Data type conversion").

use coracle_engine::Reply;
use coracle_engine::command::format_double;
use mlua::{IntoLua, Lua, Result, Table, Value};

use crate::budget::{Budget, REPLY_DEPTH_MAX, Stopped};

/// Size charged for an element of a reply in addition to its content, as in [`Reply::bytes`].
const ELEMENT_BYTES: usize = 16;
/// Up to this length, checking that bytes are UTF-8 costs less than it saves.
const SHORT_TEXT_BYTES: usize = 64;

/// Converts in the protocol that a script has chosen with `redis.setresp`.
pub(crate) struct Converter<'a> {
    lua: &'a Lua,
    budget: &'a Budget,
    is_resp3: bool,
    reply_bytes: usize,
}

impl<'a> Converter<'a> {
    pub(crate) const fn new(lua: &'a Lua, budget: &'a Budget, is_resp3: bool) -> Self {
        Self { lua, budget, is_resp3, reply_bytes: 0 }
    }

    /// Converts the reply of a command to a Lua value.
    pub(crate) fn build(&self, reply: &Reply) -> Result<Value> {
        // An element takes no more memory than two bytes of any other input can.
        self.budget.build(self.lua, reply.bytes() / (ELEMENT_BYTES / 2), || self.value(reply))
    }

    fn value(&self, reply: &Reply) -> Result<Value> {
        let string = |bytes: &[u8]| self.lua.create_string(bytes).map(Value::String);
        match reply {
            Reply::Status(text) => self.tagged("ok", *text),
            Reply::OwnedStatus(text) => self.tagged("ok", text.as_str()),
            Reply::Error(text) => self.tagged("err", text.as_str()),
            Reply::Integer(number) => Ok(Value::Number(*number as f64)),
            Reply::Bulk(bytes) => string(bytes),
            Reply::Value(slice) => string(slice.bytes()),
            Reply::Null if self.is_resp3 => Ok(Value::Nil),
            Reply::Null => Ok(Value::Boolean(false)),
            Reply::Set(items) if self.is_resp3 => {
                let member = |item| Ok((self.value(item)?, Value::Boolean(true)));
                self.tagged("set", self.table(items.iter().map(member))?)
            }
            Reply::Array(items) | Reply::Set(items) => self.list(items.len(), items.iter()),
            Reply::Map(pairs) if self.is_resp3 => {
                let pair = |(key, value): &(_, _)| Ok((self.value(key)?, self.value(value)?));
                self.tagged("map", self.table(pairs.iter().map(pair))?)
            }
            Reply::Map(pairs) => {
                self.list(2 * pairs.len(), pairs.iter().flat_map(|(key, value)| [key, value]))
            }
            Reply::Double(number) if self.is_resp3 => self.tagged("double", *number),
            Reply::Double(number) => string(format_double(*number).as_bytes()),
            Reply::Boolean(truth) if self.is_resp3 => Ok(Value::Boolean(*truth)),
            Reply::Boolean(truth) => Ok(Value::Integer(i64::from(*truth))),
            Reply::Verbatim(text) if self.is_resp3 => {
                let fields = self.lua.create_table_from([("format", "txt"), ("string", text)])?;
                self.tagged("verbatim_string", fields)
            }
            Reply::Verbatim(text) => string(text.as_bytes()),
        }
    }

    fn tagged(&self, tag: &str, value: impl IntoLua) -> Result<Value> {
        self.lua.create_table_from([(tag, value)]).map(Value::Table)
    }

    fn list<'r>(&self, length: usize, items: impl Iterator<Item = &'r Reply>) -> Result<Value> {
        let table = self.lua.create_table_with_capacity(length, 0)?;
        for (index, item) in items.enumerate() {
            self.budget.step()?;
            // A `str` goes straight to Lua's stack, without a counted reference.
            match short_text(item) {
                Some(text) => table.raw_seti(index + 1, text)?,
                None => table.raw_seti(index + 1, self.value(item)?)?,
            }
        }
        Ok(Value::Table(table))
    }

    fn table(&self, pairs: impl Iterator<Item = Result<(Value, Value)>>) -> Result<Value> {
        let table = self.lua.create_table()?;
        for pair in pairs {
            self.budget.step()?;
            let (key, value) = pair?;
            table.raw_set(key, value)?;
        }
        Ok(Value::Table(table))
    }

    /// Converts a script's result to a reply, at nesting level `depth`. No metamethod is called.
    pub(crate) fn reply(&mut self, value: &Value, depth: usize) -> Result<Reply> {
        self.budget.step()?;
        self.count(ELEMENT_BYTES)?;
        Ok(match value {
            Value::Boolean(truth) if self.is_resp3 => Reply::Boolean(*truth),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Integer(number) => Reply::Integer(*number),
            Value::Number(number) if number.abs() < i64::MAX as f64 => {
                Reply::Integer(*number as i64)
            }
            // What Redis answers on x86-64 for NaN and for numbers out of range.
            Value::Number(_) => Reply::Integer(i64::MIN),
            Value::String(text) => {
                self.count(text.as_bytes().len())?;
                Reply::Bulk(text.as_bytes().to_vec())
            }
            Value::Table(_) if depth == REPLY_DEPTH_MAX => {
                return Err(self.budget.stop(Stopped::ReplyDepth));
            }
            Value::Table(table) => self.table_reply(table, depth + 1)?,
            _ => Reply::Null,
        })
    }

    fn table_reply(&mut self, table: &Table, depth: usize) -> Result<Reply> {
        if let Some(text) = self.text(table, "err")? {
            return Ok(Reply::Error(text));
        }
        if let Some(text) = self.text(table, "ok")? {
            return Ok(if text == "OK" { Reply::OK } else { Reply::OwnedStatus(text) });
        }
        if let Some(number) = number(&table.raw_get("double")?) {
            return Ok(Reply::Double(number));
        }
        if let Some(digits) = self.text(table, "big_number")? {
            return Ok(Reply::Bulk(digits.into_bytes()));
        }
        if let Value::Table(fields) = table.raw_get("verbatim_string")?
            && fields.raw_get::<Value>("format")?.is_string()
            && let Some(text) = self.text(&fields, "string")?
        {
            return Ok(Reply::Verbatim(text));
        }
        if let Value::Table(map) = table.raw_get("map")? {
            let pairs = map.pairs::<Value, Value>().map(|pair| {
                let (key, value) = pair?;
                Ok((self.reply(&key, depth)?, self.reply(&value, depth)?))
            });
            return pairs.collect::<Result<_>>().map(Reply::Map);
        }
        if let Value::Table(set) = table.raw_get("set")? {
            let members = set.pairs::<Value, Value>().map(|pair| self.reply(&pair?.0, depth));
            return members.collect::<Result<_>>().map(Reply::Set);
        }
        let items = table.sequence_values::<Value>().map(|item| self.reply(&item?, depth));
        items.collect::<Result<_>>().map(Reply::Array)
    }

    /// A field of a table, if it is a string.
    fn text(&mut self, table: &Table, field: &str) -> Result<Option<String>> {
        let Value::String(text) = table.raw_get(field)? else { return Ok(None) };
        let text = text.to_string_lossy();
        self.count(text.len())?;
        Ok(Some(text))
    }

    fn count(&mut self, bytes: usize) -> Result<()> {
        self.reply_bytes += bytes;
        if self.reply_bytes > self.budget.reply_bytes_max() {
            return Err(self.budget.stop(Stopped::ReplySize));
        }
        Ok(())
    }
}

fn short_text(reply: &Reply) -> Option<&str> {
    match reply {
        Reply::Bulk(bytes) if bytes.len() <= SHORT_TEXT_BYTES => str::from_utf8(bytes).ok(),
        _ => None,
    }
}

/// Lua 5.1 has one type of number, which `mlua` presents as two.
pub(crate) const fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// The name of a value's type in Lua.
pub(crate) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        _ => value.type_name(),
    }
}

/// Formats a number as an argument of a command. Lua's own conversion keeps only 14 digits.
pub(crate) fn argument_text(number: f64) -> String {
    // In these two cases, Redis formats an argument differently from a double in a reply.
    if number == 0.0 {
        "0".to_owned()
    } else if number.is_nan() && number.is_sign_negative() {
        "-nan".to_owned()
    } else {
        format_double(number)
    }
}
