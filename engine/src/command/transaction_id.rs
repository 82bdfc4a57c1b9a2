//! Transaction ids and participant lists, as logs and checkpoints store them.

use smallvec::SmallVec;

use crate::SlotId;

/// Bytes of an encoded transaction id.
pub(crate) const TRANSACTION_ID_BYTES: usize = 18;

/// Identifies one attempt at a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransactionId {
    /// Counts up, and leaps to the Unix time in microseconds and over numbers that a bucket
    /// refuses, like a hybrid logical clock. A lower one is *older*.
    pub(crate) number: u64,
    /// Random for each start of each core.
    pub(crate) coordinator: u64,
    /// The bucket of this slot logs the decision.
    pub(crate) decider: SlotId,
}

impl TransactionId {
    /// Little-endian, in the order of the fields.
    pub(crate) fn encode(self) -> [u8; TRANSACTION_ID_BYTES] {
        let mut bytes = [0; TRANSACTION_ID_BYTES];
        bytes[..8].copy_from_slice(&self.number.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.coordinator.to_le_bytes());
        bytes[16..].copy_from_slice(&self.decider.get().to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[number, coordinator], slot) = bytes.as_chunks() else { return None };
        let [number, coordinator] = [number, coordinator].map(u64::from_le_bytes);
        let decider = SlotId::new(u16::from_le_bytes(slot.try_into().ok()?))?;
        Some(Self { number, coordinator, decider })
    }

    /// The id at the front of these bytes, and the rest.
    #[inline]
    pub(crate) fn split(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (id, rest) = bytes.split_first_chunk::<TRANSACTION_ID_BYTES>()?;
        Some((Self::decode(id)?, rest))
    }

    /// Its encoding, followed by that of the slots.
    pub(crate) fn with_slots(self, slots: &[SlotId]) -> SmallVec<[u8; 32]> {
        let slots = slots.iter().flat_map(|slot| slot.get().to_le_bytes());
        self.encode().into_iter().chain(slots).collect()
    }

    /// The Unix time in milliseconds at which its attempt began, by its coordinator's clock.
    pub(crate) const fn began_ms(self) -> u64 {
        self.number / 1000
    }
}

/// A slot of each shard, as u16.
pub(crate) fn encode_slots(slots: &[SlotId]) -> Vec<u8> {
    slots.iter().flat_map(|slot| slot.get().to_le_bytes()).collect()
}

pub(crate) fn decode_slots(bytes: &[u8]) -> Option<Vec<SlotId>> {
    slots_in(bytes).map(Iterator::collect)
}

/// `None` if the bytes are no list of slots.
pub(crate) fn slots_in(bytes: &[u8]) -> Option<impl Iterator<Item = SlotId>> {
    let (slots, []) = bytes.as_chunks() else { return None };
    let decode = |&slot| SlotId::new(u16::from_le_bytes(slot));
    slots.iter().all(|it| decode(it).is_some()).then(|| slots.iter().filter_map(decode))
}
