//! Buckets as bytes: sections of checkpoints, and pieces that go to other replicas.

pub(crate) mod consistency_state;
pub(crate) mod pace;
pub(crate) mod pieces;
pub(crate) mod section;
pub(crate) mod state_queue;
