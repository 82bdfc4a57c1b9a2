//! The properties that the table declares for an operation. Routing, admission, sessions and
//! transactions go by these, and name no operation on keys.

use crate::command::signature::Signature;

/// Whether a command changes anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Goes through ReadIndex.
    Read,
    /// Goes through the log.
    Write,
}

/// Where an operation is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// On the replicas of its keys' bucket. If the keys are in several buckets, a coordinator
    /// executes it on copies of them.
    Shard,
    /// Always on a coordinator's copies of its keys. Only its result is logged.
    Coordinator,
    /// On all keys of a shard, or on all shards.
    Keyspace,
    /// Its arguments are commands that take effect together.
    Atomic,
    /// Its arguments are forwarded commands, which the leader executes one by one.
    Batch,
    /// A log entry of two-phase commit.
    TwoPhase,
    /// Any other entry or read that a core makes for itself.
    Internal,
}

/// How much an operation needs of the values that its keys have before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Old {
    /// Nothing: it is a blind write that replies `OK`, so the reply is sent at commit.
    Ignored,
    /// Existence, type, version and expiry.
    Metadata,
    /// Also the length, and the bytes of a value that is short enough to be in the index.
    Short,
    /// The bytes, for the reply only. A write loads them only if somebody needs its reply.
    Returned,
    /// The bytes, to compute with them. For a write, every replica loads them first.
    Bytes,
    /// The rows of a collection; the reply is short. On a coordinator also the bytes of a string.
    Rows,
    /// The same, and the reply holds elements, so it may be long.
    Elements,
}

/// How an operation makes the store larger. A full node refuses those that [add
/// data](Self::is_data), and takes `Bookkeeping` and `Deliveries` only up to a bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Growth {
    Never,
    /// Data that exists gets a time to live, or another key.
    Bookkeeping,
    /// A stream notes which consumer has which entries. Workers need that to remove any.
    Deliveries,
    /// The new value is about as long as the command at most.
    Replaces,
    /// The value grows by the length of the command at most.
    Appends,
    /// Its arguments are a key, an offset, and bytes to write there.
    AtOffset,
    /// Its arguments are a key and bit fields to write.
    AtFields,
    /// The value may become a dense HyperLogLog, however short the command is. Its old bytes decide
    /// whether it does.
    ToRegisters,
}

impl Growth {
    /// Whether it makes values longer, or new ones.
    pub(crate) const fn is_data(self) -> bool {
        !matches!(self, Self::Never | Self::Bookkeeping | Self::Deliveries)
    }
}

/// How the work of an operation depends on the lengths of its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cost {
    /// Not at all, or only by a copy that another limit bounds.
    Constant,
    /// The sum of the lengths counts against the work budget of a transaction.
    Linear,
    /// Their product does, and it runs on a worker thread.
    Quadratic,
    /// It goes through whole collections, so it runs on a worker thread.
    Heavy,
}

/// The properties that a row states in braces. None has a default.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Properties {
    pub(crate) access: Access,
    pub(crate) on: Role,
    pub(crate) old: Old,
    pub(crate) growth: Growth,
    pub(crate) cost: Cost,
    /// It may share a log entry with its neighbours in a pipeline (a mixed run): it means the same
    /// inside a transaction, and the length of its reply is known before it is executed.
    pub(crate) joins: bool,
}

impl Properties {
    /// The properties of an internal entry.
    pub(super) const fn of_entry(access: Access, on: Role, old: Old) -> Self {
        Self { access, on, old, growth: Growth::Never, cost: Cost::Constant, joins: false }
    }
}

/// All that the table says about an operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Definition {
    pub(super) properties: Properties,
    /// The arguments of the encoded command.
    pub(super) signature: Signature,
}

impl Definition {
    /// Fills the places of unused codes.
    pub(super) const UNUSED: Self = Self {
        properties: Properties::of_entry(Access::Read, Role::Internal, Old::Metadata),
        signature: Signature::of(&[]),
    };
}
