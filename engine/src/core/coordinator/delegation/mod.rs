//! A batch on one shard is *delegated* to the core that leads the shard, where the commands of all
//! nodes share one queue (`docs/internals/leader-execution.md`).
//!
//! The leader executes a prefix of the commands in one entry, which also holds their receipt, and
//! returns the others. If it returns all, the sender coordinates them itself.
//!
//! A batch on contended keys of several shards goes to a sibling in the same way, so that a node
//! has one queue for them. That needs no receipt.

mod answer;
mod leader;
mod open;
mod sender;

pub(super) use self::open::Delegations;
