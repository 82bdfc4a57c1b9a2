//! What commands on the whole keyspace ask of their core.

use coracle_raft::GroupId;

use crate::command::Command;
use crate::core::context::Context;
use crate::request::{Origin, TaskOutcome};
use crate::{SlotId, WallMillis};

/// The core's next action for a command on the whole keyspace.
pub(in crate::core) enum Step {
    /// More answers are awaited.
    Wait,
    /// These groups are to be asked, for the command of this number.
    Ask {
        id: u64,
        at: WallMillis,
        parts: Vec<(GroupId, Command)>,
    },
    Done(Origin, TaskOutcome),
}

/// The slot by which a group is addressed.
pub(super) fn first_slot(ctx: &Context, group: GroupId) -> SlotId {
    SlotId::new(ctx.config.map.slots_of(group).start).expect("every group has a slot")
}
