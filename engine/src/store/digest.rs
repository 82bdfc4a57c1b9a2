//! Digests of the data that replicas must agree on, the same in every build and on every machine.

use crate::store::hash::{KEY_SEED, mix, stable_hash};
use crate::store::item::{Item, SMALL_VALUE_BYTES};
use crate::store::pair::ValueRef;

/// A hash of an item: of its key, version, expiry, length, the commands that made it, and of the
/// value itself where every replica has it in memory. The expiry is given as whoever counts it
/// has it.
pub(crate) fn item_digest(item: &Item, expires_at: u64) -> u64 {
    KeyDigest::of(item.key()).with(item, expires_at)
}

/// The part of an [`item_digest`] that all items of one key have in common.
#[derive(Clone, Copy)]
pub(super) struct KeyDigest(u64);

impl KeyDigest {
    #[inline(always)]
    pub(super) fn of(key: &[u8]) -> Self {
        Self(stable_hash(key, KEY_SEED))
    }

    #[inline(always)]
    pub(super) fn with(self, item: &Item, expires_at: u64) -> u64 {
        let numbers = mix(item.version.get() ^ 0x9E37_79B9_7F4A_7C15, expires_at ^ KEY_SEED);
        let value = item.value();
        let made =
            mix(u64::from(item.checksum) ^ numbers, value.len() as u64 ^ 0xA076_1D64_78BD_642F);
        let small = match value {
            ValueRef::Memory(bytes) if bytes.len() <= SMALL_VALUE_BYTES => stable_hash(bytes, made),
            ValueRef::Collection(it) => {
                let words = [it.kind() as u64, it.len() as u64, it.checksum()];
                stable_hash(words.map(u64::to_le_bytes).as_flattened(), made)
            }
            _ => made,
        };
        mix(self.0, small | 1)
    }
}
