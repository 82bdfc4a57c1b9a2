//! Commands and replies of `KV.BACKUP` as the Redis protocol has them.

use crate::Reply;

/// A command, as the words that a client sends.
pub type Words = Vec<Vec<u8>>;

/// A cut or a view did not last. A new attempt may succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lost(pub String);

impl Lost {
    /// For a reply that is not what its command asks for.
    pub(super) fn of(reply: &Reply) -> Self {
        match reply {
            Reply::Error(text) => Self(text.clone()),
            _ => Self("a node has sent a malformed reply".to_owned()),
        }
    }
}

/// The error reply of a leader that has no such view, or cannot open it.
pub(crate) fn lost(why: &str) -> Reply {
    Reply::Error(format!("VIEWLOST {why}"))
}

pub(super) fn words(step: &str, numbers: &[u64]) -> Words {
    let numbers = numbers.iter().map(|number| number.to_string().into_bytes());
    [b"KV.BACKUP".to_vec(), step.into()].into_iter().chain(numbers).collect()
}

pub(crate) const fn integer(number: u64) -> Reply {
    Reply::Integer(number.cast_signed())
}

pub(super) const fn number_of(reply: &Reply) -> Option<u64> {
    if let Reply::Integer(number) = reply { Some(number.cast_unsigned()) } else { None }
}

pub(super) fn bytes_of(reply: &Reply) -> Option<&[u8]> {
    match reply {
        Reply::Bulk(bytes) => Some(bytes),
        Reply::Value(slice) => Some(slice.bytes()),
        _ => None,
    }
}

pub(super) fn list_of(reply: &Reply) -> Option<&[Reply]> {
    if let Reply::Array(replies) = reply { Some(replies) } else { None }
}
