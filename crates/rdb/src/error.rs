//! Why bytes could not be decoded.

use std::{fmt, io};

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
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unsupported {
    /// The value of a key has this type of a module, such as `ReJSON-RL`.
    ModuleValue(String),
    /// What the module of this type keeps outside of keys, such as the definitions of indexes.
    ModuleData(String),
    /// What modules have attached to a key.
    KeyMetadata,
    /// A library of functions, which only an [`Entry`](crate::Entry) holds.
    Functions,
    /// The value of a key is an array.
    Array,
    /// Pending entries of a stream that `XNACK` has released, so that they have no consumer.
    ReleasedEntries,
    /// The ids by which a stream recognizes a repeated `XADD IDMP`.
    IdempotentIds,
    /// The node was receiving slots, so the dump has only some of their keys.
    SlotImport,
    /// The times that `EXPIREMEMBER` of KeyDB has given to members of a set, a sorted set or a hash
    /// in several pieces.
    MemberExpiry,
    /// The file is only one of those of a snapshot of Dragonfly.
    SnapshotPart,
    /// A type or opcode of a newer server, or of a fork.
    Type(u8),
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ModuleValue(name) => write!(f, "values of the module type {name}"),
            Self::ModuleData(name) => write!(f, "data of the module type {name} outside of keys"),
            Self::KeyMetadata => f.write_str("metadata that modules attach to keys"),
            Self::Functions => f.write_str("libraries of functions"),
            Self::Array => f.write_str("arrays"),
            Self::ReleasedEntries => f.write_str("pending entries that XNACK has released"),
            Self::IdempotentIds => f.write_str("the ids of XADD IDMP"),
            Self::SlotImport => f.write_str("dumps from the middle of a slot migration"),
            Self::MemberExpiry => {
                f.write_str("KeyDB's times of members of sets, sorted sets and large hashes")
            }
            Self::SnapshotPart => f.write_str("snapshots of Dragonfly in several files"),
            Self::Type(number) => write!(f, "the RDB type {number}"),
        }
    }
}
