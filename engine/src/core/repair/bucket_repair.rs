//! Repair of a bucket that cannot apply a command: the effect depends on bytes that are unreadable
//! here, and that the other replicas have changed since. A snapshot from the leader has the effect.

use coracle_raft::{GroupId, LogIndex, SendState};

use crate::core::context::Context;
use crate::core::leaders::leadership;

/// Ticks between a leader's attempts to become a follower. Followers ask at every tick, so one that
/// needs another bucket is heard before the leadership returns to it.
const SHED_TICKS: u64 = 8;

/// Asks for a snapshot while a bucket of the group needs one, or the replica `is_rebuilt`.
pub(in crate::core) fn tick_bucket_repair(ctx: &mut Context, id: GroupId, is_rebuilt: bool) {
    let group = &mut ctx.groups[id];
    let needed = group.blocked().first_snapshot_needed();
    group.raft.request_snapshot(needed.or_else(|| is_rebuilt.then_some(LogIndex::new(1))));
    if needed.is_none() || !group.leads() || !ctx.ticks.is_multiple_of(SHED_TICKS) {
        return;
    }
    // A follower in the middle of a snapshot cannot be handed the leadership, but can be elected.
    let has_successor = group.successors().any(|(_, it)| it.state == SendState::Replicate);
    if has_successor {
        leadership::shed_leadership(ctx, id);
    } else if group.holds_up_snapshot() {
        group.raft.stand_aside();
    }
}
