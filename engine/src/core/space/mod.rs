//! What the disk and the memory of a core hold, and backpressure when one of them fills up.

pub(super) mod disk_space;
pub(super) mod large_turns;
pub(super) mod log_release;
pub(crate) mod memory;
pub(super) mod overdraft;
pub(super) mod reserve;
