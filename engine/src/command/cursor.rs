//! The cursor of `SCAN`: a slot and a position in it.

use std::ops::Range;

use crate::SlotId;
use crate::command::arguments::parse_integer;

/// Bits of a position: with the 14 of a slot they fit into the 53 that the numbers of every
/// language hold exactly.
pub(crate) const POSITION_BITS: u32 = 39;

/// The place at which a scan continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) slot: SlotId,
    pub(crate) position: u64,
}

impl Cursor {
    /// The start of a slot; `None` after the last slot.
    pub(crate) fn at_slot(slot: u16) -> Option<Self> {
        SlotId::new(slot).map(|slot| Self { slot, position: 0 })
    }

    /// The cursor that follows a position in a slot.
    pub(crate) fn behind(slot: SlotId, position: u64) -> Option<Self> {
        let position = position + 1;
        if position >> POSITION_BITS == 0 {
            return Some(Self { slot, position });
        }
        Self::at_slot(slot.get() + 1)
    }

    /// The first place from here on in one of these slots.
    pub(crate) fn within(self, slots: Range<u16>) -> Option<Self> {
        match self.slot.get() < slots.start {
            true => Self::at_slot(slots.start),
            false => (self.slot.get() < slots.end).then_some(self),
        }
    }

    /// The cursor as clients see it, below 2^53; 0 is the start.
    pub(crate) fn number(self) -> u64 {
        (u64::from(self.slot.get()) << POSITION_BITS) | self.position
    }

    pub(crate) fn from_number(number: u64) -> Option<Self> {
        let slot = u16::try_from(number >> POSITION_BITS).ok().and_then(SlotId::new)?;
        Some(Self { slot, position: number & ((1 << POSITION_BITS) - 1) })
    }

    /// Parses a client's cursor.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        Self::from_number(u64::try_from(parse_integer(text)?).ok()?)
    }
}
