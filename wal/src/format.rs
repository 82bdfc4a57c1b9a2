//! The bytes of segments, batches and records, as described in `docs/internals/wal-format.md`.
//!
//! The on-disk format is little-endian and encoded explicitly, independent of the compiler's
//! layout. Decoders accept arbitrary bytes and never panic.

use std::fmt;

use coracle_raft::{
    Entry, EntryKind, GroupId, HardState, Incarnation, LogIndex, LogPosition, NodeId, Payload,
    Record, Term,
};

use crate::Identity;

/// Offsets and lengths of batches are multiples of this.
pub const BLOCK_BYTES: usize = 4096;
/// Length of the header at the start of a batch.
pub const BATCH_HEADER_BYTES: usize = 64;
/// Length of a record's header; the payload follows, padded to 8 bytes.
pub const RECORD_HEADER_BYTES: usize = 48;
/// Length of a segment's header. The first block has two copies, at its start and in its middle.
pub const SEGMENT_HEADER_BYTES: usize = 128;
/// The version this code writes, and the only one it reads.
pub const FORMAT_VERSION: u16 = 1;
/// Length of one part of a [`RecordKind::HeaderCopies`] record.
pub(crate) const COPIES_PART_BYTES: usize = 40;

const SEGMENT_MAGIC: [u8; 8] = *b"CORACLEW";
const BATCH_MAGIC: u32 = u32::from_le_bytes(*b"CWB1");
const RECORD_MAGIC: u16 = u16::from_le_bytes(*b"CR");

/// Offset of the second copy of the segment header.
const SEGMENT_COPY_AT: usize = BLOCK_BYTES / 2;

pub(crate) const KIND_ENTRY: u8 = 1;
const KIND_HARD_STATE: u8 = 2;
pub(crate) const KIND_STATE: u8 = 3;
const KIND_PURGE: u8 = 4;
const KIND_RESET: u8 = 5;
pub(crate) const KIND_VALUE: u8 = 6;
pub(crate) const KIND_LOG_START: u8 = 7;
const KIND_HEADER_COPIES: u8 = 8;

const _: () =
    assert!(RECORD_HEADER_BYTES.is_multiple_of(8) && BATCH_HEADER_BYTES.is_multiple_of(8));
const _: () = assert!(SEGMENT_HEADER_BYTES <= 512, "a copy must fit into one sector");

/// Log sequence number: a byte position in the log, counted across segments. It is a segment's
/// first position plus the offset in that segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lsn(u64);

impl Lsn {
    /// The start of the log: the first segment's header is there, so no batch can be.
    pub const ZERO: Self = Self(0);

    /// Wraps the raw number.
    pub const fn new(raw: u64) -> Self {
        Self(raw)
    }

    /// The raw number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// This position advanced by `bytes`, saturating at the maximum.
    pub const fn plus(self, bytes: u64) -> Self {
        Self(self.0.saturating_add(bytes))
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Rounds up to whole blocks.
pub(crate) const fn aligned(bytes: u64) -> u64 {
    bytes.saturating_add(BLOCK_BYTES as u64 - 1) & !(BLOCK_BYTES as u64 - 1)
}

/// Length of a record with a payload of this length, with header and padding.
#[inline]
pub(crate) const fn record_bytes(payload_len: usize) -> usize {
    RECORD_HEADER_BYTES + payload_len.next_multiple_of(8)
}

/// Number of a segment. Consecutive segments have consecutive numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentId(u64);

impl SegmentId {
    pub(crate) const fn new(number: u64) -> Self {
        Self(number)
    }

    /// The number in the file's name.
    pub const fn number(self) -> u64 {
        self.0
    }

    /// The file's name.
    pub fn file_name(self) -> String {
        format!("{:010}.seg", self.0)
    }

    /// The segment that a file of this name holds, if it is one.
    pub fn of_file_name(name: &str) -> Option<Self> {
        let number = name.strip_suffix(".seg")?.parse().ok().map(Self)?;
        // Only one spelling is valid: "+1" and "1" parse as numbers too. Numbers have at most 32
        // bits, because a `LogLocation` has no room for more.
        (number.file_name() == name && number.0 <= u64::from(u32::MAX)).then_some(number)
    }
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "segment {}", self.0)
    }
}

/// The header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) identity: Identity,
    pub(crate) number: u64,
    pub(crate) salt: u64,
    pub(crate) first_lsn: Lsn,
    pub(crate) segment_bytes: u64,
}

/// Why a segment's first block has no usable header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentHeaderError {
    /// Both copies are damaged.
    Damaged,
    /// Written by another version of this code.
    Version(u32),
}

impl SegmentHeader {
    /// Writes both copies into the first block.
    pub(crate) fn encode(&self, block: &mut [u8]) {
        let mut copy = [0; SEGMENT_HEADER_BYTES];
        copy[..8].copy_from_slice(&SEGMENT_MAGIC);
        put_u32(&mut copy, 8, u32::from(FORMAT_VERSION));
        copy[16..32].copy_from_slice(&self.identity.cluster.to_le_bytes());
        put_u32(&mut copy, 32, self.identity.node.get());
        put_u32(&mut copy, 36, self.identity.core);
        put_u64(&mut copy, 40, self.number);
        put_u64(&mut copy, 48, self.salt);
        put_u64(&mut copy, 56, self.first_lsn.get());
        put_u64(&mut copy, 64, self.segment_bytes);
        let crc = coracle_crc::crc32c(&copy[..SEGMENT_HEADER_BYTES - 4]);
        put_u32(&mut copy, SEGMENT_HEADER_BYTES - 4, crc);
        block[..SEGMENT_HEADER_BYTES].copy_from_slice(&copy);
        block[SEGMENT_COPY_AT..][..SEGMENT_HEADER_BYTES].copy_from_slice(&copy);
    }

    /// Reads the first undamaged copy.
    pub(crate) fn decode(block: &[u8]) -> Result<Self, SegmentHeaderError> {
        let copies = [0, SEGMENT_COPY_AT].into_iter().filter_map(|at| {
            let copy = block.get(at..)?.first_chunk::<SEGMENT_HEADER_BYTES>()?;
            let crc = coracle_crc::crc32c(&copy[..SEGMENT_HEADER_BYTES - 4]);
            (copy[..8] == SEGMENT_MAGIC && crc == u32_at(copy, SEGMENT_HEADER_BYTES - 4))
                .then_some(copy)
        });
        let copy = copies.into_iter().next().ok_or(SegmentHeaderError::Damaged)?;
        // Magic, version and checksum have these offsets in every version.
        let version = u32_at(copy, 8);
        if version != u32::from(FORMAT_VERSION) {
            return Err(SegmentHeaderError::Version(version));
        }
        let mut cluster = [0; 16];
        cluster.copy_from_slice(&copy[16..32]);
        Ok(Self {
            identity: Identity {
                cluster: u128::from_le_bytes(cluster),
                node: NodeId::new(u32_at(copy, 32)),
                core: u32_at(copy, 36),
            },
            number: u64_at(copy, 40),
            salt: u64_at(copy, 48),
            first_lsn: Lsn(u64_at(copy, 56)),
            segment_bytes: u64_at(copy, 64),
        })
    }
}

/// The header of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchHeader {
    pub(crate) salt: u64,
    pub(crate) lsn: Lsn,
    /// The watermark: everything before this position was durable when the batch was sealed.
    pub(crate) durable: Lsn,
    /// Start of the batch before this one; [`Lsn::ZERO`] for the first batch of the log.
    pub(crate) prev: Lsn,
    /// Bytes used, with this header and without the padding to whole blocks.
    pub(crate) len: u32,
    pub(crate) count: u32,
    /// CRC32C over the checksums of all record headers, in order.
    pub(crate) records_crc: u32,
}

impl BatchHeader {
    pub(crate) fn encode(&self, out: &mut [u8; BATCH_HEADER_BYTES]) {
        *out = [0; BATCH_HEADER_BYTES];
        put_u32(out, 0, BATCH_MAGIC);
        put_u16(out, 4, FORMAT_VERSION);
        put_u64(out, 8, self.salt);
        put_u64(out, 16, self.lsn.get());
        put_u64(out, 24, self.durable.get());
        put_u64(out, 32, self.prev.get());
        put_u32(out, 40, self.len);
        put_u32(out, 44, self.count);
        put_u32(out, 48, self.records_crc);
        let crc = coracle_crc::crc32c(&out[..BATCH_HEADER_BYTES - 4]);
        put_u32(out, BATCH_HEADER_BYTES - 4, crc);
    }

    /// Reads the header of a batch whose salt and position are not known.
    pub(crate) fn decode_anywhere(bytes: &[u8]) -> Option<Self> {
        let head = bytes.first_chunk::<BATCH_HEADER_BYTES>()?;
        Self::decode(bytes, u64_at(head, 8), Lsn(u64_at(head, 16)))
    }

    /// Reads the header of a batch that must be at `lsn` in a segment with this salt.
    pub(crate) fn decode(bytes: &[u8], salt: u64, lsn: Lsn) -> Option<Self> {
        let bytes = bytes.first_chunk::<BATCH_HEADER_BYTES>()?;
        // Cheap tests first: a scan over stale bytes fails there.
        if u32_at(bytes, 0) != BATCH_MAGIC
            || u64_at(bytes, 8) != salt
            || u64_at(bytes, 16) != lsn.get()
            || u16_at(bytes, 4) != FORMAT_VERSION
            || u32_at(bytes, BATCH_HEADER_BYTES - 4)
                != coracle_crc::crc32c(&bytes[..BATCH_HEADER_BYTES - 4])
        {
            return None;
        }
        let header = Self {
            salt,
            lsn,
            durable: Lsn(u64_at(bytes, 24)),
            prev: Lsn(u64_at(bytes, 32)),
            len: u32_at(bytes, 40),
            count: u32_at(bytes, 44),
            records_crc: u32_at(bytes, 48),
        };
        (header.len as usize >= BATCH_HEADER_BYTES && header.durable <= lsn && header.prev < lsn)
            .then_some(header)
    }
}

/// Seed of the record header checksums of one batch. It makes a record valid in that batch only.
pub(crate) fn record_seed(salt: u64, lsn: Lsn) -> u32 {
    let mut position = [0; 16];
    put_u64(&mut position, 0, salt);
    put_u64(&mut position, 8, lsn.get());
    coracle_crc::crc32c(&position)
}

/// The kind of a record, with everything but its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordKind {
    Entry {
        kind: EntryKind,
        position: LogPosition,
    },
    HardState(HardState, Incarnation),
    State,
    /// Log compaction: the group's log starts after `base`. With `restart`, the log had another
    /// term there or ended before it, so all older entries are void.
    Purge {
        base: LogPosition,
        restart: bool,
    },
    /// All older records of the group are void. Holds the group's term and vote from here on.
    Reset(HardState, Incarnation),
    Value,
    /// The log proper starts with this segment; older ones are kept for their values only. The
    /// first record of each segment; it belongs to no group and has no number.
    LogStart {
        segment: u64,
    },
    /// Copies of the record headers of the batches from the one at `from` up to this one: see
    /// `log/header_copies.rs`. The last record of each batch; it belongs to no group and has no
    /// number. Without `whole` the batch before this one had too many records to repeat.
    HeaderCopies {
        from: Lsn,
        whole: bool,
    },
}

impl RecordKind {
    /// Encodes the kind as a kind byte, a detail byte and two numbers.
    #[inline]
    pub(crate) const fn to_raw(self) -> (u8, u8, u64, u64) {
        match self {
            Self::Entry { kind, position } => {
                (KIND_ENTRY, entry_kind_byte(kind), position.term.get(), position.index.get())
            }
            Self::HardState(state, of) => hard_state_to_raw(KIND_HARD_STATE, state, of),
            Self::Reset(state, of) => hard_state_to_raw(KIND_RESET, state, of),
            Self::State => (KIND_STATE, 0, 0, 0),
            Self::Purge { base, restart } => {
                (KIND_PURGE, restart as u8, base.term.get(), base.index.get())
            }
            Self::Value => (KIND_VALUE, 0, 0, 0),
            Self::LogStart { segment } => (KIND_LOG_START, 0, 0, segment),
            Self::HeaderCopies { from, whole } => (KIND_HEADER_COPIES, whole as u8, 0, from.get()),
        }
    }

    /// Decodes the result of [`RecordKind::to_raw`]; `None` if it is invalid.
    pub(crate) fn from_raw((kind, detail, term, index): (u8, u8, u64, u64)) -> Option<Self> {
        let position = LogPosition { term: Term::new(term), index: LogIndex::new(index) };
        let incarnation = Incarnation::new((index >> 32) as u32);
        Some(match (kind, detail) {
            (KIND_ENTRY, detail) => Self::Entry { kind: entry_kind_of_byte(detail)?, position },
            (KIND_HARD_STATE, detail) => {
                Self::HardState(hard_state_of_raw(detail, term, index as u32)?, incarnation)
            }
            (KIND_RESET, detail) => {
                Self::Reset(hard_state_of_raw(detail, term, index as u32)?, incarnation)
            }
            (KIND_STATE, 0) => Self::State,
            (KIND_PURGE, detail @ 0..=1) => Self::Purge { base: position, restart: detail == 1 },
            (KIND_VALUE, 0) => Self::Value,
            (KIND_LOG_START, 0) => Self::LogStart { segment: index },
            (KIND_HEADER_COPIES, detail @ 0..=1) => {
                Self::HeaderCopies { from: Lsn(index), whole: detail == 1 }
            }
            _ => return None,
        })
    }

    /// Whether the record is about the log itself and belongs to no group.
    pub(crate) const fn is_internal(&self) -> bool {
        matches!(self, Self::LogStart { .. } | Self::HeaderCopies { .. })
    }
}

/// The header of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    pub(crate) group: GroupId,
    /// Sequence number within the group, from 1; a gap reveals a lost record.
    pub(crate) seq: u64,
    pub(crate) kind: RecordKind,
    pub(crate) payload_len: u32,
    pub(crate) payload_crc: u32,
    /// Offset of the record in its batch.
    pub(crate) offset: u32,
}

impl RecordHeader {
    /// Writes the header and returns its checksum.
    #[inline]
    pub(crate) fn encode(&self, seed: u32, out: &mut [u8; RECORD_HEADER_BYTES]) -> u32 {
        let (kind, detail, term, index) = self.kind.to_raw();
        put_u16(out, 0, RECORD_MAGIC);
        out[2] = kind;
        out[3] = detail;
        put_u32(out, 4, self.group.get());
        put_u64(out, 8, self.seq);
        put_u64(out, 16, term);
        put_u64(out, 24, index);
        put_u32(out, 32, self.payload_len);
        put_u32(out, 36, self.payload_crc);
        put_u32(out, 40, self.offset);
        let crc = coracle_crc::crc32c_append(seed, &out[..RECORD_HEADER_BYTES - 4]);
        put_u32(out, RECORD_HEADER_BYTES - 4, crc);
        crc
    }

    /// Reads the header of a record that must be at `offset` of a batch with this seed.
    pub(crate) fn decode(bytes: &[u8], seed: u32, offset: usize) -> Option<Self> {
        let bytes = bytes.first_chunk::<RECORD_HEADER_BYTES>()?;
        let crc = u32_at(bytes, RECORD_HEADER_BYTES - 4);
        if u16_at(bytes, 0) != RECORD_MAGIC
            || u32_at(bytes, 40) as usize != offset
            || crc != coracle_crc::crc32c_append(seed, &bytes[..RECORD_HEADER_BYTES - 4])
        {
            return None;
        }
        let raw = (bytes[2], bytes[3], u64_at(bytes, 16), u64_at(bytes, 24));
        let kind = RecordKind::from_raw(raw)?;
        Some(Self {
            group: GroupId::new(u32_at(bytes, 4)),
            seq: u64_at(bytes, 8),
            kind,
            payload_len: u32_at(bytes, 32),
            payload_crc: u32_at(bytes, 36),
            offset: u32_at(bytes, 40),
        })
    }

    /// The offset in its batch that a record claims to have. [`RecordHeader::decode`] must confirm
    /// it with the seed of that batch.
    pub(crate) fn claimed_offset(bytes: &[u8]) -> Option<usize> {
        let bytes = bytes.first_chunk::<RECORD_HEADER_BYTES>()?;
        (u16_at(bytes, 0) == RECORD_MAGIC).then(|| u32_at(bytes, 40) as usize)
    }

    /// Length of the record, with its padding.
    pub(crate) const fn record_bytes(&self) -> usize {
        record_bytes(self.payload_len as usize)
    }

    /// Converts to the public record type; `None` if it is [internal](RecordKind::is_internal).
    pub(crate) fn to_record(self, payload: &[u8]) -> Option<Record> {
        let group = self.group;
        let owned = |payload: &[u8]| Payload::new(payload, self.payload_crc);
        Some(match self.kind {
            RecordKind::Entry { kind, position } => Record::Entry {
                group,
                entry: Entry {
                    term: position.term,
                    index: position.index,
                    kind,
                    payload: owned(payload),
                },
            },
            RecordKind::HardState(hard_state, _) => Record::HardState { group, hard_state },
            RecordKind::Reset(hard_state, incarnation) => {
                Record::Reset { group, hard_state, incarnation }
            }
            RecordKind::State => Record::State { group, payload: owned(payload) },
            RecordKind::Purge { base, .. } => Record::Purge { group, base },
            RecordKind::Value => Record::Value { group, payload: owned(payload) },
            RecordKind::LogStart { .. } | RecordKind::HeaderCopies { .. } => return None,
        })
    }
}

const fn hard_state_to_raw(
    kind: u8,
    HardState { term, vote }: HardState,
    incarnation: Incarnation,
) -> (u8, u8, u64, u64) {
    let upper = (incarnation.get() as u64) << 32;
    match vote {
        Some(vote) => (kind, 1, term.get(), upper | vote.get() as u64),
        None => (kind, 0, term.get(), upper),
    }
}

fn hard_state_of_raw(detail: u8, term: u64, vote: u32) -> Option<HardState> {
    let vote = match detail {
        0 => None,
        1 => Some(NodeId::new(vote)),
        _ => return None,
    };
    Some(HardState { term: Term::new(term), vote })
}

const fn entry_kind_byte(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Empty => 1,
        EntryKind::Command => 2,
        EntryKind::Membership => 3,
    }
}

const fn entry_kind_of_byte(byte: u8) -> Option<EntryKind> {
    match byte {
        1 => Some(EntryKind::Empty),
        2 => Some(EntryKind::Command),
        3 => Some(EntryKind::Membership),
        _ => None,
    }
}

#[inline]
pub(crate) fn put_u16(out: &mut [u8], at: usize, value: u16) {
    put(out, at, value.to_le_bytes());
}

#[inline]
pub(crate) fn put_u32(out: &mut [u8], at: usize, value: u32) {
    put(out, at, value.to_le_bytes());
}

#[inline]
pub(crate) fn put_u64(out: &mut [u8], at: usize, value: u64) {
    put(out, at, value.to_le_bytes());
}

/// A copy of a slice is a call of `memcpy`, unless both happen to be in one codegen unit.
#[inline]
fn put<const N: usize>(out: &mut [u8], at: usize, bytes: [u8; N]) {
    *out[at..].first_chunk_mut().expect("a field is inside its header") = bytes;
}

pub(crate) fn u16_at<const N: usize>(bytes: &[u8; N], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}

#[inline]
pub(crate) fn u32_at<const N: usize>(bytes: &[u8; N], at: usize) -> u32 {
    let mut raw = [0; 4];
    raw.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(raw)
}

#[inline]
pub(crate) fn u64_at<const N: usize>(bytes: &[u8; N], at: usize) -> u64 {
    let mut raw = [0; 8];
    raw.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(raw)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With incarnation 0 the fields are those that older versions write.
    #[test]
    fn an_incarnation_is_the_upper_half_of_the_vote_field() {
        let cases =
            [(Some(3), 0, 1, 3), (Some(3), 9, 1, 0x9_0000_0003), (None, 9, 0, 0x9_0000_0000)];
        for (vote, incarnation, detail, field) in cases {
            let state = HardState { term: Term::new(7), vote: vote.map(NodeId::new) };
            let of = Incarnation::new(incarnation);
            for (kind, byte) in
                [(RecordKind::HardState(state, of), 2), (RecordKind::Reset(state, of), 5)]
            {
                assert_eq!(kind.to_raw(), (byte, detail, 7, field));
                assert_eq!(RecordKind::from_raw(kind.to_raw()), Some(kind));
            }
        }
    }

    #[test]
    fn only_one_spelling_of_a_segment_name_counts() {
        let cases = [
            ("0000000007.seg", Some(7)),
            ("7.seg", None),
            ("+000000007.seg", None),
            ("0000000007.tmp", None),
            ("4294967295.seg", Some(u64::from(u32::MAX))),
            ("4294967296.seg", None),
            ("12345678901.seg", None),
        ];
        for (name, want) in cases {
            assert_eq!(SegmentId::of_file_name(name).map(SegmentId::number), want, "{name}");
        }
    }
}
