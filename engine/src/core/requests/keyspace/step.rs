//! What commands on the whole keyspace ask of their core.

use coracle_raft::GroupId;

use crate::WallMillis;
use crate::command::Command;
use crate::request::{Origin, TaskOutcome};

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
