//! The frames of the broadcast protocol, and their bytes.
//!
//! A frame is [`MARK`], its kind, the epoch of the stream that it concerns, and its fields. Numbers
//! are little-endian. It travels as a [`PeerMessage::Control`].

use coracle_engine::{CoreAddr, CoreId, PeerMessage};
use coracle_raft::{NodeId, Payload};

/// The first byte of a frame. No control message of the engine begins with it.
const MARK: u8 = 0xFF;
/// Begins the frames of `MONITOR`, which take the same way between cores but belong to no stream.
pub(crate) const DIRECT: &[u8] = &[MARK, 0x80];

/// A message about the stream of one core, its *sender*. Positions count items from 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Frame<'a> {
    /// From the sender: an item. One without a body only fills its position.
    Item { position: u64, body: &'a [u8] },
    /// From the sender: its stream ends before `end`. Answered by `Ack` or `Want`, and by a probe
    /// of the other direction if the sender `is_starting`.
    Probe { round: u64, end: u64, is_starting: bool },
    /// From the sender: items follow from `from` on. A receiver that is before `lost_end` has
    /// missed a message for good.
    Resume { from: u64, lost_end: u64 },
    /// To the sender: all items before `next` are done. Empty answers are left out.
    Ack { next: u64, answers: Vec<(u64, &'a [u8])> },
    /// To the sender: its probe of this round has arrived, but the item at `next` has not.
    Want { round: u64, next: u64 },
    /// To a sibling: an item of the stream of `from`, or without a body its loss. `Ack` counts
    /// these items.
    Pass { from: CoreAddr, body: &'a [u8] },
}

impl<'a> Frame<'a> {
    pub(super) fn encode(&self, epoch: u64) -> Payload {
        let head = |kind: u8, numbers: &[u64]| {
            let mut bytes = Vec::with_capacity(64);
            bytes.extend([MARK, kind]);
            [epoch].iter().chain(numbers).for_each(|number| bytes.extend(number.to_le_bytes()));
            bytes
        };
        let bytes = match *self {
            Self::Item { position, body } => [&head(0, &[position]), body].concat(),
            Self::Probe { round, end, is_starting } => head(1, &[round, end, is_starting.into()]),
            Self::Resume { from, lost_end } => head(2, &[from, lost_end]),
            Self::Ack { next, ref answers } => {
                let mut bytes = head(3, &[next]);
                for (position, answer) in answers {
                    bytes.extend(position.to_le_bytes());
                    push_string(answer, &mut bytes);
                }
                bytes
            }
            Self::Want { round, next } => head(4, &[round, next]),
            Self::Pass { from, body } => {
                [&head(5, &[from.node.get().into(), from.core.0.into()]), body].concat()
            }
        };
        let checksum = coracle_crc::crc32c(&bytes);
        Payload::new(bytes, checksum)
    }

    /// The epoch and the frame; `None` for other bytes.
    pub(super) fn decode(bytes: &'a [u8]) -> Option<(u64, Self)> {
        let (&[MARK, kind], mut rest) = bytes.split_first_chunk()? else { return None };
        let rest = &mut rest;
        let (epoch, first) = (take_number(rest)?, take_number(rest)?);
        let frame = match kind {
            0 => Self::Item { position: first, body: rest },
            1 => Self::Probe {
                round: first,
                end: take_number(rest)?,
                is_starting: take_number(rest)? != 0,
            },
            2 => Self::Resume { from: first, lost_end: take_number(rest)? },
            3 => {
                let mut answers = Vec::new();
                while !rest.is_empty() {
                    answers.push((take_number(rest)?, take_string(rest)?));
                }
                Self::Ack { next: first, answers }
            }
            4 => Self::Want { round: first, next: take_number(rest)? },
            5 => {
                let (node, core) = (first.try_into().ok()?, take_number(rest)?.try_into().ok()?);
                Self::Pass {
                    from: CoreAddr { node: NodeId::new(node), core: CoreId(core) },
                    body: rest,
                }
            }
            _ => return None,
        };
        Some((epoch, frame))
    }
}

/// Whether a message between cores belongs to this protocol, and not to the engine.
pub(crate) fn is_frame(message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::Control(payload) if payload.bytes().first() == Some(&MARK))
}

/// Appends a string with its length.
pub(crate) fn push_string(string: &[u8], out: &mut Vec<u8>) {
    let length = u32::try_from(string.len()).expect("requests are far below 4 GiB");
    out.extend(length.to_le_bytes());
    out.extend_from_slice(string);
}

/// The strings that [`push_string`] has appended.
pub(crate) fn strings(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || take_string(&mut bytes))
}

fn take_string<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (string, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *bytes = rest;
    Some(string)
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u64::from_le_bytes(*number))
}
