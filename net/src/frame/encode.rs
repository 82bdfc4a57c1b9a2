//! The frame encoder: turns messages into frames.

use coracle_engine::{CoreId, PeerMessage};
use coracle_raft::Body;
use rkyv::api::high::HighSerializer;
use rkyv::rancor::Panic;
use rkyv::ser::allocator::{ArenaHandle, SubAllocator};
use rkyv::ser::{Positional, Writer};

use super::fixed::{FIXED_BYTES, Kind, padded, push_headers_at};
use super::messages::{Tables, each_payload};
use super::wire::{
    ArchivedBlobV1, ArchivedEntryV1, ArchivedForwardV1, ArchivedLedV1, ArchivedMessagesV1,
    ArchivedRaftV1, ArchivedRunV1, MessagesV1,
};
use super::{FRAME_BYTES_MAX, FrameBuf, HEADER_BYTES_MAX, TooLong};

/// A frame is closed before it grows beyond this, unless one message alone is longer: the
/// receiver can start on what it has, and needs less memory.
const SPLIT_BYTES: usize = 1024 * 1024;
const _: () = assert!(SPLIT_BYTES <= HEADER_BYTES_MAX && SPLIT_BYTES <= FRAME_BYTES_MAX);

/// Appends frames with all of `messages`, in order; messages of many groups share a frame. Payloads
/// are not copied unless they are short, and their checksums are not recomputed.
///
/// A message that no frame can hold is left out and reported; all others are encoded. An oversized
/// reply to a forwarded command is replaced by an error reply.
pub fn encode(messages: &[PeerMessage], frame: &mut FrameBuf) -> Result<(), TooLong> {
    encode_for(None, 0, messages, frame)
}

/// As [`encode`], and says that the sender's log is durable up to `lsn`, even without messages; 0
/// says nothing. The receiver is to pass the messages on to a `sibling`.
pub fn encode_for(
    sibling: Option<CoreId>,
    lsn: u64,
    messages: &[PeerMessage],
    frame: &mut FrameBuf,
) -> Result<(), TooLong> {
    let mut tables = frame.tables.take().unwrap_or_default();
    let mut result = Ok(());
    let mut open = Size::EMPTY;
    let mut first = 0;
    for (index, message) in messages.iter().enumerate() {
        let reply_bytes = match message {
            PeerMessage::ForwardReply { outcome, .. } => tables.stage(outcome),
            _ => 0,
        };
        let size = Size::of(message, reply_bytes);
        // What stays below this is within all limits.
        if open.plus(size).frame_bytes() > SPLIT_BYTES {
            let fits = Size::EMPTY.plus(size).check(index);
            if fits.is_err() || index > first {
                let messages = messages.get(first..index).unwrap_or_default();
                flush((lsn, sibling), messages, open.tail_bytes, &mut tables, frame);
                (first, open) = (index, Size::EMPTY);
            }
            if fits.is_err() {
                (first, result) = (index + 1, result.and(fits));
                continue;
            }
        }
        open = open.plus(size);
        tables.push(message, reply_bytes);
    }
    let messages = messages.get(first..).unwrap_or_default();
    flush((lsn, sibling), messages, open.tail_bytes, &mut tables, frame);
    frame.tables = Some(tables);
    result
}

/// Appends one frame, and clears the tables. They have the rows of `messages`.
fn flush(
    (lsn, sibling): (u64, Option<CoreId>),
    messages: &[PeerMessage],
    tail_bytes: usize,
    tables: &mut Tables,
    frame: &mut FrameBuf,
) {
    if messages.is_empty() && lsn == 0 {
        return;
    }
    frame.append(|out| {
        let push_header = |out: &mut Vec<u8>| push_tables(&tables.wire, out);
        push_headers_at((lsn, sibling), Kind::Messages, tail_bytes, out, push_header);
    });
    if tail_bytes > 0 {
        let mut replies = tables.replies();
        for message in messages {
            if matches!(message, PeerMessage::ForwardReply { .. }) {
                let bytes = replies.next().unwrap_or_default();
                frame.append(|out| out.extend_from_slice(bytes));
            }
            each_payload(message, |payload| frame.append_payload(payload));
        }
    }
    tables.clear();
}

/// Serializes the header of a frame of the handshake.
pub(super) fn to_rkyv(
    header: &impl for<'a> rkyv::Serialize<HighSerializer<Vec<u8>, ArenaHandle<'a>, Panic>>,
) -> Vec<u8> {
    // Nothing can fail: the writer is memory, and the structs hold no shared pointers.
    let Ok(bytes) = rkyv::api::high::to_bytes_in::<_, Panic>(header, Vec::new());
    bytes
}

/// Appends the header of messages. Rows of numbers need no scratch space, so nothing can fail.
#[inline]
fn push_tables(wire: &MessagesV1, out: &mut Vec<u8>) {
    let writer = Appender { start: out.len(), out };
    let Ok(_) =
        rkyv::api::low::to_bytes_in_with_alloc::<_, _, Panic>(wire, writer, SubAllocator::empty());
}

/// Lets rkyv write behind what a buffer holds already, as if it began there.
struct Appender<'a> {
    out: &'a mut Vec<u8>,
    start: usize,
}

impl Positional for Appender<'_> {
    #[inline]
    fn pos(&self) -> usize {
        self.out.len() - self.start
    }
}

impl<E> Writer<E> for Appender<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), E> {
        // Most tables are empty, and so is the padding before each.
        if !bytes.is_empty() {
            self.out.extend_from_slice(bytes);
        }
        Ok(())
    }
}

/// The size of a frame; an upper bound for its header.
#[derive(Clone, Copy)]
struct Size {
    header_bytes: usize,
    tail_bytes: usize,
}

impl Size {
    /// The root, and what aligning each table may cost.
    const EMPTY: Self =
        Self { header_bytes: size_of::<ArchivedMessagesV1>() + 8 * 16, tail_bytes: 0 };

    fn of(message: &PeerMessage, reply_bytes: usize) -> Self {
        let blob = size_of::<ArchivedBlobV1>();
        let rows = match message {
            PeerMessage::Raft { message, .. } => {
                let parts = match &message.body {
                    Body::Append { entries, .. } => {
                        entries.len() * (size_of::<ArchivedEntryV1>() + blob)
                    }
                    Body::Snapshot { .. } => 2 * blob,
                    _ => 0,
                };
                size_of::<ArchivedRaftV1>() + parts
            }
            PeerMessage::Forward(_) | PeerMessage::FollowerRead(_) => {
                size_of::<ArchivedForwardV1>() + blob
            }
            PeerMessage::ForwardReply { .. } => size_of::<u64>() + blob,
            PeerMessage::Digests(_)
            | PeerMessage::BucketsHeld(_)
            | PeerMessage::Times(_)
            | PeerMessage::Control(_)
            | PeerMessage::Signals(_) => blob,
            PeerMessage::Leads(led) => led.len() * size_of::<ArchivedLedV1>(),
            PeerMessage::ValueWanted(_) | PeerMessage::ValueAnswer(_) => {
                size_of::<ArchivedForwardV1>() + blob
            }
            PeerMessage::EntriesWanted(_) => size_of::<ArchivedRaftV1>(),
            PeerMessage::EntriesAnswer(answer) => {
                let entry = size_of::<ArchivedEntryV1>() + blob;
                size_of::<ArchivedRaftV1>() + answer.entries.len() * entry
            }
            PeerMessage::Space(_) | PeerMessage::Scans { .. } => 0,
        };
        let mut tail_bytes = reply_bytes;
        each_payload(message, |payload| tail_bytes += payload.len());
        Self { header_bytes: size_of::<ArchivedRunV1>() + rows, tail_bytes }
    }

    const fn plus(self, other: Self) -> Self {
        Self {
            header_bytes: self.header_bytes + other.header_bytes,
            tail_bytes: self.tail_bytes + other.tail_bytes,
        }
    }

    const fn frame_bytes(self) -> usize {
        FIXED_BYTES + padded(self.header_bytes) + self.tail_bytes
    }

    const fn check(self, index: usize) -> Result<(), TooLong> {
        if self.header_bytes > HEADER_BYTES_MAX {
            let bytes = self.header_bytes;
            return Err(TooLong { index, bytes, limit_bytes: HEADER_BYTES_MAX });
        }
        let bytes = self.frame_bytes();
        if bytes > FRAME_BYTES_MAX {
            return Err(TooLong { index, bytes, limit_bytes: FRAME_BYTES_MAX });
        }
        Ok(())
    }
}
