//! What the core of a spanning read asks of its readers (`docs/internals/reads.md`).
//!
//! A request is a control message: its kind, and the id of the read as a little-endian u64. Then
//! come commands, each behind its length as a u32, or only a count of that size.

use coracle_raft::Payload;

use crate::command::encoding::{CommandView, Header, Op};
use crate::command::{Access, Command};
use crate::{ClusterMap, SlotId, WallMillis};

const READ: u8 = 16;
const CONFIRM: u8 = 17;
const HEAD_BYTES: usize = 9;

#[derive(Debug)]
pub(crate) enum ShareRequest<'a> {
    Read {
        id: u64,
        commands: Vec<CommandView<'a>>,
    },
    /// All readers have read. Only the first `count` commands are still of use.
    Confirm {
        id: u64,
        count: usize,
    },
}

/// A [`ShareRequest::Read`] that is being encoded.
#[derive(Debug, Default)]
pub(crate) struct ReadRequest(Vec<u8>);

impl<'a> ShareRequest<'a> {
    /// Whether a control message is of this kind.
    pub(crate) fn is_one(message: &Payload) -> bool {
        matches!(message.bytes().first(), Some(&(READ | CONFIRM)))
    }

    pub(crate) fn confirm(id: u64, count: usize) -> Payload {
        let mut bytes = [CONFIRM; HEAD_BYTES + 4];
        bytes[HEAD_BYTES..].copy_from_slice(&(count as u32).to_le_bytes());
        seal(id, &mut bytes)
    }

    /// Decodes untrusted bytes.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (&[kind, ref id @ ..], mut rest) = bytes.split_first_chunk::<HEAD_BYTES>()?;
        let id = u64::from_le_bytes(*id);
        if kind == CONFIRM {
            let count = u32::from_le_bytes(rest.try_into().ok()?) as usize;
            return Some(Self::Confirm { id, count });
        }
        let mut commands = Vec::with_capacity(16);
        while !rest.is_empty() {
            let (length, tail) = rest.split_first_chunk()?;
            let (command, tail) = tail.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            commands.push(CommandView::parse(command).filter(is_read_of_client)?);
            rest = tail;
        }
        Some(Self::Read { id, commands })
    }
}

impl ReadRequest {
    pub(crate) fn push(&mut self, command: &[u8]) {
        if self.0.is_empty() {
            self.0.reserve(512);
            self.0.extend([READ; HEAD_BYTES]);
        }
        self.0.extend((command.len() as u32).to_le_bytes());
        self.0.extend_from_slice(command);
    }

    /// Panics if it has no command.
    pub(crate) fn finish(mut self, id: u64) -> Payload {
        seal(id, &mut self.0)
    }
}

/// Whether a read can be in a share: it lists strings, or one bucket can execute it.
#[inline]
pub(crate) fn is_readable(view: &CommandView<'_>, map: &ClusterMap) -> bool {
    let is_in_bucket = |key| map.bucket_of(SlotId::of_key(key)) == map.bucket_of(view.slot);
    !view.op.needs_coordinator()
        && (!view.op.is_multi_key() || view.op.lists_strings() || view.keys().all(is_in_bucket))
}

/// `MGET` of stored keys, of which there is at least one.
pub(crate) fn list(keys: &[&[u8]], at: WallMillis) -> Command {
    Header::new(Op::MGet, SlotId::of_key(keys[0]), at).encode(keys)
}

fn is_read_of_client(view: &CommandView<'_>) -> bool {
    view.op.is_part()
        && view.op.access() == Access::Read
        && !view.op.is_slow()
        && view.slot != SlotId::CONTROLLER
        && view.first_key().is_some()
}

fn seal(id: u64, bytes: &mut [u8]) -> Payload {
    bytes[1..HEAD_BYTES].copy_from_slice(&id.to_le_bytes());
    Payload::new(&*bytes, coracle_crc::crc32c(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::decode;

    fn read(words: &[&[u8]]) -> Payload {
        let mut request = ReadRequest::default();
        request.push(decode(words, WallMillis(1)).unwrap().payload().bytes());
        request.finish(7)
    }

    #[test]
    fn requests_are_read_back_and_writes_or_cut_ones_are_refused() {
        let (get, confirm) = (read(&[b"GET", b"k"]), ShareRequest::confirm(7, 3));
        assert_eq!(confirm.bytes(), [17, 7, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0]);
        let parsed = [&get, &confirm].map(|it| ShareRequest::parse(it.bytes()).unwrap());
        assert!(matches!(&parsed, [
            ShareRequest::Read { id: 7, commands },
            ShareRequest::Confirm { id: 7, count: 3 },
        ] if commands[0].key() == b"k"));
        for whole in [&get, &confirm] {
            let mut cuts = (HEAD_BYTES + 1..whole.len()).map(|length| &whole.bytes()[..length]);
            assert!(cuts.all(|cut| ShareRequest::parse(cut).is_none()));
        }
        assert!(ShareRequest::parse(read(&[b"DEL", b"k"]).bytes()).is_none());
    }
}
