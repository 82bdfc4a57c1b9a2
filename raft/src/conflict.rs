//! Conflicts: evidence that a replica has lost durable state without knowing it, as one does that
//! runs on an old copy of its disk. No loss, delay or duplication of messages causes one.

use crate::{LogIndex, NodeId};

/// A contradiction between this replica and another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Conflict {
    /// What was found.
    pub kind: ConflictKind,
    /// The other replica.
    pub node: NodeId,
    /// The last entry that was committed, or acknowledged.
    pub index: LogIndex,
}

/// The kinds of conflicts, and what the replica does about each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConflictKind {
    /// A leader lacks entries that are committed here. This replica keeps its log, and takes no
    /// further part. A restart forgets the commit index, so the driver must persist that.
    LeaderLacksEntries,
    /// A follower has committed entries that this leader lacks. It gets nothing more in this term,
    /// unless it returns on an empty disk.
    FollowerHasMore,
    /// A follower lacks entries that it has acknowledged to this leader, which sends them again.
    FollowerForgot,
}
