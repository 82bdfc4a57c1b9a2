//! Slots, buckets, cores and wall time as types, and the layout that relates them.

pub(crate) mod cluster_map;
pub(crate) mod database;
pub(crate) mod id_map;

use std::fmt;

use coracle_raft::NodeId;

use crate::Database;

/// Number of hash slots (Redis Cluster spec, "Key distribution model").
pub const SLOT_COUNT: u16 = 16384;
const _: () = assert!(SLOT_COUNT.is_power_of_two(), "of_key() masks instead of dividing");

/// One of the 16384 hash slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SlotId(u16);

impl SlotId {
    /// Where commands for the controller go. It comes after the last hash slot, so it belongs to
    /// the bucket after the last one and to the group after the last shard. No key hashes to it.
    pub(crate) const CONTROLLER: Self = Self(SLOT_COUNT);
    /// The hash tag of all keys of the controller.
    pub(crate) const CONTROLLER_TAG: &str = "{config}";

    /// The slot that a command names: a hash slot, or 16384 for the controller.
    pub const fn of_command(raw: u16) -> Option<Self> {
        if raw <= SLOT_COUNT { Some(Self(raw)) } else { None }
    }

    /// The hash slot of the keys of a command for this slot.
    pub(crate) fn of_keys(self) -> Self {
        if self == Self::CONTROLLER { Self::of_key(Self::CONTROLLER_TAG.as_bytes()) } else { self }
    }

    /// `None` at 16384 and above.
    pub const fn new(raw: u16) -> Option<Self> {
        if raw < SLOT_COUNT { Some(Self(raw)) } else { None }
    }

    /// The slot of a stored key: CRC16 of its hash tag (Redis Cluster spec, "Hash tags"). In a
    /// [colocated](Database::COLOCATED) database, that selects one of the database's slots.
    pub fn of_key(key: &[u8]) -> Self {
        let (database, name) = Database::split(key);
        database.slot_for(Self(crc16_xmodem(hash_tag(name)) & (SLOT_COUNT - 1)))
    }

    /// The number; that of a hash slot is below 16384.
    pub const fn get(self) -> u16 {
        self.0
    }

    /// The bucket that holds this slot when there are `bucket_count` buckets.
    pub const fn bucket(self, bucket_count: u16) -> BucketId {
        BucketId((self.0 as u32 * bucket_count as u32 / SLOT_COUNT as u32) as u16)
    }
}

/// A fixed contiguous range of slots: the unit of ownership and of atomic multi-key commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketId(pub u16);

/// One engine instance of a node, with its own log and its own groups. Counted from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CoreId(pub u16);

/// One core of one node: the address of a peer message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CoreAddr {
    /// The node.
    pub node: NodeId,
    /// The core on it.
    pub core: CoreId,
}

impl fmt::Display for CoreAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/c{}", self.node, self.core.0)
    }
}

/// Milliseconds since the Unix epoch, put on a request where it arrives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WallMillis(pub u64);

/// The part of a key between the first `{` and the next `}`, if that part is not empty.
fn hash_tag(key: &[u8]) -> &[u8] {
    // Most keys are too short for `memchr` to be worth its call.
    let has_brace = |word: &[u8; 8]| {
        const EACH: u64 = u64::MAX / 0xFF;
        let others = u64::from_le_bytes(*word) ^ (EACH * u64::from(b'{'));
        others.wrapping_sub(EACH) & !others & (EACH * 0x80) != 0
    };
    let may_have_tag = match key.last_chunk() {
        Some(last) => key.len() > 48 || has_brace(last) || key.as_chunks().0.iter().any(has_brace),
        None => key.contains(&b'{'),
    };
    if may_have_tag { search_hash_tag(key) } else { key }
}

#[inline(never)]
fn search_hash_tag(key: &[u8]) -> &[u8] {
    let Some(open) = memchr::memchr(b'{', key) else { return key };
    let rest = &key[open + 1..];
    match rest.iter().position(|&b| b == b'}') {
        Some(len) if len > 0 => &rest[..len],
        _ => key,
    }
}

/// CRC16-XMODEM (polynomial 0x1021, initial value 0, no reflection) of each byte, and in table `n`
/// of that byte followed by `n` zeros.
static CRC16: [[u16; 256]; 8] = {
    let (mut tables, mut byte) = ([[0; 256]; 8], 0);
    while byte < 256 {
        let (mut crc, mut bit) = ((byte as u16) << 8, 0);
        while bit < 8 * tables.len() {
            crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

/// Takes eight bytes at once ("slicing-by-8"), because each command needs the slot several times.
const fn crc16_xmodem(mut bytes: &[u8]) -> u16 {
    let mut crc: u16 = 0;
    while let Some((chunk, rest)) = bytes.split_first_chunk::<8>() {
        (crc, bytes) = (crc16_update(crc, chunk), rest);
    }
    if let Some((chunk, rest)) = bytes.split_first_chunk::<4>() {
        (crc, bytes) = (crc16_update(crc, chunk), rest);
    }
    while let [byte, rest @ ..] = bytes {
        crc = (crc << 8) ^ CRC16[0][((crc >> 8) as u8 ^ *byte) as usize];
        bytes = rest;
    }
    crc
}

#[inline]
const fn crc16_update<const N: usize>(crc: u16, chunk: &[u8; N]) -> u16 {
    let ([high, low], mut sum, mut at) = (crc.to_be_bytes(), 0, 2);
    while at < N {
        sum ^= CRC16[N - 1 - at][chunk[at] as usize];
        at += 1;
    }
    sum ^ CRC16[N - 1][(high ^ chunk[0]) as usize] ^ CRC16[N - 2][(low ^ chunk[1]) as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Golden values of the Redis Cluster specification, "Appendix A" and "Hash tags".
    #[test]
    fn slots_match_the_specification() {
        assert_eq!(crc16_xmodem(b"123456789"), 0x31C3);
        let same: &[(&str, &str)] = &[
            ("{user1000}.following", "{user1000}.followers"),
            ("foo{bar}{zap}", "bar"),
            ("foo{{bar}}zap", "{bar"),
            ("0123456789abcdef{t}", "t"),
            ("{t}456789abcdefghi", "t"),
        ];
        for &(a, b) in same {
            assert_eq!(SlotId::of_key(a.as_bytes()), SlotId::of_key(b.as_bytes()), "{a} {b}");
        }
        assert_eq!(SlotId::of_key(b"foo{}{bar}").get(), crc16_xmodem(b"foo{}{bar}") % SLOT_COUNT);
        assert_eq!(SlotId::of_key(b"foo").get(), 12182);
    }

    #[test]
    fn keys_of_every_length_have_the_bytewise_crc() {
        let (bytes, mut crc) = (Vec::from_iter((0..40_u8).map(|it| it.wrapping_mul(151))), 0_u16);
        for (len, &byte) in bytes.iter().enumerate() {
            assert_eq!(crc16_xmodem(&bytes[..len]), crc, "{len} bytes");
            crc = (crc << 8) ^ CRC16[0][usize::from(crc.to_be_bytes()[0] ^ byte)];
        }
    }

    /// Every slot has a bucket, buckets are contiguous and their sizes differ by at most one.
    #[test]
    fn buckets_partition_the_slots() {
        for bucket_count in [1u16, 3, 10, 1024, 16384] {
            let mut sizes = vec![0u32; usize::from(bucket_count)];
            let mut last = 0;
            for raw in 0..SLOT_COUNT {
                let bucket = SlotId::new(raw).expect("in range").bucket(bucket_count).0;
                assert!(
                    bucket == last || bucket == last + 1,
                    "slot {raw} bucket {bucket} after {last}"
                );
                last = bucket;
                sizes[usize::from(bucket)] += 1;
            }
            let (min, max) = (sizes.iter().min().copied(), sizes.iter().max().copied());
            assert!(max.unwrap_or(0) - min.unwrap_or(0) <= 1, "{bucket_count}: {min:?}..{max:?}");
        }
    }
}
