//! The messages by which cores manage their cluster, and their encoding.

pub(super) mod message;
pub(super) mod report;
pub(super) mod split;
pub(super) mod verdict;
