//! Encodes values in the plain encodings. A server packs small collections when it loads them.

pub(crate) mod stream;
pub(crate) mod timed_hash;

use crate::format::{
    Extent, INTEGER_8, INTEGER_16, INTEGER_32, LENGTH_14, LENGTH_32, LENGTH_64, kind,
};
use crate::{DisputedForm, Value};

/// The type that a value is written as.
pub(crate) const fn kind_of(value: &Value, stream_kind: u8) -> u8 {
    match value {
        Value::String(_) => kind::STRING,
        Value::List(_) => kind::LIST,
        Value::Set(_) => kind::SET,
        Value::SortedSet(_) => kind::SORTED_SET,
        Value::Hash(..) => kind::HASH,
        Value::Stream(_) => stream_kind,
    }
}

/// Appends the type and the whole of a value, without the times of fields.
pub(crate) fn body(value: &Value, out: &mut Vec<u8>) {
    out.push(kind_of(value, kind::STREAM_3));
    if let Value::String(bytes) = value {
        return string(bytes, out);
    }
    number(row_count(value), out);
    rows(value, DisputedForm::New, out);
    if let Value::Stream(whole) = value {
        let mut extent = Extent::default();
        whole.entries.iter().for_each(|entry| extent.add(entry.id));
        stream::tail(extent, whole.head, &whole.groups, kind::STREAM_3, out);
    }
}

/// The number of things that [`rows`] writes.
pub(crate) fn row_count(value: &Value) -> u64 {
    (match value {
        Value::String(_) => 0,
        Value::List(elements) | Value::Set(elements) => elements.len(),
        Value::SortedSet(members) => members.len(),
        Value::Hash(fields, _) => fields.len(),
        Value::Stream(piece) => stream::nodes(&piece.entries).count(),
    }) as u64
}

/// Appends the elements of a collection, or the nodes of a stream.
pub(crate) fn rows(value: &Value, form: DisputedForm, out: &mut Vec<u8>) {
    match value {
        Value::String(_) => {}
        Value::List(elements) | Value::Set(elements) => {
            elements.iter().for_each(|element| string(element, out));
        }
        Value::SortedSet(members) => {
            for (member, score) in members {
                string(member, out);
                out.extend(score.to_le_bytes());
            }
        }
        Value::Hash(fields, _) => {
            for (field, value) in fields {
                string(field, out);
                string(value, out);
            }
        }
        Value::Stream(piece) => {
            stream::nodes(&piece.entries).for_each(|it| stream::node(it, form, out));
        }
    }
}

/// Appends a number in the encoding of lengths.
pub(crate) fn number(number: u64, out: &mut Vec<u8>) {
    match number.to_be_bytes() {
        [0, 0, 0, 0, 0, 0, 0, low] if low < LENGTH_14 => out.push(low),
        [0, 0, 0, 0, 0, 0, high, low] if high < LENGTH_14 => out.extend([LENGTH_14 | high, low]),
        [0, 0, 0, 0, low @ ..] => out.extend([LENGTH_32].into_iter().chain(low)),
        all => out.extend([LENGTH_64].into_iter().chain(all)),
    }
}

pub(crate) fn string(bytes: &[u8], out: &mut Vec<u8>) {
    let Some(integer) = integer(bytes) else {
        number(bytes.len() as u64, out);
        return out.extend_from_slice(bytes);
    };
    let (first, width) = match () {
        () if i8::try_from(integer).is_ok() => (INTEGER_8, 1),
        () if i16::try_from(integer).is_ok() => (INTEGER_16, 2),
        () => (INTEGER_32, 4),
    };
    out.push(first);
    out.extend(&integer.to_le_bytes()[..width]);
}

/// The number that is printed as exactly these bytes.
fn integer(bytes: &[u8]) -> Option<i32> {
    match bytes {
        [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..] if bytes.len() <= 11 => {
            str::from_utf8(bytes).ok()?.parse().ok()
        }
        _ => None,
    }
}
