//! The flag bits in the header of an encoded command. They are stored in the log.
//!
//! A node ignores flags that it does not know, so a new option of an old command needs a new
//! operation, or a flag that is harmless to ignore.

/// Marks a command that depends on its timestamp. The leader replaces that with log time, if the
/// group has any. The expiry of such a command is a time to live, the expiry minus the timestamp,
/// and moves with the timestamp.
pub(crate) const TIMED: u8 = 1 << 7;

/// Marks a write that ends with a [`SessionTag`](super::SessionTag).
pub(super) const TAGGED: u8 = 1 << 6;

/// Flags of `Op::Set`.
pub(crate) mod set {
    /// Only if the key does not exist.
    pub(crate) const NX: u8 = 1;
    /// Only if the key exists.
    pub(crate) const XX: u8 = 2;
    /// Reply with the previous value.
    pub(crate) const GET: u8 = 4;
    /// Keep the time to live.
    pub(crate) const KEEP_TTL: u8 = 8;
    /// Reply with 1 or 0 (`SETNX`).
    pub(crate) const COUNT: u8 = 16;
    /// It is a `RESTORE`. With [`NX`], reply with `BUSYKEY` if the key exists.
    pub(crate) const BUSY: u8 = 32;
}

/// Flags of the conditional writes of strings, beside those of `Op::Set` up to [`set::KEEP_TTL`].
pub(crate) mod compare {
    /// Only if the value differs.
    pub(crate) const DIFFERS: u8 = 16;
    /// The digest of the value is compared.
    pub(crate) const DIGEST: u8 = 32;
    /// `Op::DelIf`, `Op::DelIfLong`: a key of another type gets `WRONGTYPE`, as in Valkey.
    pub(crate) const WRONG_TYPE: u8 = 1;
}

/// Flags of the writes that give fields a time, beside [`ORDERED`]. `Op::HExpire` has those of
/// `Op::Expire` too. Without [`TIMED`] the command gives no time.
pub(crate) mod field_time {
    /// `Op::HSetEx`: only if none of the fields exists.
    pub(crate) const ALL_NEW: u8 = 1;
    /// `Op::HSetEx`: only if all of them exist.
    pub(crate) const ALL_OLD: u8 = 2;
    /// `Op::HSetEx`: the fields keep their times.
    pub(crate) const KEEP: u8 = 4;
    /// `Op::HGetEx`: the fields lose their times.
    pub(crate) const PERSIST: u8 = 8;
    /// The time is a time to live, not a Unix time.
    pub(crate) const RELATIVE: u8 = 16;
}

/// Flag of `Op::ExpireFields`: the due fields that it leaves are hidden. On the part of a
/// transaction that only locks a key: its coordinator knows of hidden fields. Neither changes the
/// replicated state, so both are harmless to ignore.
pub(crate) const HIDES: u8 = 1;

/// Flags of `Op::Expire`.
pub(crate) mod expire {
    /// Only if the key has no expiry.
    pub(crate) const NX: u8 = 1;
    /// Only if the key has an expiry.
    pub(crate) const XX: u8 = 2;
    /// Only if the new expiry is later.
    pub(crate) const GT: u8 = 4;
    /// Only if the new expiry is earlier.
    pub(crate) const LT: u8 = 8;
}

/// Flags of `Op::GetEx`.
pub(crate) mod getex {
    /// Take the expiry away.
    pub(crate) const PERSIST: u8 = 1;
    /// Leave the expiry as it is. Only in a session, which saves the reply.
    pub(crate) const KEEP: u8 = 2;
}

/// Flags of `Op::Scan`.
pub(crate) mod scan {
    /// No key matches, because the `TYPE` option names a type that does not exist.
    pub(crate) const NOTHING: u8 = 1;
    /// The bits with the type that keys must have: 0 for any, otherwise its position in [`TYPES`],
    /// counted from 1.
    pub(crate) const TYPE: u8 = 7 << TYPE_SHIFT;
    const TYPE_SHIFT: u32 = 1;
    const TYPES: [&str; 6] = ["string", "hash", "list", "set", "zset", "stream"];

    /// The flags for the option `TYPE name`.
    pub(crate) fn of_type(name: &[u8]) -> u8 {
        let found = (1..).zip(TYPES).find(|(_, known)| name.eq_ignore_ascii_case(known.as_bytes()));
        found.map_or(NOTHING, |(number, _): (u8, _)| number << TYPE_SHIFT)
    }

    /// The type that keys must have, as `TYPE` names it.
    pub(crate) fn wanted_type(flags: u8) -> Option<&'static str> {
        TYPES.get(usize::from((flags & TYPE) >> TYPE_SHIFT).checked_sub(1)?).copied()
    }
}

/// Flag of `Op::Flush`: only the database of the header.
pub(crate) const ONE_DATABASE: u8 = 1;

/// Flags of `Op::Splice`, beside [`set::KEEP_TTL`].
pub(crate) mod splice {
    /// The bits with the kind of the collection.
    pub(crate) const KIND: u8 = 7;
    /// The edits begin with an empty collection, whatever the key holds.
    pub(crate) const REPLACES: u8 = 16;
    /// The edits add bytes, so a full node refuses them.
    pub(crate) const GROWS: u8 = 32;
}

/// Flags of `Op::Restore` and `Op::AppendPiece`.
pub(crate) mod restore {
    /// The bits with the kind of the collection, which is one of the next five.
    pub(crate) const KIND: u8 = 7;
    pub(crate) const HASH: u8 = 1;
    pub(crate) const LIST: u8 = 2;
    pub(crate) const SET: u8 = 3;
    pub(crate) const SORTED_SET: u8 = 4;
    pub(crate) const STREAM: u8 = 5;
    /// `Op::Restore`: also if the key exists.
    pub(crate) const REPLACE: u8 = 8;
    /// The fields of a hash come with their times. `Op::RestoreLarge` always has the flag.
    pub(crate) const FIELD_TIMES: u8 = 16;
}

/// Flags of the operations that pick random elements.
pub(crate) mod random {
    /// The client has given a count, and gets a list.
    pub(crate) const HAS_COUNT: u8 = 1;
    /// Each element comes with its value or score.
    pub(crate) const WITH_VALUES: u8 = 2;
}

/// Flags of the operations on hashes.
pub(crate) mod hash {
    /// `Op::HSet`: only fields that do not exist.
    pub(crate) const NX: u8 = 1;
    /// `Op::HSet`: reply with `OK`.
    pub(crate) const OK: u8 = 2;
    /// `Op::HGetAll`: reply with the fields.
    pub(crate) const FIELDS: u8 = 1;
    /// `Op::HGetAll`: reply with the values.
    pub(crate) const VALUES: u8 = 2;
    /// `Op::HScan`: reply without the values.
    pub(crate) const NO_VALUES: u8 = 1;
}

/// Flags of the operations on lists, beside [`random::HAS_COUNT`].
pub(crate) mod list {
    /// Elements are taken at the tail instead of the head.
    pub(crate) const FROM_TAIL: u8 = 2;
    /// Elements are added at the tail instead of the head.
    pub(crate) const TO_TAIL: u8 = 4;
    /// `Op::LPush`: only if the list exists.
    pub(crate) const IF_EXISTS: u8 = 8;
    /// `Op::LInsert`: after the pivot instead of before it.
    pub(crate) const AFTER: u8 = 16;
}

/// Flags of `Op::SCombine` and `Op::SStore`: one of them, or none for the intersection.
pub(crate) mod algebra {
    /// Members of any set.
    pub(crate) const UNION: u8 = 1;
    /// Members of the first set alone.
    pub(crate) const DIFFERENCE: u8 = 2;
}

/// Flags of `Op::Sort` and `Op::SortRo`.
pub(crate) mod sort {
    /// The last element comes first.
    pub(crate) const DESCENDING: u8 = 1;
    /// Elements are compared as bytes instead of numbers.
    pub(crate) const ALPHA: u8 = 2;
    /// Elements keep the order of their collection.
    pub(crate) const UNSORTED: u8 = 4;
    /// A pattern names other keys.
    pub(crate) const PATTERNS: u8 = 8;
}

/// Flags of `Op::Ttl` and `Op::HTtl`.
pub(crate) mod ttl {
    /// In milliseconds instead of seconds.
    pub(crate) const MILLIS: u8 = 1;
    /// As Unix time instead of what remains.
    pub(crate) const ABSOLUTE: u8 = 2;
}

/// Flag of `Op::IncrByFloat`: both numbers are rounded to 17 decimal places. Log entries of earlier
/// releases lack the flag, and truncate them.
pub(crate) const ROUNDS: u8 = 1;

/// Flag of `Op::Dump`: a collection is dumped too. Log entries of earlier releases lack the flag,
/// and give an error. Each replica computes the reply that a session saves, so they must agree.
pub(crate) const ANY_TYPE: u8 = 1;

/// Flag of `Op::PfAdd`: the value stays sparse as long as in Redis. Log entries of earlier releases
/// lack the flag, and keep it sparse only while it fits into the index.
pub(crate) const STAYS_SPARSE: u8 = 1;

/// Flag of `Op::LTrim` and `Op::GetEx`: the key gets a new version even if the list keeps all its
/// elements, or the expiry is the same, so that `WATCH` notices it as in Redis. Log entries of
/// earlier releases lack the flag, and leave the version.
pub(crate) const TOUCHES: u8 = 4;

/// Flag of the operations of `Op::has_order`: a new field of a small hash comes last, and a small
/// set of integers is returned in ascending order. Log entries of earlier releases lack the flag,
/// and have both in the order of their cursors.
pub(crate) const ORDERED: u8 = 32;

/// Flag of `Op::BitField` and `Op::BitFieldRead`: reply with the only field, not with a list.
pub(crate) const SINGLE: u8 = 1;

/// Flags of `Op::BitCount` and `Op::BitPos`.
pub(crate) mod search {
    /// The range counts bits instead of bytes.
    pub(crate) const IN_BITS: u8 = 1;
    /// Look for a set bit.
    pub(crate) const ONE: u8 = 2;
    /// The client has given the end of the range, so no clear bits are assumed behind it.
    pub(crate) const HAS_END: u8 = 4;
}

/// Flags of `Op::Bitwise`: exactly one of them.
pub(crate) mod combine {
    /// Bits that are set in all sources.
    pub(crate) const AND: u8 = 1;
    /// Bits that are set in any source.
    pub(crate) const OR: u8 = 2;
    /// Bits that are set in an odd number of sources.
    pub(crate) const XOR: u8 = 4;
    /// Bits that are clear in the only source.
    pub(crate) const NOT: u8 = 8;
}

/// Flags of `Op::Describe`: exactly one of them.
pub(crate) mod describe {
    /// `OBJECT ENCODING`.
    pub(crate) const ENCODING: u8 = 1;
    /// `OBJECT REFCOUNT`.
    pub(crate) const REFCOUNT: u8 = 2;
    /// `OBJECT IDLETIME`.
    pub(crate) const IDLETIME: u8 = 4;
    /// `OBJECT FREQ`.
    pub(crate) const FREQ: u8 = 8;
    /// `MEMORY USAGE`.
    pub(crate) const USAGE: u8 = 16;
    /// The same as an estimate for Redis, in place of the memory here.
    pub(crate) const USAGE_IN_REDIS: u8 = USAGE | 32;
}

/// Flag of `Op::Rename`, `Op::RenameInSlot` and `Op::Copy`: do nothing if the destination exists.
pub(crate) const IF_ABSENT: u8 = 1;

/// Flags of the operations on streams.
pub(crate) mod stream {
    /// `Op::XAdd`, `Op::XTrim`: the threshold is the number of entries to keep.
    pub(crate) const MAX_LEN: u8 = 1;
    /// `Op::XAdd`, `Op::XTrim`: the threshold is the least id to keep.
    pub(crate) const MIN_ID: u8 = 2;
    /// `Op::XAdd`: do not create the stream.
    pub(crate) const ONLY_EXISTING: u8 = 4;
    /// `Op::XAdd`, `Op::XTrim`, `Op::XDelEx`, `Op::XAckDel`: the entries are no longer pending in
    /// any group.
    pub(crate) const DEL_REF: u8 = 8;
    /// The same four: only entries that all groups have read and acknowledged are removed.
    pub(crate) const ACKED: u8 = 16;
    /// `Op::XRange`: newest first.
    pub(crate) const REVERSE: u8 = 1;
    /// `Op::XRead`: in place of null, reply with the last id of each stream.
    pub(crate) const LAST_IDS: u8 = 4;
    /// `Op::XReadGroup`: new entries do not become pending.
    pub(crate) const NO_ACK: u8 = 2;
    /// `Op::XRead`, `Op::XReadGroup`: in place of meeting a limit, return the first entries.
    pub(crate) const PAGED: u8 = 8;
    /// `Op::XRead`: the id `+` asks for the last entry, and is no error.
    pub(crate) const LAST_ENTRY: u8 = 16;
    /// `Op::XPending`: reply with counts.
    pub(crate) const SUMMARY: u8 = 1;
    /// `Op::XAutoClaim`: reply with ids, and count no delivery.
    pub(crate) const JUST_ID: u8 = 1;
    /// `XGROUP CREATE`.
    pub(crate) const CREATE: u8 = 1;
    /// `XGROUP SETID`.
    pub(crate) const SET_ID: u8 = 2;
    /// `XGROUP DESTROY`.
    pub(crate) const DESTROY: u8 = 4;
    /// `XGROUP CREATECONSUMER`.
    pub(crate) const CREATE_CONSUMER: u8 = 8;
    /// `XGROUP DELCONSUMER`.
    pub(crate) const DELETE_CONSUMER: u8 = 16;
    /// `XGROUP CREATE`: create a missing stream.
    pub(crate) const MAKE_STREAM: u8 = 32;
}

/// Flags of `Op::ZAdd`.
pub(crate) mod zadd {
    /// Only members that do not exist.
    pub(crate) const NX: u8 = 1;
    /// Only members that exist.
    pub(crate) const XX: u8 = 2;
    /// Change a score only to a greater one.
    pub(crate) const GT: u8 = 4;
    /// Change a score only to a lesser one.
    pub(crate) const LT: u8 = 8;
    /// Count changed members too.
    pub(crate) const CH: u8 = 16;
    /// Add to the score of the only member, and reply with the sum.
    pub(crate) const INCR: u8 = 32;
}

/// Flags of the ranks, ranges and pops of sorted sets.
pub(crate) mod zset {
    /// Begin at the highest score.
    pub(crate) const REV: u8 = 1;
    /// Reply with the scores too.
    pub(crate) const WITH_SCORES: u8 = 2;
    /// Reply with the only pair, not with a list of pairs.
    pub(crate) const SINGLE: u8 = 4;
}

/// Flags of `Op::ZCombine` and `Op::ZCombineStore`. Without any, it is a union with sums.
pub(crate) mod zcombine {
    /// The intersection.
    pub(crate) const INTER: u8 = 1;
    /// The difference.
    pub(crate) const DIFF: u8 = 2;
    /// A member gets its least score.
    pub(crate) const MIN: u8 = 4;
    /// A member gets its greatest score.
    pub(crate) const MAX: u8 = 8;
    /// Reply with the scores too.
    pub(crate) const WITH_SCORES: u8 = 16;
}

/// Flags of `Op::Lcs`.
pub(crate) mod lcs {
    /// Reply with the length.
    pub(crate) const LEN: u8 = 1;
    /// Reply with the positions of the matches.
    pub(crate) const IDX: u8 = 2;
    /// Add its length to each match.
    pub(crate) const WITH_MATCH_LEN: u8 = 4;
}
