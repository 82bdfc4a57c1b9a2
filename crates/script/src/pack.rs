//! The library `struct`: values as binary records (Redis, "Lua API reference", "struct library").

use crate::bridge::{Native, Stack};
use crate::error::{Error, Result, bad_argument};
use crate::run::Run;

/// Longest integer, in bytes.
const INTEGER_BYTES_MAX: usize = 32;

pub(crate) const FUNCTIONS: &[(&str, Native)] =
    &[("pack", pack), ("unpack", unpack), ("size", size)];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Padding,
    /// `cN`: N bytes, or any number of them if N is 0.
    Chars,
    /// `s`: a zero-terminated string.
    Terminated,
}

/// A field of a record.
struct Field {
    kind: Kind,
    bytes: usize,
    /// Padding bytes before the field, for alignment.
    gap: usize,
    is_big_endian: bool,
}

/// Parser of a format string: the unread rest, and the byte order and alignment set so far.
struct Format<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    alignment_max: usize,
}

impl<'a> Format<'a> {
    const fn new(rest: &'a [u8]) -> Self {
        Self { rest, is_big_endian: false, alignment_max: 1 }
    }

    /// The next field, if the record has `offset` bytes so far.
    fn next(&mut self, run: &Run<'_>, offset: usize) -> Result<Option<Field>> {
        run.budget.check()?;
        while let Some(&letter) = self.rest.split_off_first() {
            let integer = if letter.is_ascii_lowercase() { Kind::Signed } else { Kind::Unsigned };
            let (kind, bytes) = match letter {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => match self.count(4)? {
                    bytes @ 1..=INTEGER_BYTES_MAX => (integer, bytes),
                    bytes => {
                        let limit = format!("is not between 1 and {INTEGER_BYTES_MAX}");
                        return Err(Error::runtime(format!("integral size {bytes} {limit}")));
                    }
                },
                b'f' => (Kind::Float, 4),
                b'd' => (Kind::Float, 8),
                b'x' => (Kind::Padding, 1),
                b'c' => (Kind::Chars, self.count(1)?),
                b's' => (Kind::Terminated, 0),
                _ => {
                    self.control(letter)?;
                    continue;
                }
            };
            let alignment =
                if kind == Kind::Chars { 1 } else { bytes.clamp(1, self.alignment_max) };
            let gap = offset.wrapping_neg() & (alignment - 1);
            return Ok(Some(Field { kind, bytes, gap, is_big_endian: self.is_big_endian }));
        }
        Ok(None)
    }

    fn control(&mut self, letter: u8) -> Result<()> {
        match letter {
            b' ' => {}
            b'>' | b'<' => self.is_big_endian = letter == b'>',
            b'!' => match self.count(8)? {
                bytes if bytes.is_power_of_two() => self.alignment_max = bytes,
                bytes => {
                    return Err(Error::runtime(format!("alignment {bytes} is not a power of 2")));
                }
            },
            _ => {
                let text = format!("invalid format option '{}'", letter.escape_ascii());
                return Err(Error::runtime(text));
            }
        }
        Ok(())
    }

    /// The number after a letter.
    fn count(&mut self, default: usize) -> Result<usize> {
        let length = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let digits;
        (digits, self.rest) = self.rest.split_at(length);
        if digits.is_empty() {
            return Ok(default);
        }
        let count = String::from_utf8_lossy(digits).parse::<u32>();
        count.map(|count| count as usize).map_err(|_| Error::runtime("integral size overflow"))
    }
}

fn pack(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let format = stack.text_arg(1)?;
    let (mut format, mut out, mut position) = (Format::new(&format), Vec::new(), 1);
    while let Some(field) = format.next(run, out.len())? {
        out.resize(out.len() + field.gap, 0);
        if field.kind == Kind::Padding {
            out.push(0);
            continue;
        }
        position += 1;
        let value = stack.arg(position);
        let bad = |why| bad_argument(position, "pack", why);
        if matches!(field.kind, Kind::Chars | Kind::Terminated) {
            let text = stack.to_text(value)?.ok_or_else(|| bad("string expected"))?;
            let length = if field.bytes == 0 { text.len() } else { field.bytes };
            out.extend_from_slice(text.get(..length).ok_or_else(|| bad("string too short"))?);
            out.extend((field.kind == Kind::Terminated).then_some(0));
        } else {
            let number = stack.to_number(value)?.ok_or_else(|| bad("number expected"))?;
            push_number(number, &field, &mut out);
        }
        run.budget.check_size(out.len())?;
    }
    stack.push_bytes(&out)
}

fn push_number(number: f64, field: &Field, out: &mut Vec<u8>) {
    let bits = match field.kind {
        Kind::Float if field.bytes == 4 => u64::from((number as f32).to_bits()),
        Kind::Float => number.to_bits(),
        _ if number < 0.0 => (number as i64).cast_unsigned(),
        _ => number as u64,
    };
    let start = out.len();
    out.extend(bits.to_le_bytes().into_iter().chain(std::iter::repeat(0)).take(field.bytes));
    if field.is_big_endian {
        out[start..].reverse();
    }
}

/// Returns the values, and after them the position of the first byte that was not read.
fn unpack(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let (format, data) = (stack.text_arg(1)?, stack.text_arg(2)?);
    let start = stack.optional_integer_arg(3)?;
    let mut format = Format::new(&format);
    let mut at = usize::try_from(start.unwrap_or(1).saturating_sub(1))
        .map_err(|_| bad_argument(3, "unpack", "offset must be 1 or greater"))?;
    let too_short = || bad_argument(2, "unpack", "data string too short");
    while let Some(field) = format.next(run, at)? {
        at += field.gap;
        let rest = data.get(at..).ok_or_else(too_short)?;
        let length = match field.kind {
            Kind::Chars if field.bytes == 0 => pop_size(stack)?,
            Kind::Terminated => (rest.iter().position(|&byte| byte == 0))
                .ok_or_else(|| Error::runtime("unfinished string in data"))?,
            _ => field.bytes,
        };
        let bytes = rest.get(..length).ok_or_else(too_short)?;
        at += length + usize::from(field.kind == Kind::Terminated);
        match field.kind {
            Kind::Padding => {}
            Kind::Chars | Kind::Terminated => stack.push_bytes(bytes)?,
            _ => stack.push_number(read_number(bytes, &field))?,
        }
    }
    stack.push_count(at + 1)
}

/// The length of a field `c0`: the value before it, which is no result then.
fn pop_size(stack: &Stack<'_>) -> Result<usize> {
    let size = if stack.results() > 0 { stack.take(|value| Ok(value.number()))? } else { None };
    Ok(size.ok_or_else(|| Error::runtime("format 'c0' needs a previous size"))? as usize)
}

fn read_number(bytes: &[u8], field: &Field) -> f64 {
    let push = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
    let bits =
        if field.is_big_endian { bytes.iter().fold(0, push) } else { bytes.iter().rfold(0, push) };
    match field.kind {
        Kind::Float if field.bytes == 4 => f64::from(f32::from_bits(bits as u32)),
        Kind::Float => f64::from_bits(bits),
        Kind::Signed => {
            let unused = 64 - 8 * field.bytes.min(8);
            ((bits << unused).cast_signed() >> unused) as f64
        }
        _ => bits as f64,
    }
}

fn size(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    let format = stack.text_arg(1)?;
    let (mut format, mut bytes) = (Format::new(&format), 0);
    while let Some(field) = format.next(run, bytes)? {
        if field.bytes == 0 {
            return Err(bad_argument(1, "size", "options 'c0' and 's' have no fixed size"));
        }
        bytes += field.gap + field.bytes;
    }
    stack.push_count(bytes)
}
