//! Raft messages between the replicas of one group.

use crate::{Entry, LogIndex, LogPosition, NodeId, Payload, Term};

/// A message between two replicas of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Sender.
    pub from: NodeId,
    /// Receiver.
    pub to: NodeId,
    /// The sender's term. In a `PreVote` it is the term the sender would campaign in; in a granting
    /// `PreVoteResponse` it echoes that term; in a refusal it is the responder's own.
    pub term: Term,
    /// The content.
    pub body: Body,
}

/// The content of a [`Message`].
///
/// `round` numbers the leader's sends within its term. Every reply to a leader echoes the round
/// of the message it answers: an echo from a quorum proves that the sender still led when that
/// round was sent, which is all that ReadIndex (thesis §6.4) and CheckQuorum (§6.2) need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// PreVote request: would the receiver grant a vote? Changes no state there (thesis §9.6).
    PreVote {
        /// The candidate's last entry.
        last: LogPosition,
    },
    /// Answer to `PreVote`.
    PreVoteResponse {
        /// Whether a real vote would be given.
        granted: bool,
    },
    /// RequestVote (Raft paper §5.2, §5.4.1).
    Vote {
        /// The candidate's last entry.
        last: LogPosition,
        /// A leadership transfer started this election, so leader stickiness does not apply
        /// (thesis §4.2.3).
        transfer: bool,
    },
    /// Answer to `Vote`; sent only once the vote is on disk.
    VoteResponse {
        /// Whether the vote was given.
        granted: bool,
    },
    /// AppendEntries: the entries that follow `prev` (Raft paper §5.3). May be empty (a probe).
    Append {
        /// The entry before the first one sent.
        prev: LogPosition,
        /// The entries, contiguous from `prev.index + 1`.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: LogIndex,
        /// See [`Body`].
        round: u64,
    },
    /// Answer to `Append` and to a completed snapshot; sent only once the entries are on disk.
    AppendResponse {
        /// Whether the entries were accepted.
        outcome: AppendOutcome,
        /// Echo of the round.
        round: u64,
    },
    /// The leader's heartbeat; carries no entries.
    Heartbeat {
        /// The leader's commit index, capped at what the receiver is known to hold.
        commit: LogIndex,
        /// See [`Body`].
        round: u64,
    },
    /// Answer to `Heartbeat`. Not delayed by the disk: it promises nothing durable.
    HeartbeatResponse {
        /// Echo of the round.
        round: u64,
    },
    /// A follower asks for a read index (thesis §6.4). `context` is unique per asker and process.
    ReadIndex {
        /// The follower's id for this batch of reads.
        context: u64,
    },
    /// Answer to `ReadIndex`.
    ReadIndexResponse {
        /// The `context` of the request.
        context: u64,
        /// Reads may be served once this is applied; `None`: refused, ask again later.
        index: Option<LogIndex>,
    },
    /// Leadership transfer: the receiver starts an election at once (thesis §3.10).
    TimeoutNow,
    /// InstallSnapshot: one piece of a snapshot, for a follower that needs entries that are already
    /// compacted (paper §7).
    Snapshot {
        /// The receiver's log restarts after this entry once the last piece is in.
        base: LogPosition,
        /// Membership as of `base`, in this crate's encoding.
        membership: Payload,
        /// Number of this piece, from 0, within this transfer.
        piece: u64,
        /// Whether this is the last piece.
        done: bool,
        /// The piece, opaque here.
        payload: Payload,
        /// See [`Body`].
        round: u64,
    },
    /// Answer to `Snapshot`: pieces below `next_piece` of the transfer for `base` are on disk.
    SnapshotResponse {
        /// Identifies the transfer.
        base: LogPosition,
        /// The piece wanted next.
        next_piece: u64,
        /// Echo of the round.
        round: u64,
    },
    /// The sender has lost its persistent state and asks for the receiver's term. Its own is 0.
    Recovery,
    /// Answer to `Recovery`; sent only once the term is on disk.
    RecoveryResponse {
        /// Whether the sender's persistent state is intact. If not, its term is meaningless.
        knows: bool,
    },
    /// Asks whether the sender is a member; see [`crate::Raft::ask_membership`]. The term is
    /// unused.
    MembershipQuery {
        /// Random id of the query.
        context: u64,
        /// The sender has lost its persistent state.
        is_lost: bool,
    },
    /// Answer to `MembershipQuery`, once an entry that was appended after it is committed.
    MembershipAnswer {
        /// The `context` of the query.
        context: u64,
        /// Whether the asker is in the committed membership.
        is_member: bool,
    },
    /// A follower requests a snapshot although its log is long enough: it cannot read an entry that
    /// it has to apply, and no replica can supply it.
    SnapshotWanted {
        /// Index of the unreadable entry.
        first: LogIndex,
    },
}

/// A follower's result for an `Append`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOutcome {
    /// The follower's log durably matches the leader's up to and including `matched`.
    Accepted {
        /// The follower's match index.
        matched: LogIndex,
    },
    /// The follower has no entry at `prev`, or one of another term (Raft paper §5.3,
    /// "optimization").
    Rejected {
        /// `prev.index` of the rejected message, so that a stale rejection can be recognised.
        prev: LogIndex,
        /// The largest position at or before `prev` that may still match: the leader continues from
        /// the last entry of its own log whose term is at most this term.
        hint: LogPosition,
    },
}
