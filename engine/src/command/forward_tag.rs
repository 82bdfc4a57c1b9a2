//! The forward tag, by which the sender of a forwarded write can find out what became of it, and
//! the command that asks (`docs/internals/forwarding.md`).
//!
//! The tag ends the encoded command, behind a session tag if there is one: its four fields as
//! little-endian u64. The top bit of the header's argument count says that it is there.

use std::ops::Range;

use coracle_raft::Term;

use crate::command::Command;
use crate::command::encoding::{CommandView, Header, Op};
use crate::{Reply, SlotId, WallMillis};

/// Bytes of an encoded tag.
pub(super) const FORWARD_TAG_BYTES: usize = 32;
/// The bit of the argument count that announces a tag.
pub(super) const HAS_FORWARD_TAG: u32 = 1 << 31;
/// The byte of the header that holds this bit.
const FLAG_BYTE: usize = 7;
const FLAG: u8 = (HAS_FORWARD_TAG >> 24) as u8;

/// Identifies one attempt at a forwarded write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ForwardTag {
    /// A random name of the sending core, for as long as its process runs.
    pub(crate) sender: u64,
    /// Never used twice by a sender. The commands of a batch count on from that of the batch.
    pub(crate) number: u64,
    /// The sender asks about no write to this group up to this number any more.
    pub(crate) acknowledged: u64,
    /// Only the leader of this term may append the write.
    pub(crate) term: Term,
}

impl CommandView<'_> {
    pub(crate) const fn has_forward_tag(&self) -> bool {
        self.bytes()[FLAG_BYTE] & FLAG != 0
    }

    pub(crate) fn forward_tag(&self) -> Option<ForwardTag> {
        let bytes: &[u8; FORWARD_TAG_BYTES] =
            self.bytes().last_chunk().filter(|_| self.has_forward_tag())?;
        let [sender, number, acknowledged, term] =
            std::array::from_fn(|n| u64::from_le_bytes(bytes.as_chunks().0[n]));
        Some(ForwardTag { sender, number, acknowledged, term: Term::new(term) })
    }

    /// A copy of this command, which has no forward tag, with one.
    pub(crate) fn with_forward_tag(&self, tag: ForwardTag) -> Command {
        let words = [tag.sender, tag.number, tag.acknowledged, tag.term.get()];
        let size = self.bytes().len() + FORWARD_TAG_BYTES;
        Command::concat(self.op, self.slot, size, |room| {
            room.put(&self.bytes()[..FLAG_BYTE]);
            room.put(&[self.bytes()[FLAG_BYTE] | FLAG]);
            room.put(&self.bytes()[FLAG_BYTE + 1..]);
            room.put(words.map(u64::to_le_bytes).as_flattened());
        })
    }
}

/// The arguments of [`Op::Resolve`]. Its answer is a [`Resolution`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resolve {
    pub(crate) sender: u64,
    /// The writes in question. With none, the command only acknowledges.
    pub(crate) numbers: Range<u64>,
    pub(crate) acknowledged: u64,
}

impl Resolve {
    /// The most commands of a batch.
    const NUMBERS_MAX: u64 = 1024;

    /// The command for the bucket of `slot`.
    pub(crate) fn encode(&self, slot: SlotId) -> Command {
        let words = [self.sender, self.numbers.start, self.numbers.end, self.acknowledged];
        let words = words.map(u64::to_le_bytes);
        Header::new(Op::Resolve, slot, WallMillis(0)).encode(&words.each_ref().map(|it| &it[..]))
    }

    pub(crate) fn of(view: &CommandView<'_>) -> Self {
        let [sender, start, end, acknowledged] =
            std::array::from_fn(|n| view.number(n).cast_unsigned());
        let end = end.min(start.saturating_add(Self::NUMBERS_MAX));
        Self { sender, numbers: start..end, acknowledged }
    }
}

/// What a bucket knows about the writes of a [`Resolve`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Resolution {
    /// For each write its reply, or `None` if it was not executed and never will be.
    Known(Vec<Option<Reply>>),
    /// The bucket has dropped receipts with numbers up to `floor`, perhaps also these.
    Forgotten { floor: u64 },
}

impl Resolution {
    /// A list begins with a byte for each write, 1 if it was executed. Their replies follow.
    pub(crate) fn into_reply(self) -> Reply {
        match self {
            Self::Known(replies) => {
                let executed = replies.iter().map(|reply| u8::from(reply.is_some())).collect();
                let replies = replies.into_iter().flatten();
                Reply::Array(std::iter::once(Reply::Bulk(executed)).chain(replies).collect())
            }
            Self::Forgotten { floor } => Reply::Integer(floor.cast_signed()),
        }
    }

    /// `None` if the reply is no resolution.
    pub(crate) fn parse(reply: Reply) -> Option<Self> {
        let mut replies = match reply {
            Reply::Integer(floor) => return Some(Self::Forgotten { floor: floor.cast_unsigned() }),
            Reply::Array(replies) => replies.into_iter(),
            _ => return None,
        };
        let executed = replies.next()?;
        let reply = |&byte: &u8| if byte == 0 { Some(None) } else { replies.next().map(Some) };
        executed.as_bytes()?.iter().map(reply).collect::<Option<_>>().map(Self::Known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::command::{SessionLimits, SessionTag};

    const TAG: ForwardTag =
        ForwardTag { sender: 1, number: 2, acknowledged: 3, term: Term::new(4) };

    #[test]
    fn a_tag_leaves_the_command_and_its_session_as_they_are() {
        let limits = SessionLimits::default();
        for tag in [None, Some(SessionTag { client: 5, number: 6, acknowledged: 0, limits })] {
            let header = Header::new(Op::Set, SlotId::of_key(b"k"), WallMillis(9));
            let plain = Header { tag, ..header }.encode(&[b"k", b"v"]);
            let tagged = plain.view().with_forward_tag(TAG);
            let bytes = tagged.payload().bytes();
            let view = CommandView::parse(bytes).unwrap();
            assert_eq!((view.forward_tag(), view.tag()), (Some(TAG), plain.view().tag()));
            assert!(view.args().eq(plain.view().args()));
            assert_eq!(plain.view().forward_tag(), None);
            assert!(bytes.ends_with([1u64, 2, 3, 4].map(u64::to_le_bytes).as_flattened()));
            assert!(CommandView::parse(&bytes[..bytes.len() - 1]).is_none());
        }
    }

    #[test]
    fn resolutions_are_read_back() {
        let replies = vec![Some(Reply::Null), None, Some(Reply::Array(vec![Reply::OK])), None];
        for resolution in [Resolution::Known(replies), Resolution::Forgotten { floor: u64::MAX }] {
            assert_eq!(Resolution::parse(resolution.clone().into_reply()), Some(resolution));
        }
        assert_eq!(Resolution::parse(Reply::Array(vec![Reply::Bulk(vec![1])])), None);
    }
}
