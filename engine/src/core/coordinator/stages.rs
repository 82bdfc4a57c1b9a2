//! Where an attempt stands, what it has asked for, and why it fails.

use coracle_raft::GroupId;

use crate::SlotId;
use crate::command::Command;
use crate::core::coordinator::guard_state::Sequel;
use crate::core::coordinator::plan::ShardKeys;
use crate::request::TaskOutcome;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Locking,
    /// It waits for its locks in all shards together, by its age.
    LockingAtOnce,
    Fetching,
    Evaluating,
    Listing,
    /// The driver answers calls of its scripts.
    AskingNode,
    Verifying,
    Applying,
    Preparing,
    Deciding,
    /// The decision or a final prepare was not answered, and the deciding bucket is asked.
    Inquiring,
    /// Its command is refused, unless its session has a reply.
    Recalling,
    /// The leader of its shard executes the batch, or a sibling does.
    Delegating,
    /// It has no commands any more. Answers may still come.
    Over,
}

/// A request that is not answered yet.
#[derive(Debug)]
pub(super) enum Ask {
    Fetch {
        shard: ShardKeys,
        /// Those of the command.
        flags: u8,
    },
    Probe {
        key: Box<[u8]>,
        commands: Vec<Command>,
    },
    /// A read of the keyspace for the first command.
    Listing(Command),
    Guard(Sequel),
    /// A prepare, or an apply. `was_locked`: the shard has earlier locks of the attempt.
    Vote {
        slot: SlotId,
        was_locked: bool,
    },
    /// A request of the planner of a large command.
    Large(Command),
    /// A read that only shows that this core still leads a shard.
    Confirmation,
    Delegation {
        is_for_sibling: bool,
    },
    /// A decision, an inquiry or a recall.
    Outcome,
}

/// The reason why an attempt fails. Nothing is executed.
#[derive(Debug)]
pub(super) enum Failure {
    /// Other commands have changed or locked keys of this shard.
    Conflict(GroupId),
    /// An answer was lost, or the locks were.
    Aborted,
    /// With the error for the client.
    Refused(TaskOutcome),
}
