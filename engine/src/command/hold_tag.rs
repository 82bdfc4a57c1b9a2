//! The *hold tag*, by which a pop leaves its elements in the holds of their bucket.
//!
//! The tag follows the arguments, in place of a session tag, and the second bit from the top of the
//! argument count announces it. It is little-endian: number u64, node u32, core u16, a count u16 of
//! released numbers, those as u64, and a [`Fate`] u8 for each key. The last one is repeated.

use coracle_raft::NodeId;

use crate::{CoreAddr, CoreId};

/// The bit of the argument count that announces a tag.
pub(super) const HAS_HOLD_TAG: u32 = 1 << 30;
/// Bytes of a tag before its released numbers.
const HEAD_BYTES: usize = 16;

/// How long a hold lasts, and what becomes of it if it is abandoned. The codes are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// Until its reply has left. Its elements go to the dead jobs.
    Dead = 0,
    /// Until the next pop or the end of its connection. They are queued again.
    Requeue = 1,
    /// Until its client acknowledges it. They are queued again, a limited number of times.
    Redeliver = 2,
}

impl Fate {
    pub(crate) const fn from_code(code: u8) -> Option<Self> {
        match code {
            0 => Some(Self::Dead),
            1 => Some(Self::Requeue),
            2 => Some(Self::Redeliver),
            _ => None,
        }
    }

    /// Whether the hold outlasts the sending of its reply.
    pub(crate) const fn lasts(self) -> bool {
        !matches!(self, Self::Dead)
    }
}

/// Names the hold of one attempt at a pop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HoldTag<'a> {
    /// No other attempt has it, on any core.
    pub(crate) number: u64,
    /// The core of the client, which knows what has become of the reply.
    pub(crate) holder: CoreAddr,
    /// Earlier holds in the bucket of the first key, which end with this pop.
    pub(crate) released: &'a [[u8; 8]],
    /// At least one.
    pub(crate) fates: &'a [u8],
}

impl<'a> HoldTag<'a> {
    /// Decodes untrusted bytes.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (number, rest) = bytes.split_first_chunk()?;
        let (holder, rest) = rest.split_first_chunk()?;
        let (count, rest) = rest.split_first_chunk()?;
        let (released, fates) =
            rest.split_at_checked(8 * usize::from(u16::from_le_bytes(*count)))?;
        let (number, holder) = (u64::from_le_bytes(*number), decode_holder(*holder));
        (!fates.is_empty()).then_some(Self {
            number,
            holder,
            released: released.as_chunks().0,
            fates,
        })
    }

    /// Its bytes before the released numbers.
    pub(super) fn head(&self) -> [u8; HEAD_BYTES] {
        let count = u16::try_from(self.released.len()).expect("a holder releases few at once");
        let mut head = [0; HEAD_BYTES];
        head[..8].copy_from_slice(&self.number.to_le_bytes());
        head[8..14].copy_from_slice(&encode_holder(self.holder));
        head[14..].copy_from_slice(&count.to_le_bytes());
        head
    }

    pub(crate) fn fate(&self, position: usize) -> Fate {
        Fate::from_code(self.fates[position.min(self.fates.len() - 1)]).unwrap_or(Fate::Dead)
    }
}

pub(crate) const fn encode_holder(holder: CoreAddr) -> [u8; 6] {
    let ([a, b, c, d], [e, f]) = (holder.node.get().to_le_bytes(), holder.core.0.to_le_bytes());
    [a, b, c, d, e, f]
}

pub(crate) const fn decode_holder([a, b, c, d, e, f]: [u8; 6]) -> CoreAddr {
    let node = NodeId::new(u32::from_le_bytes([a, b, c, d]));
    CoreAddr { node, core: CoreId(u16::from_le_bytes([e, f])) }
}
