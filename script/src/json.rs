//! The library `cjson`, with the default settings of Lua CJSON. Strings are bytes and need not be
//! UTF-8, which rules out the usual JSON crates.

use mlua::{Error, Lua, LuaString, Result, Table, Value};

use crate::budget::Budget;
use crate::convert::{number, type_name};
use crate::library::Library;

/// Maximum nesting depth of arrays and objects.
const DEPTH_MAX: usize = 1000;
/// An array may have any number of holes up to this length; a longer one must be half full.
const SPARSE_LENGTH_MAX: usize = 10;
/// Bytes that are written with a backslash and a letter, and those letters.
const ESCAPED: &[u8] = b"\"\\/\x08\x0c\n\r\t";
const ESCAPES: &[u8] = b"\"\\/bfnrt";

pub(crate) fn install(cjson: &Library<'_>) -> Result<()> {
    cjson.set("null", Value::NULL)?;
    cjson.add("encode", |lua, run, value: Value| {
        let mut encoder = Encoder { lua, budget: &run.budget, out: Vec::new() };
        encoder.value(&value, 0)?;
        lua.create_string(encoder.out)
    })?;
    cjson.add("decode", |lua, run, text: LuaString| {
        let mut decoder = Decoder { lua, budget: &run.budget, text: &text.as_bytes(), at: 0 };
        let value = decoder.value(0)?;
        if decoder.peek().is_some() { Err(decoder.expected("the end")) } else { Ok(value) }
    })
}

struct Encoder<'a> {
    lua: &'a Lua,
    budget: &'a Budget,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.budget.check()?;
        match value {
            Value::Nil | Value::LightUserData(_) => self.out.extend_from_slice(b"null"),
            Value::Boolean(true) => self.out.extend_from_slice(b"true"),
            Value::Boolean(false) => self.out.extend_from_slice(b"false"),
            Value::Integer(_) | Value::Number(_) => self.number(value)?,
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Table(_) if depth == DEPTH_MAX => {
                let text = format!("Cannot serialise, excessive nesting ({})", depth + 1);
                return Err(Error::runtime(text));
            }
            Value::Table(table) => match array_length(table)? {
                0 => self.object(table, depth + 1)?,
                length => self.array(table, length, depth + 1)?,
            },
            other => return Err(cannot_serialise(type_name(other), "type not supported")),
        }
        self.budget.check_size(self.out.len())
    }

    /// With 14 digits, as Lua writes numbers.
    fn number(&mut self, value: &Value) -> Result<()> {
        if !number(value).is_some_and(f64::is_finite) {
            return Err(cannot_serialise("number", "must not be NaN or Inf"));
        }
        let text: LuaString = self.lua.convert(value)?;
        self.out.extend_from_slice(&text.as_bytes());
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        self.out.push(b'"');
        for part in text.chunks(64 << 10) {
            self.budget.check()?;
            self.budget.check_size(self.out.len())?;
            for &byte in part {
                if byte > b'/' && byte != b'\\' && byte != 0x7f {
                    self.out.push(byte);
                    continue;
                }
                match ESCAPED.iter().position(|&escaped| escaped == byte) {
                    Some(index) => self.out.extend([b'\\', ESCAPES[index]]),
                    None if byte.is_ascii_control() => {
                        self.out.extend(format!("\\u{byte:04x}").bytes());
                    }
                    None => self.out.push(byte),
                }
            }
        }
        self.out.push(b'"');
        Ok(())
    }

    fn array(&mut self, table: &Table, length: usize, depth: usize) -> Result<()> {
        for index in 1..=length {
            self.out.push(if index == 1 { b'[' } else { b',' });
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.out.push(b']');
        Ok(())
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<()> {
        self.out.push(b'{');
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            self.out.extend((index > 0).then_some(b','));
            match &key {
                Value::String(text) => self.string(&text.as_bytes())?,
                Value::Integer(_) | Value::Number(_) => {
                    self.out.push(b'"');
                    self.number(&key)?;
                    self.out.push(b'"');
                }
                other => {
                    let why = "table key must be a number or string";
                    return Err(cannot_serialise(type_name(other), why));
                }
            }
            self.out.push(b':');
            self.value(&value, depth)?;
        }
        self.out.push(b'}');
        Ok(())
    }
}

/// The highest key, if all keys are positive 32-bit integers; otherwise 0.
fn array_length(table: &Table) -> Result<usize> {
    let (mut length, mut count) = (0, 0);
    for pair in table.pairs::<Value, Value>() {
        let Value::Integer(index @ 1..=0x7FFF_FFFF) = pair?.0 else { return Ok(0) };
        (length, count) = (length.max(index as usize), count + 1);
    }
    if length > SPARSE_LENGTH_MAX.max(2 * count) {
        return Err(cannot_serialise("table", "excessively sparse array"));
    }
    Ok(length)
}

fn cannot_serialise(kind: &str, why: &str) -> Error {
    Error::runtime(format!("Cannot serialise {kind}: {why}"))
}

struct Decoder<'a> {
    lua: &'a Lua,
    budget: &'a Budget,
    text: &'a [u8],
    at: usize,
}

impl Decoder<'_> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        self.budget.check()?;
        match self.peek() {
            Some(b'[' | b'{') if depth == DEPTH_MAX => Err(Error::runtime(format!(
                "Found too many nested data structures ({}) at character {}",
                depth + 1,
                self.at + 1
            ))),
            Some(b'[') => self.array(depth + 1).map(Value::Table),
            Some(b'{') => self.object(depth + 1).map(Value::Table),
            Some(b'"') => self.string().map(Value::String),
            _ => self.word(),
        }
    }

    /// A number, `true`, `false` or `null`.
    fn word(&mut self) -> Result<Value> {
        let rest = &self.text[self.at..];
        let is_part = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        let word = &rest[..rest.iter().take_while(is_part).count()];
        let value = match word {
            b"true" => Value::Boolean(true),
            b"false" => Value::Boolean(false),
            b"null" => Value::NULL,
            [b'.', ..] => return Err(self.expected("value")),
            _ => Value::Number(match String::from_utf8_lossy(word).parse() {
                Ok(number) => number,
                // Lua CJSON takes all that `strtod` does, such as hexadecimal numbers.
                Err(_) => (self.lua.coerce_number(Value::String(self.lua.create_string(word)?))?)
                    .ok_or_else(|| self.expected("value"))?,
            }),
        };
        self.at += word.len();
        Ok(value)
    }

    fn array(&mut self, depth: usize) -> Result<Table> {
        self.at += 1;
        let table = self.lua.create_table()?;
        let mut count = 0;
        while !self.take(b']') {
            if count > 0 && !self.take(b',') {
                return Err(self.expected("comma or array end"));
            }
            count += 1;
            table.raw_seti(count, self.value(depth)?)?;
        }
        Ok(table)
    }

    fn object(&mut self, depth: usize) -> Result<Table> {
        self.at += 1;
        let table = self.lua.create_table()?;
        let mut is_first = true;
        while !self.take(b'}') {
            if !std::mem::take(&mut is_first) && !self.take(b',') {
                return Err(self.expected("comma or object end"));
            }
            if self.peek() != Some(b'"') {
                return Err(self.expected("object key string"));
            }
            let key = self.string()?;
            if !self.take(b':') {
                return Err(self.expected("colon"));
            }
            table.raw_set(key, self.value(depth)?)?;
        }
        Ok(table)
    }

    fn string(&mut self) -> Result<LuaString> {
        let mut out = Vec::new();
        self.at += 1;
        loop {
            match self.text[self.at..] {
                [] => return Err(self.found("value", "unexpected end of string")),
                [b'"', ..] => break,
                [b'\\', b'u', ..] => {
                    let (letter, length) = unicode_escape(&self.text[self.at..])
                        .ok_or_else(|| self.found("value", "invalid unicode escape code"))?;
                    out.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
                    self.at += length;
                }
                [b'\\', letter, ..] => {
                    let index = ESCAPES.iter().position(|&known| known == letter);
                    let index = index.ok_or_else(|| self.found("value", "invalid escape code"))?;
                    out.push(ESCAPED[index]);
                    self.at += 2;
                }
                [byte, ..] => {
                    out.push(byte);
                    self.at += 1;
                }
            }
        }
        self.at += 1;
        self.lua.create_string(out)
    }

    /// The next byte that is not white space.
    fn peek(&mut self) -> Option<u8> {
        self.at += self.text[self.at..].iter().take_while(|byte| b" \t\r\n".contains(byte)).count();
        self.text.get(self.at).copied()
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn expected(&self, what: &str) -> Error {
        self.found(what, if self.at == self.text.len() { "T_END" } else { "invalid token" })
    }

    fn found(&self, expected: &str, found: &str) -> Error {
        let at = self.at + 1;
        Error::runtime(format!("Expected {expected} but found {found} at character {at}"))
    }
}

/// The character of one `\u` escape or of a surrogate pair, and the length of the text for it.
fn unicode_escape(text: &[u8]) -> Option<(char, usize)> {
    let units = text.chunks(6).map_while(|escape| {
        let digits = escape.strip_prefix(b"\\u")?.get(..4)?;
        let digit = |byte: &u8| char::from(*byte).to_digit(16);
        digits.iter().try_fold(0, |unit, byte| Some(unit * 16 + digit(byte)? as u16))
    });
    let letter = char::decode_utf16(units).next()?.ok()?;
    Some((letter, 6 * letter.len_utf16()))
}
