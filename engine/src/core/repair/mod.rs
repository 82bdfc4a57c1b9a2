//! Detection and repair of damage: scrubbing, consistency checks between replicas, and fetching
//! unreadable values and log entries from other replicas.

pub(super) mod bucket_repair;
pub(super) mod consistency_check;
pub(super) mod entry_repair;
mod replica_query;
pub(super) mod scrub;
mod unrecoverable;
pub(super) mod value_lending;
pub(super) mod value_repair;
