//! The roles of a replica.

/// A replica's role in its term (Raft paper §5.1), including the PreVote phase (thesis §9.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Follows a leader or waits for one.
    Follower,
    /// Runs PreVote to learn whether it could win an election.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Is the leader of its term.
    Leader,
}
