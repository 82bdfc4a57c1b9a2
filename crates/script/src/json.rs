//! The library `cjson`, with the interface of Lua CJSON. Strings are bytes and need not be UTF-8,
//! which rules out the usual JSON crates.

use std::io::Write;

use crate::bridge::{Native, Stack, Table, Value};
use crate::budget::Budget;
use crate::error::{Error, Result};
use crate::json_settings::{self, DEPTH_MAX, InvalidNumbers, Settings};
use crate::kept::Name;
use crate::run::Run;
use crate::values::{Digits, integer};

/// Bytes that are written with a backslash and a letter, and those letters.
const ESCAPED: &[u8] = b"\"\\/\x08\x0c\n\r\t";
const ESCAPES: &[u8] = b"\"\\/bfnrt";

/// Room for the output of `encode` at first, which most documents fit into.
const ENCODED_BYTES: usize = 256;

const FUNCTIONS: &[(&str, Native)] = &[
    ("encode", encode),
    ("decode", decode),
    ("new", |stack, run| push_instance(stack, run.json.add())),
];

/// Pushes a table like `cjson`, whose functions share the settings of `tag`.
pub(crate) fn push_instance(stack: &Stack<'_>, tag: f64) -> Result<()> {
    stack.push_table(0)?;
    stack.set_field("null", || stack.push_null())?;
    stack.set_field("_NAME", || stack.push_bytes(b"cjson"))?;
    stack.set_field("_VERSION", || stack.push_bytes(b"2.1.0"))?;
    stack.set_functions(tag, FUNCTIONS)?;
    stack.set_functions(tag, json_settings::FUNCTIONS)
}

fn encode(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let (settings, out) = (run.json.settings(stack), Vec::with_capacity(ENCODED_BYTES));
    let mut encoder = Encoder { stack, budget: run.budget, settings, out };
    encoder.value(stack.arg(1), 0)?;
    stack.push_bytes(&encoder.out)
}

fn decode(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let (settings, text) = (run.json.settings(stack), &stack.text_arg(1)?);
    let mut decoder = Decoder { stack, budget: run.budget, settings, text, at: 0 };
    decoder.value(0)?;
    if decoder.peek().is_some() { Err(decoder.expected("the end")) } else { Ok(()) }
}

struct Encoder<'a> {
    stack: &'a Stack<'a>,
    budget: &'a Budget,
    settings: Settings,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: Value<'_>, depth: usize) -> Result<()> {
        self.budget.step()?;
        match value {
            Value::Nil | Value::Null => self.out.extend_from_slice(b"null"),
            Value::Boolean(true) => self.out.extend_from_slice(b"true"),
            Value::Boolean(false) => self.out.extend_from_slice(b"false"),
            Value::Number(number) => self.number(number)?,
            Value::String(text) => self.string(text)?,
            Value::Table(_) if depth == self.settings.encode_depth_max.min(DEPTH_MAX) => {
                let text = format!("Cannot serialise, excessive nesting ({})", depth + 1);
                return Err(too_deep(text, self.settings.encode_depth_max, self.budget));
            }
            Value::Table(table) => match self.array_length(table)? {
                None => self.object(table, depth + 1)?,
                Some(length) => self.array(table, length, depth + 1)?,
            },
            other => return Err(cannot_serialise(other.type_name(), "type not supported")),
        }
        self.budget.check_size(self.out.len())
    }

    fn number(&mut self, number: f64) -> Result<()> {
        match self.settings.invalid_numbers {
            _ if number.is_finite() => {
                write_number(&mut self.out, number, self.settings.precision)?;
            }
            InvalidNumbers::Refuse => {
                return Err(cannot_serialise("number", "must not be NaN or Inf"));
            }
            InvalidNumbers::Write if number.is_nan() => self.out.extend_from_slice(b"nan"),
            InvalidNumbers::Write => write!(self.out, "{number}")?,
            InvalidNumbers::WriteNull => self.out.extend_from_slice(b"null"),
        }
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        self.out.push(b'"');
        for part in text.chunks(16 << 10) {
            self.budget.step()?;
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

    fn array(&mut self, table: Table<'_>, length: usize, depth: usize) -> Result<()> {
        self.out.push(b'[');
        for index in 1..=length {
            self.out.extend((index > 1).then_some(b','));
            self.stack.element(table, index, |value| self.value(value, depth))?;
        }
        self.out.push(b']');
        Ok(())
    }

    fn object(&mut self, table: Table<'_>, depth: usize) -> Result<()> {
        self.out.push(b'{');
        let mut separator = None;
        self.stack.all(table, |key, value| {
            self.out.extend(separator.replace(b','));
            match key {
                Value::String(text) => self.string(text)?,
                Value::Number(number) => {
                    self.out.push(b'"');
                    self.number(number)?;
                    self.out.push(b'"');
                }
                other => {
                    let why = "table key must be a number or string";
                    return Err(cannot_serialise(other.type_name(), why));
                }
            }
            self.out.push(b':');
            self.value(value, depth).map(|()| true)
        })?;
        self.out.push(b'}');
        Ok(())
    }

    /// The length of a table that is encoded as an array: one that is marked as such, or whose
    /// keys are all positive 32-bit integers.
    fn array_length(&self, table: Table<'_>) -> Result<Option<usize>> {
        let stack = self.stack;
        stack.push_metatable(table)?;
        let is_marked = stack.take(|metatable| match metatable {
            Value::Table(it) => stack.field(it, Name::ArrayMark, |mark| Ok(mark.is_true())),
            _ => Ok(false),
        })?;
        if is_marked {
            return Ok(Some(stack.length(table)));
        }
        let (mut length, mut count) = (0, 0);
        let has_only_indexes = stack.all(table, |key, _| {
            let Some(index @ ..=0x7FFF_FFFF) = key.index() else { return Ok(false) };
            (length, count) = (length.max(index), count + 1);
            self.budget.step().map(|()| true)
        })?;
        if !has_only_indexes {
            return Ok(None);
        }
        let Settings { converts_sparse, sparse_ratio, sparse_safe, .. } = self.settings;
        if sparse_ratio == 0 || length <= sparse_safe.max(sparse_ratio * count) {
            Ok((length > 0).then_some(length))
        } else if converts_sparse {
            Ok(None)
        } else {
            Err(cannot_serialise("table", "excessively sparse array"))
        }
    }
}

/// Writes a finite number as `%g` of C does, with `precision` significant digits.
fn write_number(out: &mut Vec<u8>, number: f64, precision: usize) -> std::io::Result<()> {
    let limit = 10u64.pow(precision as u32);
    if let Some(integer) = integer(number).filter(|it| (1..limit).contains(&it.unsigned_abs())) {
        return out.write_all(Digits::of(integer).bytes());
    }
    fn trimmed(digits: &str) -> &str {
        if digits.contains('.') {
            digits.trim_end_matches('0').trim_end_matches('.')
        } else {
            digits
        }
    }
    let scientific = format!("{number:.*e}", precision - 1);
    let (mantissa, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is an integer");
    if (-4..precision as i32).contains(&exponent) {
        let decimals = (precision as i32 - 1 - exponent) as usize;
        out.write_all(trimmed(&format!("{number:.decimals$}")).as_bytes())
    } else {
        write!(out, "{}e{exponent:+03}", trimmed(mantissa))
    }
}

fn cannot_serialise(kind: &str, why: &str) -> Error {
    Error::runtime(format!("Cannot serialise {kind}: {why}"))
}

struct Decoder<'a> {
    stack: &'a Stack<'a>,
    budget: &'a Budget,
    settings: Settings,
    text: &'a [u8],
    at: usize,
}

impl Decoder<'_> {
    /// Pushes the next value.
    fn value(&mut self, depth: usize) -> Result<()> {
        self.budget.step()?;
        let depth_max = self.settings.decode_depth_max.min(DEPTH_MAX);
        match self.peek() {
            Some(b'[' | b'{') if depth == depth_max => {
                let (depth, at) = (depth + 1, self.at + 1);
                let text =
                    format!("Found too many nested data structures ({depth}) at character {at}");
                Err(too_deep(text, self.settings.decode_depth_max, self.budget))
            }
            Some(b'[') => self.array(depth + 1),
            Some(b'{') => self.object(depth + 1),
            Some(b'"') => self.string(),
            _ => self.word(),
        }
    }

    /// A number, `true`, `false` or `null`.
    fn word(&mut self) -> Result<()> {
        let rest = &self.text[self.at..];
        let is_part = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        let word = &rest[..rest.iter().take_while(is_part).count()];
        match word {
            b"true" => self.stack.push_boolean(true)?,
            b"false" => self.stack.push_boolean(false)?,
            b"null" => self.stack.push_null()?,
            [b'.', ..] => return Err(self.expected("value")),
            _ if !self.settings.decodes_invalid_numbers && !is_json_number(word) => {
                let is_numeric = matches!(word, [b'-' | b'0'..=b'9', ..]);
                return Err(if is_numeric {
                    self.found("value", "invalid number")
                } else {
                    self.expected("value")
                });
            }
            _ => self.stack.push_number(match String::from_utf8_lossy(word).parse() {
                Ok(number) => number,
                // Lua CJSON takes all that `strtod` does, such as hexadecimal numbers.
                Err(_) => self.stack.parse_number(word)?.ok_or_else(|| self.expected("value"))?,
            })?,
        }
        self.at += word.len();
        Ok(())
    }

    fn array(&mut self, depth: usize) -> Result<()> {
        self.at += 1;
        let stack = self.stack;
        stack.push_table(0)?;
        if self.settings.marks_arrays {
            stack.push_tagged(Name::ArrayMark, || stack.push_boolean(true))?;
            stack.set_metatable();
        }
        let mut count = 0;
        while !self.take(b']') {
            if count > 0 && !self.take(b',') {
                return Err(self.expected("comma or array end"));
            }
            count += 1;
            stack.push_count(count)?;
            self.value(depth)?;
            stack.set()?;
        }
        Ok(())
    }

    fn object(&mut self, depth: usize) -> Result<()> {
        self.at += 1;
        self.stack.push_table(0)?;
        let mut is_first = true;
        while !self.take(b'}') {
            if !std::mem::take(&mut is_first) && !self.take(b',') {
                return Err(self.expected("comma or object end"));
            }
            if self.peek() != Some(b'"') {
                return Err(self.expected("object key string"));
            }
            self.string()?;
            if !self.take(b':') {
                return Err(self.expected("colon"));
            }
            self.value(depth)?;
            self.stack.set()?;
        }
        Ok(())
    }

    fn string(&mut self) -> Result<()> {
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
        self.stack.push_bytes(&out)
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

/// Whether a number begins as JSON demands: with a decimal digit, and without a leading zero.
fn is_json_number(word: &[u8]) -> bool {
    match word.strip_prefix(b"-").unwrap_or(word) {
        [b'0', b'0'..=b'9' | b'x' | b'X', ..] => false,
        digits => digits.first().is_some_and(u8::is_ascii_digit),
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

/// The error for too deep a value. Redis goes on up to the depth that the script has set.
fn too_deep(text: String, wanted_depth: usize, budget: &Budget) -> Error {
    if wanted_depth > DEPTH_MAX { budget.refuse(text) } else { Error::runtime(text) }
}
