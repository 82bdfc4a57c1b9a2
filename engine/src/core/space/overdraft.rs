//! Bounds what a node whose memory is full still takes.
//!
//! Redis runs many writes at `maxmemory` that add to it, and workers need some of them to make
//! room. Without a bound they would get the node killed. It counts from the data at the first such
//! write, not from the budget, which an operator can set far below the data.

use coracle_raft::GroupId;

use crate::SlotId;
use crate::command::additions::Adds;
use crate::command::encoding::CommandView;
use crate::core::context::Context;
use crate::planted::{Bug, planted};

// The bounds, in eighths of the bytes that may be in flight. What workers need comes later, so that
// other clients cannot use it up.
const BOOKKEEPING_EIGHTHS: usize = 4;
const SCRIPT_EIGHTHS: usize = 8;
const DELIVERY_EIGHTHS: usize = 9;
/// For saved replies alone, so that no other write keeps a session from deleting.
const SESSION_EIGHTHS: usize = 4;

/// Whether a group with a replica on a full node takes a write that `adds` so much.
pub(in crate::core) fn admits(
    ctx: &mut Context,
    id: GroupId,
    write: &CommandView<'_>,
    adds: Adds,
) -> bool {
    let (now, eighth) = (*ctx.groups.totals(), ctx.config.inflight_bytes_max / 8);
    let base = *ctx.memory_reports.overdraft_base.get_or_insert(now);
    let saved = now.tables.saturating_sub(base.tables);
    if write.has_tag() && (write.returns_values() || saved >= SESSION_EIGHTHS * eighth) {
        return false;
    }
    let needs_no_time = |key: &[u8]| {
        let item = ctx.groups[id].store.bucket(SlotId::of_key(key)).and_then(|it| it.peek(key));
        item.is_none_or(|item| item.expires_at != 0)
    };
    let grown = now.memory.saturating_sub(base.memory);
    // A burst must not run through its own bound into the next one.
    let coming = grown + ctx.inflight_bytes() + write.bytes().len();
    match adds {
        Adds::Nothing => true,
        Adds::Bookkeeping | Adds::Deliveries if planted(Bug::BookkeepingUnbounded) => true,
        Adds::Bookkeeping => {
            coming < BOOKKEEPING_EIGHTHS * eighth || write.adds_only_times(needs_no_time)
        }
        Adds::Deliveries => grown < DELIVERY_EIGHTHS * eighth,
        Adds::Data => write.allows_oom() && coming < SCRIPT_EIGHTHS * eighth,
    }
}
