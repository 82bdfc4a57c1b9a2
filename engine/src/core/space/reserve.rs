//! The memory that producers of jobs and moves leave free, so that workers can go on.

use crate::core::context::Context;

/// The reserve for workers is one of so many parts of the budget.
const RESERVE_PARTS: u64 = 8;
/// The least reserve. Workers that connect add a few megabytes of overhead, and the budget shrinks
/// by as much.
const RESERVE_BYTES_MIN: u64 = 8 << 20;
/// The least reserve takes nothing of this much, which is the smallest budget of a node.
const UNRESERVED_BYTES: u64 = 12 << 20;

#[inline]
pub(super) fn reserve_bytes(capacity_bytes: u64) -> u64 {
    let least = capacity_bytes.saturating_sub(UNRESERVED_BYTES).min(RESERVE_BYTES_MIN);
    least.max(capacity_bytes / RESERVE_PARTS)
}

/// The memory that a move leaves free if it leaves room: the reserve for workers, and half as much
/// again for the growth of the data.
pub(in crate::core) fn margin_bytes(ctx: &Context) -> u64 {
    let budget = ctx.config.memory_budget_bytes as u64;
    reserve_bytes(ctx.memory_reports.capacity_bytes.unwrap_or(budget)) / 2 * 3
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An eighth of 24 MiB was gone when Celery's workers had connected, and they exited.
    #[test]
    fn a_small_node_reserves_more_than_an_eighth() {
        for (capacity, want) in [(8, 1), (18, 6), (24, 8), (64, 8), (800, 100)] {
            assert_eq!(reserve_bytes(capacity << 20), want << 20, "{capacity} MiB");
        }
    }
}
