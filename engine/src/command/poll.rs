//! The encoding of [`Op::Poll`], by which a core asks a leader to tell it of elements.
//!
//! Each argument is a [`Want`]: a byte for the kind of its condition, the length of the key as a
//! little-endian u32, the key, and the operand of the condition. The reply has the number of
//! elements for each, or is an empty list if there are none at all.

use std::sync::Arc;

use crate::command::Command;
use crate::command::encoding::{Header, Op};
use crate::command::stream_id::StreamId;
use crate::{SlotId, WallMillis};

/// What a key must hold for a blocked command to go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition<'a> {
    List,
    SortedSet,
    /// A stream with entries after this id.
    EntriesAfter(StreamId),
    /// Entries that the group of this name has not had, or no such group any more.
    Undelivered(&'a [u8]),
}

/// A key with a [`Condition`], encoded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Want(Arc<[u8]>);

impl Want {
    pub(super) fn new(key: &[u8], condition: Condition<'_>) -> Self {
        let (kind, operand): (u8, &[u8]) = match condition {
            Condition::List => (0, &[]),
            Condition::SortedSet => (1, &[]),
            Condition::EntriesAfter(id) => (2, &id.to_bytes()),
            Condition::Undelivered(group) => (3, group),
        };
        let len = u32::try_from(key.len()).expect("keys are bounded").to_le_bytes();
        Self([&[kind][..], &len, key, operand].concat().into())
    }

    /// Decodes an argument of a poll; `None` if it is malformed.
    pub(crate) fn parse(bytes: &[u8]) -> Option<(&[u8], Condition<'_>)> {
        let (kind, rest) = bytes.split_first()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (key, operand) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        let condition = match kind {
            0 => Condition::List,
            1 => Condition::SortedSet,
            2 => Condition::EntriesAfter(StreamId::from_bytes(operand.try_into().ok()?)),
            3 => Condition::Undelivered(operand),
            _ => return None,
        };
        Some((key, condition))
    }

    pub(crate) fn key(&self) -> &[u8] {
        Self::parse(&self.0).expect("it was encoded here").0
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.0.len()
    }
}

/// The poll for keys of one shard, of which there is at least one.
pub(crate) fn poll(wants: &[Want], at: WallMillis) -> Command {
    let args: Vec<&[u8]> = wants.iter().map(|want| &*want.0).collect();
    Header::new(Op::Poll, SlotId::of_key(wants[0].key()), at).encode(&args)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wants_are_read_back_and_cut_ones_are_refused() {
        let after = Condition::EntriesAfter(StreamId::new(5, 6));
        for condition in [Condition::List, Condition::SortedSet, after, Condition::Undelivered(b"")]
        {
            let want = Want::new(b"key", condition);
            assert_eq!(Want::parse(&want.0), Some((&b"key"[..], condition)));
            assert!((0..want.0.len()).all(|len| Want::parse(&want.0[..len]).is_none()));
        }
    }
}
