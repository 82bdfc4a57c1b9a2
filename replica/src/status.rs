//! What a member says about itself.

/// One member's view of the cluster. It may lag behind the leader's.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// This member.
    pub id: u32,
    /// Its role.
    pub role: Role,
    /// The leader, if it knows one.
    pub leader: Option<u32>,
    /// Its Raft term.
    pub term: u64,
    /// The last entry known to be committed.
    pub commit_index: u64,
    /// The last entry that is applied here.
    pub applied_index: u64,
    /// The last entry that its snapshot covers; 0 without one.
    pub snapshot_index: u64,
    /// Size of the log's files, including those made ahead.
    pub log_bytes: u64,
    /// All members, by ascending id.
    pub members: Vec<MemberStatus>,
}

/// What a member is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// It has no vote yet: it waits for the other founders, waits to be added, or catches up.
    Joining,
    /// It follows a leader, or waits for one.
    Follower,
    /// It asks for votes.
    Candidate,
    /// It leads.
    Leader,
}

/// One member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberStatus {
    /// Its id.
    pub id: u32,
    /// Its address, as last heard.
    pub address: String,
    /// False while it is being added.
    pub is_voter: bool,
    /// Why this member cannot work with it, such as a failed connection or another secret.
    pub problem: Option<String>,
}
