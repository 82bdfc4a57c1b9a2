//! The payloads of `DUMP` and `RESTORE`.
//!
//! Layout: the body, which is a type and a value as in a file; the RDB version, u16; and a CRC-64
//! of all before it. The last two are little-endian.
//!
//! A decoded collection may be empty, and may repeat a member or field. The counters of a stream
//! are not compared with each other.

use crate::decode::{Cursor, Input, Start, pass_key_metadata};
use crate::encode::timed_hash;
use crate::format::{CHECKSUM, Dialect, FUNCTIONS_VERSION, kind, opcode};
use crate::{Error, Unsupported, Value, encode};

/// Bytes that the payload of a string has at most beside the string.
pub const STRING_OVERHEAD_BYTES: usize = 1 + 5 + 2 + 8;

/// The payload for a value. It is not compressed: that would hold up a core. Only Redis 7.4 and
/// later read that of a hash with times.
pub fn encode(value: &Value) -> Vec<u8> {
    // A server refuses versions above its own, so each type gets the oldest that has its encoding.
    let version = match value {
        Value::String(string) => return encode_string(string),
        Value::Hash(_, times) if !times.is_empty() => Dialect::Redis.field_times_version(),
        Value::List(_) | Value::Set(_) | Value::Hash(..) => 6,
        Value::SortedSet(_) => 8,
        Value::Stream(_) => 11,
    };
    let mut out = Vec::new();
    encode_body(value, &mut out);
    seal(out, version)
}

/// The payload of `FUNCTION DUMP` for the sources of libraries.
pub fn encode_libraries<'a>(sources: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    for source in sources {
        out.push(opcode::FUNCTIONS);
        encode::string(source, &mut out);
    }
    seal(out, FUNCTIONS_VERSION)
}

/// The sources in a payload of `FUNCTION DUMP`. Together they may have `bytes_max`.
///
/// # Errors
/// As [`decode()`].
pub fn decode_libraries(payload: &[u8], bytes_max: usize) -> Result<Vec<Vec<u8>>, Error> {
    let (_, body) = unseal(payload)?;
    let mut input = Input::new(body, body.len() as u64, bytes_max as u64);
    let (mut sources, mut room) = (Vec::new(), bytes_max);
    while input.left_bytes() > 0 {
        match input.byte()? {
            opcode::FUNCTIONS => {}
            other => return Err(Error::Unsupported(Unsupported::Type(other))),
        }
        let source = input.string()?;
        room = room.checked_sub(source.len().max(1)).ok_or(Error::TooLarge)?;
        sources.push(source);
    }
    Ok(sources)
}

/// As [`encode()`], for a string that is borrowed.
pub fn encode_string(string: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(string.len() + STRING_OVERHEAD_BYTES);
    out.push(kind::STRING);
    encode::string(string, &mut out);
    seal(out, 6)
}

/// As [`encode_string`], for a string of `len` bytes that is in several places.
pub fn encode_chunks<'a>(len: usize, chunks: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Vec::with_capacity(len + STRING_OVERHEAD_BYTES);
    out.push(kind::STRING);
    encode::number(len as u64, &mut out);
    chunks.for_each(|chunk| out.extend_from_slice(chunk));
    seal(out, 6)
}

/// Appends a payload without version and checksum. Backups store these bytes.
pub fn encode_body(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Hash(fields, times) if !times.is_empty() => {
            out.push(timed_hash::kind_of(Dialect::Redis));
            timed_hash::head(Dialect::Redis, out);
            encode::number(fields.len() as u64, out);
            timed_hash::rows(fields, times, Dialect::Redis, out);
        }
        _ => encode::body(value, out),
    }
}

/// Whether a payload or a body holds a stream.
pub fn is_stream(body: &[u8]) -> bool {
    use kind::{STREAM_1, STREAM_2, STREAM_3, STREAM_4, STREAM_5};
    matches!(body.first(), Some(&(STREAM_1 | STREAM_2 | STREAM_3 | STREAM_4 | STREAM_5)))
}

/// The value in a payload of Redis or Valkey, which may be any bytes.
///
/// `bytes_max` bounds the size of the value, and with it time and memory. A string counts its
/// length. In a collection each string counts 4 bytes more, a score 8, the time of a field 12, and
/// an entry, group, consumer or pending entry of a stream 16.
///
/// # Errors
/// [`Error::Checksum`], [`Error::Version`], [`Error::TooLarge`] and [`Error::Unsupported`]; all
/// others mean bad data.
pub fn decode(payload: &[u8], bytes_max: usize) -> Result<Value, Error> {
    let (dialect, body) = unseal(payload)?;
    decode_in(dialect, body, bytes_max)
}

/// As [`decode()`], for a value that may take much memory. It calls `admit` with the size of a
/// string before it makes that, and with the size of each element, which may have about
/// `element_bytes_max`. If `admit` returns false, the error is [`Error::TooLarge`].
///
/// # Errors
/// As [`decode()`].
pub fn decode_admitted(
    payload: &[u8],
    element_bytes_max: usize,
    admit: &mut dyn FnMut(Part) -> bool,
) -> Result<Value, Error> {
    let (dialect, body) = unseal(payload)?;
    let mut bytes_max = element_bytes_max;
    if let Some(string) = body.strip_prefix(&[kind::STRING]) {
        let len = Input::new(string, string.len() as u64, 0).string_len()?;
        bytes_max = usize::try_from(len).map_err(|_| Error::TooLarge)?;
        admit(Part::String(bytes_max)).then_some(()).ok_or(Error::TooLarge)?;
    }
    let input = Input::new(body, body.len() as u64, bytes_max as u64);
    decode_items(dialect, input, |input, bytes| {
        input.renew(bytes_max as u64);
        admit(Part::Element(bytes))
    })
}

/// What [`decode_admitted`] asks about, with its size as [`decode()`] counts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The whole value.
    String(usize),
    /// An element, a field with its value, or an entry or other part of a stream.
    Element(usize),
}

/// The value that [`encode_body`] has written. The bytes may be any.
///
/// # Errors
/// As [`decode()`], without the first two.
pub fn decode_body(body: &[u8], bytes_max: usize) -> Result<Value, Error> {
    decode_in(Dialect::Redis, body, bytes_max)
}

fn seal(mut body: Vec<u8>, version: u16) -> Vec<u8> {
    body.extend(version.to_le_bytes());
    body.extend(CHECKSUM.checksum(&body).to_le_bytes());
    body
}

fn unseal(payload: &[u8]) -> Result<(Dialect, &[u8]), Error> {
    let (body, version) = payload
        .split_last_chunk()
        .filter(|(summed, sum)| CHECKSUM.checksum(summed) == u64::from_le_bytes(**sum))
        .and_then(|(summed, _)| summed.split_last_chunk())
        .ok_or(Error::Checksum)?;
    let version = u16::from_le_bytes(*version);
    match Dialect::of(version) {
        Some(dialect) => Ok((dialect, body)),
        // Strings are the same in all versions.
        None if body.first() == Some(&kind::STRING) => Ok((Dialect::Redis, body)),
        None => Err(Error::Version(version)),
    }
}

fn decode_in(dialect: Dialect, body: &[u8], bytes_max: usize) -> Result<Value, Error> {
    let (input, mut room) = (Input::new(body, body.len() as u64, bytes_max as u64), bytes_max);
    let fits = |_: &mut _, bytes| room.checked_sub(bytes).map(|rest| room = rest).is_some();
    match decode_items(dialect, input, fits)? {
        Value::String(string) if string.len() > bytes_max => Err(Error::TooLarge),
        value => Ok(value),
    }
}

/// `admit` gets the size of each item of a collection.
fn decode_items<'a>(
    dialect: Dialect,
    mut input: Input<&'a [u8]>,
    mut admit: impl FnMut(&mut Input<&'a [u8]>, usize) -> bool,
) -> Result<Value, Error> {
    let kind = input.byte()?;
    if (dialect, kind) == (Dialect::Redis, opcode::KEY_METADATA) {
        pass_key_metadata(&mut input)?;
        return Err(Error::Unsupported(Unsupported::KeyMetadata));
    }
    let value = match Cursor::start(&mut input, dialect, kind, 0)? {
        Start::String(string) => Value::String(string),
        Start::Unsupported(what) => return Err(Error::Unsupported(what)),
        Start::Collection(mut cursor) => {
            let mut value = cursor.empty_value();
            while let Some(item) = cursor.next(&mut input)? {
                admit(&mut input, item.bytes()).then_some(()).ok_or(Error::TooLarge)?;
                item.add_to(&mut value);
            }
            if let Some(what) = cursor.take_losses().pop_first() {
                return Err(Error::Unsupported(what));
            }
            value
        }
    };
    match input.left_bytes() {
        0 => Ok(value),
        _ => Err(Error::Malformed("bytes follow the value")),
    }
}
