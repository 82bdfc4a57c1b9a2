//! The memory that the clients of a core share.

pub(super) mod budget;
pub(super) mod gates;
mod sharing;
