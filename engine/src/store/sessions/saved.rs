//! The encoding of saved replies. The bytes are described in `docs/internals/checkpoint-format.md`.

use coracle_raft::Payload;

use crate::values::bytes::{checksummed, take, take_u32};
use crate::{Reply, Slice};

const NULL: u8 = 0;
const INTEGER: u8 = 1;
const STATUS: u8 = 2;
const ERROR: u8 = 3;
const BULK: u8 = 4;
const ARRAY: u8 = 5;
const SET: u8 = 6;
const MAP: u8 = 7;
const DOUBLE: u8 = 8;
// Only inside the answer to a delegation, which a table keeps as one string.
const OWN_STATUS: u8 = 9;
const BOOLEAN: u8 = 10;
const VERBATIM: u8 = 11;

/// Every status that a command on keys can answer. Their positions are stored in files.
const STATUSES: [&str; 8] = ["OK", "string", "none", "hash", "list", "set", "zset", "stream"];
/// `XINFO STREAM … FULL` in a transaction.
const DEPTH_MAX: u8 = 8;
/// More than the reply of a script has, in a transaction.
const SCRIPT_DEPTH_MAX: u8 = 128;

/// A reply. The usual ones need no allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SavedReply {
    Ok,
    Null,
    Integer(i64),
    /// Values are sent from these bytes, so that retries take no memory.
    Encoded(Box<Payload>),
}

impl SavedReply {
    pub(super) fn new(reply: &Reply) -> Self {
        match reply {
            Reply::Status("OK") => Self::Ok,
            Reply::Null => Self::Null,
            Reply::Integer(number) => Self::Integer(*number),
            _ => Self::Encoded(Box::new(checksummed(&encode_reply(reply)))),
        }
    }

    pub(super) fn to_reply(&self) -> Reply {
        match self {
            Self::Ok => Reply::OK,
            Self::Null => Reply::Null,
            Self::Integer(number) => Reply::Integer(*number),
            Self::Encoded(payload) => {
                let value = |value: &[u8], after: usize| {
                    let end = payload.len() - after;
                    Reply::Value(Slice::new(Payload::clone(payload), end - value.len(), end))
                };
                read(&mut payload.bytes(), DEPTH_MAX, &value).expect("it was encoded here")
            }
        }
    }

    /// Bytes that it has allocated.
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Self::Ok | Self::Null | Self::Integer(_) => 0,
            Self::Encoded(payload) => size_of::<Payload>() + payload.len(),
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        append_reply(&self.to_reply(), out);
    }

    /// Decodes one reply from the front of untrusted bytes.
    pub(super) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self::new(&read(bytes, DEPTH_MAX, &|value, _| Reply::Bulk(value.to_vec()))?))
    }
}

/// The bytes of a reply that is to be saved.
pub(crate) fn encode_reply(reply: &Reply) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(reply.bytes());
    append_reply(reply, &mut bytes);
    bytes
}

/// Decodes untrusted bytes in the format of [`encode_reply`].
pub(crate) fn decode_reply(mut bytes: &[u8]) -> Option<Reply> {
    read(&mut bytes, DEPTH_MAX, &|value, _| Reply::Bulk(value.to_vec()))
}

/// Takes one reply of [`append_reply`] from the front of untrusted bytes.
pub(crate) fn take_reply(bytes: &mut &[u8]) -> Option<Reply> {
    read(bytes, SCRIPT_DEPTH_MAX, &|value, _| Reply::Bulk(value.to_vec()))
}

/// Appends a reply that may be a script's.
pub(crate) fn append_reply(reply: &Reply, out: &mut Vec<u8>) {
    let mut put = |kind: u8, count: usize, bytes: &[u8]| {
        out.push(kind);
        out.extend(u32::try_from(count).expect("replies are bounded").to_le_bytes());
        out.extend_from_slice(bytes);
    };
    match reply {
        Reply::Null => out.push(NULL),
        Reply::Integer(number) => out.extend([INTEGER].into_iter().chain(number.to_le_bytes())),
        Reply::Status(text) => match STATUSES.iter().position(|known| known == text) {
            Some(position) => out.extend([STATUS, position as u8]),
            None => put(OWN_STATUS, text.len(), text.as_bytes()),
        },
        Reply::OwnedStatus(text) => put(OWN_STATUS, text.len(), text.as_bytes()),
        Reply::Verbatim(text) => put(VERBATIM, text.len(), text.as_bytes()),
        Reply::Boolean(truth) => out.extend([BOOLEAN, u8::from(*truth)]),
        Reply::Error(text) => put(ERROR, text.len(), text.as_bytes()),
        Reply::Bulk(bytes) => put(BULK, bytes.len(), bytes),
        Reply::Value(slice) => put(BULK, slice.bytes().len(), slice.bytes()),
        Reply::Array(items) | Reply::Set(items) => {
            put(if matches!(reply, Reply::Set(_)) { SET } else { ARRAY }, items.len(), &[]);
            items.iter().for_each(|item| append_reply(item, out));
        }
        Reply::Map(pairs) => {
            put(MAP, pairs.len(), &[]);
            pairs
                .iter()
                .flat_map(|(key, value)| [key, value])
                .for_each(|item| append_reply(item, out));
        }
        Reply::Double(number) => out.extend([DOUBLE].into_iter().chain(number.to_le_bytes())),
    }
}

/// `value` gets the bytes of a value, and how many come after them.
fn read(bytes: &mut &[u8], depth: u8, value: &dyn Fn(&[u8], usize) -> Reply) -> Option<Reply> {
    let count = |bytes: &mut &[u8]| Some(take_u32(bytes)? as usize);
    let text = |bytes: &mut &[u8]| {
        let len = count(bytes)?;
        Some(str::from_utf8(bytes.split_off(..len)?).ok()?.to_owned())
    };
    Some(match take(bytes)? {
        [NULL] => Reply::Null,
        [INTEGER] => Reply::Integer(i64::from_le_bytes(take(bytes)?)),
        [STATUS] => Reply::Status(STATUSES.get(usize::from(*bytes.split_off_first()?))?),
        [ERROR] => Reply::Error(text(bytes)?),
        [OWN_STATUS] => Reply::OwnedStatus(text(bytes)?),
        [VERBATIM] => Reply::Verbatim(text(bytes)?),
        [BOOLEAN] => Reply::Boolean(take(bytes)? != [0]),
        [BULK] => {
            let len = count(bytes)?;
            value(bytes.split_off(..len)?, bytes.len())
        }
        [kind @ (ARRAY | SET)] if depth > 0 => {
            let items = (0..count(bytes)?).map(|_| read(bytes, depth - 1, value));
            let items = items.collect::<Option<_>>()?;
            if kind == SET { Reply::Set(items) } else { Reply::Array(items) }
        }
        [MAP] if depth > 0 => {
            let (pairs, mut next) = (0..count(bytes)?, || read(bytes, depth - 1, value));
            Reply::Map(pairs.map(|_| next().zip(next())).collect::<Option<_>>()?)
        }
        [DOUBLE] => Reply::Double(f64::from_le_bytes(take(bytes)?)),
        _ => return None,
    })
}
