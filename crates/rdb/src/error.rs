//! Why bytes could not be decoded.

use std::io;

/// Why a payload or a file was refused. Only after [`Error::Io`] can another attempt succeed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The bytes were changed after they were written, or are no payload.
    #[error("the checksum is wrong")]
    Checksum,
    /// A newer server wrote it.
    #[error("RDB version {0} is newer than this version of Coracle")]
    Version(u16),
    /// The bytes break the rules of the format; the text says which.
    #[error("{0}")]
    Malformed(&'static str),
    /// The bytes end too early, or a length is wrong.
    #[error("{needed_bytes} more bytes should follow, but only {left_bytes} do")]
    Truncated {
        /// What a length or the format asks for, at least.
        needed_bytes: u64,
        /// What is there.
        left_bytes: u64,
    },
    /// The value of a payload is larger than the caller allows.
    #[error("the value is too large")]
    TooLarge,
    /// A [`Value`](crate::Value) cannot hold it. In a file, only if it cannot be passed over.
    #[error("Coracle does not support {0}")]
    Unsupported(Unsupported),
    /// The file does not begin like a dump; the text says what it seems to be.
    #[error("it is {0}")]
    NoDump(&'static str),
    /// Commands follow the dump: this is an append-only file with an RDB preamble.
    #[error("it is an append-only file, with commands behind the dump")]
    AppendOnly,
    /// The writes since this dump are in other files of its directory.
    #[error("it is only the base of an append-only file, and lacks all later writes")]
    AofBase,
    /// The file could not be read.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Something that Redis or Valkey can store, and a [`Value`](crate::Value) cannot hold.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Unsupported {
    /// The value of a key has this type of a module, such as `ReJSON-RL`.
    #[error("values of the module type {0}")]
    ModuleValue(String),
    /// What the module of this type keeps outside of keys, such as the definitions of indexes.
    #[error("data of the module type {0} outside of keys")]
    ModuleData(String),
    /// What modules have attached to a key.
    #[error("metadata that modules attach to keys")]
    KeyMetadata,
    /// A library of functions, which only an [`Entry`](crate::Entry) holds.
    #[error("libraries of functions")]
    Functions,
    /// The value of a key is an array.
    #[error("arrays")]
    Array,
    /// Pending entries of a stream that `XNACK` has released, so that they have no consumer.
    #[error("pending entries that XNACK has released")]
    ReleasedEntries,
    /// The ids by which a stream recognizes a repeated `XADD IDMP`.
    #[error("the ids of XADD IDMP")]
    IdempotentIds,
    /// The node was receiving slots, so the dump has only some of their keys.
    #[error("dumps from the middle of a slot migration")]
    SlotImport,
    /// The times that `EXPIREMEMBER` of KeyDB has given to members of a set, a sorted set or a hash
    /// in several pieces.
    #[error("KeyDB's times of members of sets, sorted sets and large hashes")]
    MemberExpiry,
    /// The file is only one of those of a snapshot of Dragonfly.
    #[error("snapshots of Dragonfly in several files")]
    SnapshotPart,
    /// A type or opcode of a newer server, or of a fork.
    #[error("the RDB type {0}")]
    Type(u8),
}
