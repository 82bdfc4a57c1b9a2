//! Conversion between replies and Lua values (Redis, "Lua API reference", "Data type conversion"),
//! in the protocol that a script has chosen with `redis.setresp`.

use std::ffi::CStr;
use std::fmt::Display;

use coracle_engine::Reply;
use coracle_engine::command::format_double;

use crate::bridge::{Stack, Table, Value};
use crate::budget::{Budget, REPLY_DEPTH_MAX, Stopped};
use crate::error::Result;
use crate::kept::Name;
use crate::run::Run;

/// A log line, and the text of an uncaught error, are cut to this length.
pub(crate) const TEXT_BYTES_MAX: usize = 1024;
/// Size charged for an element of a reply in addition to its content, as in [`Reply::bytes`].
const ELEMENT_BYTES: usize = 16;

/// Pushes the reply of a command as a Lua value.
pub(crate) fn push_reply(stack: &Stack<'_>, run: &Run<'_>, reply: &Reply) -> Result<()> {
    let is_resp3 = run.is_resp3.get();
    let text = |text: &str| stack.push_bytes(text.as_bytes());
    let item = |item| run.budget.step().and_then(|()| push_reply(stack, run, item));
    match reply {
        Reply::Status(status) => stack.push_tagged(Name::Ok, || text(status)),
        Reply::OwnedStatus(status) => stack.push_tagged(Name::Ok, || text(status)),
        Reply::Error(error) => stack.push_tagged(Name::Err, || text(error)),
        Reply::Integer(number) => stack.push_number(*number as f64),
        Reply::Bulk(bytes) => stack.push_bytes(bytes),
        Reply::Value(slice) => stack.push_bytes(slice.bytes()),
        Reply::Null if is_resp3 => stack.push_nil(),
        Reply::Null => stack.push_boolean(false),
        Reply::Set(items) if is_resp3 => stack.push_tagged(Name::Set, || {
            stack.push_table(0)?;
            items.iter().try_for_each(|member| {
                item(member)?;
                stack.push_boolean(true)?;
                stack.set()
            })
        }),
        Reply::Array(items) | Reply::Set(items) => stack.push_list(items.len(), items, item),
        Reply::Map(pairs) if is_resp3 => stack.push_tagged(Name::Map, || {
            stack.push_table(0)?;
            pairs.iter().try_for_each(|(key, value)| {
                item(key)?;
                item(value)?;
                stack.set()
            })
        }),
        Reply::Map(pairs) => {
            stack.push_list(2 * pairs.len(), pairs.iter().flat_map(|(key, it)| [key, it]), item)
        }
        Reply::Double(it) if is_resp3 => stack.push_tagged(Name::Double, || stack.push_number(*it)),
        Reply::Double(number) => text(&format_double(*number)),
        Reply::Boolean(truth) if is_resp3 => stack.push_boolean(*truth),
        Reply::Boolean(truth) => stack.push_number(u8::from(*truth).into()),
        Reply::Verbatim(string) if is_resp3 => stack.push_tagged(Name::Verbatim, || {
            stack.push_table(2)?;
            stack.set_field("format", || text("txt"))?;
            stack.set_field("string", || text(string))
        }),
        Reply::Verbatim(string) => text(string),
    }
}

/// Converts the result of a script. No metamethod is called.
pub(crate) fn result_reply(stack: &Stack<'_>, run: &Run<'_>, result: Value<'_>) -> Result<Reply> {
    Reader { stack, budget: run.budget, is_resp3: run.is_resp3.get(), bytes: 0 }.reply(result, 0)
}

struct Reader<'a> {
    stack: &'a Stack<'a>,
    budget: &'a Budget,
    is_resp3: bool,
    /// The size of the reply so far.
    bytes: usize,
}

impl Reader<'_> {
    fn reply(&mut self, value: Value<'_>, depth: usize) -> Result<Reply> {
        self.budget.step()?;
        self.count(ELEMENT_BYTES)?;
        Ok(match value {
            Value::Boolean(truth) if self.is_resp3 => Reply::Boolean(truth),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Number(number) if number.abs() < i64::MAX as f64 => {
                Reply::Integer(number as i64)
            }
            // What Redis answers on x86-64 for NaN and for numbers out of range.
            Value::Number(_) => Reply::Integer(i64::MIN),
            Value::String(text) => {
                self.count(text.len())?;
                Reply::Bulk(text.to_vec())
            }
            Value::Table(_) if depth == REPLY_DEPTH_MAX => {
                return Err(self.budget.stop(Stopped::ReplyDepth));
            }
            Value::Table(table) => match self.tagged(table, depth + 1)? {
                Some(reply) => reply,
                None => self.list(table, depth + 1)?,
            },
            _ => Reply::Null,
        })
    }

    /// The reply for a table with a field such as `err`.
    fn tagged(&mut self, table: Table<'_>, depth: usize) -> Result<Option<Reply>> {
        let stack = self.stack;
        if let Some(text) = self.text(table, Name::Err)? {
            return Ok(Some(Reply::Error(text)));
        }
        if let Some(text) = self.text(table, Name::Ok)? {
            return Ok(Some(if text == "OK" { Reply::OK } else { Reply::OwnedStatus(text) }));
        }
        if let Some(number) = stack.field(table, Name::Double, |value| Ok(value.number()))? {
            return Ok(Some(Reply::Double(number)));
        }
        if let Some(digits) = self.text(table, Name::BigNumber)? {
            return Ok(Some(Reply::Bulk(digits.into_bytes())));
        }
        let verbatim = stack.field(table, Name::Verbatim, |fields| {
            let Value::Table(fields) = fields else { return Ok(None) };
            match stack.field(fields, Name::Format, |it| Ok(matches!(it, Value::String(_))))? {
                true => self.text(fields, Name::String),
                false => Ok(None),
            }
        })?;
        if let Some(text) = verbatim {
            return Ok(Some(Reply::Verbatim(text)));
        }
        let pair = |it: &mut Self, key: Value<'_>, value: Value<'_>| {
            Ok((it.reply(key, depth)?, it.reply(value, depth)?))
        };
        if let Some(pairs) = self.entries(table, Name::Map, pair)? {
            return Ok(Some(Reply::Map(pairs)));
        }
        Ok(self.entries(table, Name::Set, |it, member, _| it.reply(member, depth))?.map(Reply::Set))
    }

    /// The elements up to the first nil.
    fn list(&mut self, table: Table<'_>, depth: usize) -> Result<Reply> {
        let mut items = Vec::new();
        while let Some(item) = self.stack.element(table, items.len() + 1, |item| {
            (!item.is_nil()).then(|| self.reply(item, depth)).transpose()
        })? {
            items.push(item);
        }
        Ok(Reply::Array(items))
    }

    /// What `convert` makes of each key and value of a field, if that is a table.
    fn entries<T>(
        &mut self,
        table: Table<'_>,
        field: Name,
        convert: impl Fn(&mut Self, Value<'_>, Value<'_>) -> Result<T>,
    ) -> Result<Option<Vec<T>>> {
        self.stack.field(table, field, |inner| {
            let Value::Table(inner) = inner else { return Ok(None) };
            let mut entries = Vec::new();
            self.stack.all(inner, |key, value| {
                entries.push(convert(self, key, value)?);
                Ok(true)
            })?;
            Ok(Some(entries))
        })
    }

    /// A field of a table, if it is a string.
    fn text(&mut self, table: Table<'_>, field: Name) -> Result<Option<String>> {
        self.stack.field(table, field, |value| {
            let Value::String(text) = value else { return Ok(None) };
            let text = String::from_utf8_lossy(text).into_owned();
            self.count(text.len())?;
            Ok(Some(text))
        })
    }

    fn count(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.bytes > self.budget.reply_bytes_max {
            return Err(self.budget.stop(Stopped::ReplySize));
        }
        Ok(())
    }
}

/// The reply for an error that the script did not catch, in the form of Redis 7.
pub(crate) fn error_reply(
    stack: &Stack<'_>,
    error: Value<'_>,
    script: &dyn Display,
    chunk: &CStr,
    line: Option<usize>,
) -> Result<Reply> {
    let (text, chunk) = (cut(&error_text(stack, error)?), chunk.to_string_lossy());
    Ok(Reply::Error(match line {
        Some(line) => format!("{text} script: {script}, on {chunk}:{line}."),
        // After `return f()` of a Lua function, Lua has no frame of the script any more.
        None => format!("{text} script: {script}, on {chunk}."),
    }))
}

/// What an error says, with its code.
pub(crate) fn error_text(stack: &Stack<'_>, error: Value<'_>) -> Result<String> {
    let text_of = |value: Value<'_>| -> Result<_> {
        Ok(stack.to_text(value)?.map(|text| String::from_utf8_lossy(&text).into_owned()))
    };
    let mut text = match error {
        Value::Table(table) => stack
            .field(table, Name::Err, text_of)?
            .unwrap_or_else(|| "ERR unknown error".to_owned()),
        Value::Boolean(truth) => format!("ERR {truth}"),
        other => format!("ERR {}", text_of(other)?.as_deref().unwrap_or(other.type_name())),
    };
    // A line of the sandbox means nothing to the author of the script.
    if let Some((_, rest)) = text.strip_prefix("ERR sandbox:").and_then(|at| at.split_once(' ')) {
        text = format!("ERR {rest}");
    }
    Ok(text)
}

pub(crate) fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}
