//! Serialization of buckets: sections of checkpoints, and pieces of snapshots for other replicas.

pub(crate) mod consistency_state;
mod items;
pub(crate) mod pace;
pub(crate) mod pieces;
pub(crate) mod section;
pub(crate) mod state_queue;
