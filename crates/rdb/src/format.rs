//! The numbers of the format (`rdb.h` of Redis and Valkey), and rules that both directions share.

use crc::{CRC_64_REDIS, Crc, Table};

use crate::{StreamHead, StreamId};

pub(crate) static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The type of a value, with its encoding.
pub(crate) mod kind {
    pub(crate) const STRING: u8 = 0;
    pub(crate) const LIST: u8 = 1;
    pub(crate) const SET: u8 = 2;
    pub(crate) const SORTED_SET_TEXT: u8 = 3;
    pub(crate) const HASH: u8 = 4;
    pub(crate) const SORTED_SET: u8 = 5;
    pub(crate) const MODULE_1: u8 = 6;
    pub(crate) const MODULE_2: u8 = 7;
    pub(crate) const HASH_ZIPMAP: u8 = 9;
    pub(crate) const LIST_ZIPLIST: u8 = 10;
    pub(crate) const SET_INTSET: u8 = 11;
    pub(crate) const SORTED_SET_ZIPLIST: u8 = 12;
    pub(crate) const HASH_ZIPLIST: u8 = 13;
    pub(crate) const LIST_QUICKLIST_1: u8 = 14;
    pub(crate) const STREAM_1: u8 = 15;
    pub(crate) const HASH_LISTPACK: u8 = 16;
    pub(crate) const SORTED_SET_LISTPACK: u8 = 17;
    pub(crate) const LIST_QUICKLIST_2: u8 = 18;
    /// Adds the counters of streams and groups.
    pub(crate) const STREAM_2: u8 = 19;
    pub(crate) const SET_LISTPACK: u8 = 20;
    /// Adds the active times of consumers. The last type that both servers share.
    pub(crate) const STREAM_3: u8 = 21;

    pub(crate) const VALKEY_HASH_EXPIRING: u8 = 22;

    pub(crate) const HASH_EXPIRING_1: u8 = 22;
    pub(crate) const HASH_LISTPACK_EXPIRING_1: u8 = 23;
    /// These two begin with the earliest expiry time.
    pub(crate) const HASH_EXPIRING_2: u8 = 24;
    pub(crate) const HASH_LISTPACK_EXPIRING_2: u8 = 25;
    /// Adds idempotent producers.
    pub(crate) const STREAM_4: u8 = 26;
    /// Adds released pending entries.
    pub(crate) const STREAM_5: u8 = 27;
    pub(crate) const ARRAY: u8 = 28;
}

/// What a file has in place of a type.
pub(crate) mod opcode {
    pub(crate) const VALKEY_SLOT_IMPORT: u8 = 243;
    pub(crate) const KEY_METADATA: u8 = 243;
    pub(crate) const SLOT_INFO: u8 = 244;
    pub(crate) const FUNCTIONS: u8 = 245;
    pub(crate) const MODULE_DATA: u8 = 247;
    pub(crate) const IDLE: u8 = 248;
    pub(crate) const FREQUENCY: u8 = 249;
    pub(crate) const AUX: u8 = 250;
    pub(crate) const RESIZE: u8 = 251;
    pub(crate) const EXPIRY_MS: u8 = 252;
    pub(crate) const EXPIRY_SECONDS: u8 = 253;
    pub(crate) const SELECT: u8 = 254;
    pub(crate) const END: u8 = 255;
}

// The first byte of a length or a string. Below `LENGTH_14` it is the length.
pub(crate) const LENGTH_14: u8 = 0x40;
pub(crate) const LENGTH_32: u8 = 0x80;
pub(crate) const LENGTH_64: u8 = 0x81;
pub(crate) const INTEGER_8: u8 = 0xC0;
pub(crate) const INTEGER_16: u8 = 0xC1;
pub(crate) const INTEGER_32: u8 = 0xC2;
pub(crate) const COMPRESSED: u8 = 0xC3;

/// The last byte of a listpack, ziplist or zipmap.
pub(crate) const PACKED_END: u8 = 0xFF;

// Flags of a stream entry.
pub(crate) const ENTRY_DELETED: i64 = 1;
pub(crate) const ENTRY_SAME_FIELDS: i64 = 2;

/// In place of the number of entries that a group has read.
pub(crate) const ENTRIES_READ_UNKNOWN: u64 = u64::MAX;

/// The first version with libraries of functions.
pub(crate) const FUNCTIONS_VERSION: u16 = 10;

/// The two servers have different formats for what came after Redis 7.2, and neither reads that of
/// the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Fields expire from Redis 7.4 on.
    Redis,
    /// Fields expire from Valkey 9.0 on.
    Valkey,
}

impl Dialect {
    /// The first version with expiring fields.
    pub(crate) const fn field_times_version(self) -> u16 {
        match self {
            Self::Redis => 12,
            Self::Valkey => 80,
        }
    }

    /// Valkey went from version 11 to 80, and leaves those between to Redis.
    pub(crate) const fn of(version: u16) -> Option<Self> {
        match version {
            1..=15 => Some(Self::Redis),
            80..=81 => Some(Self::Valkey),
            _ => None,
        }
    }
}

/// Bytes that the length behind a listpack element of `len` bytes needs, at 7 bits each.
pub(crate) const fn back_length_bytes(len: usize) -> usize {
    (len | 1).ilog2() as usize / 7 + 1
}

/// Whether servers before Redis 8.8 and Valkey 9.1 put a zero byte before that length. Old and new
/// servers misread each other's form, and the RDB version does not tell them apart.
pub(crate) const fn is_disputed(len: usize) -> bool {
    matches!(len, 0x3FFF | 0x1F_FFFF | 0xFFF_FFFF)
}

/// How a stream entry with a string of 16,378 or 2,097,146 bytes is written. Each server misreads
/// the other form, and the version of a file does not tell them apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DisputedForm {
    /// For servers before Redis 8.8 and Valkey 9.1.
    Old,
    /// For the others.
    New,
}

/// What the first encoding of streams has in place of counters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extent {
    pub(crate) entries: u64,
    /// 0-0 without entries.
    pub(crate) first_id: StreamId,
}

impl Extent {
    pub(crate) const fn add(&mut self, id: StreamId) {
        if self.entries == 0 {
            self.first_id = id;
        }
        self.entries += 1;
    }

    /// The counters that Redis 7 assumes for such a stream.
    pub(crate) fn assumed_head(self, last_id: StreamId) -> StreamHead {
        StreamHead { last_id, max_deleted_id: StreamId::default(), entries_added: self.entries }
    }

    /// The number of entries that Redis 7 assumes a group at `group_id` to have read.
    pub(crate) fn assumed_read(self, last_id: StreamId, group_id: StreamId) -> Option<u64> {
        match () {
            () if self.entries == 0 || group_id < self.first_id => Some(0),
            () if group_id == last_id => Some(self.entries),
            () => (group_id == self.first_id).then_some(1),
        }
    }
}
