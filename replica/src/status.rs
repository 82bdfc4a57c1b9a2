//! The status that a member reports: role, term, log indexes and members.

/// One member's view of the cluster. It may lag behind the leader's.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// This member's id.
    pub id: u32,
    /// This member's role.
    pub role: Role,
    /// The leader's id, if known.
    pub leader: Option<u32>,
    /// The current Raft term.
    pub term: u64,
    /// Index of the last entry known to be committed.
    pub commit_index: u64,
    /// Index of the last entry applied on this member.
    pub applied_index: u64,
    /// Index of the last entry that the snapshot covers; 0 without a snapshot.
    pub snapshot_index: u64,
    /// Size of the log segments, including preallocated ones.
    pub log_bytes: u64,
    /// All members, by ascending id.
    pub members: Vec<MemberStatus>,
}

/// The role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// Has no vote yet: waits for the other founders, waits to be added, or catches up.
    Joining,
    /// Follows a leader, or waits for one.
    Follower,
    /// Campaigns in an election.
    Candidate,
    /// Leads the cluster.
    Leader,
}

/// One member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The member's id.
    pub id: u32,
    /// The member's last known address.
    pub address: String,
    /// False while the member is a learner, during its addition.
    pub is_voter: bool,
    /// Why the reporting member cannot work with it, such as a failed connection or another secret.
    pub problem: Option<String>,
}
