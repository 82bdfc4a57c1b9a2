//! The profile `events`: every core follows the key events of all shards, and keeps a cache.

pub(crate) mod listener;
pub(crate) mod record;
mod traffic;
