//! Errors of proposals, membership changes and leadership transfers.

use std::fmt;

use crate::{InvalidMembership, LogIndex, NodeId};

/// Why a proposal was refused. It was certainly not appended; the caller may retry every variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// This replica is not the leader; `hint` is the leader it heard from in this term.
    NotLeader {
        /// The leader to retry at, if known.
        hint: Option<NodeId>,
    },
    /// Uncommitted bytes reached the limit; back off until some commit.
    TooManyUncommitted {
        /// The limit.
        limit_bytes: usize,
    },
    /// A leadership transfer is in progress; retry at `to` in a moment.
    Transferring {
        /// The next leader.
        to: NodeId,
    },
}

impl fmt::Display for ProposeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { hint: Some(leader) } => write!(f, "not the leader; {leader} is"),
            Self::NotLeader { hint: None } => write!(f, "not the leader; none is known"),
            Self::TooManyUncommitted { limit_bytes } => {
                write!(f, "uncommitted entries reached {limit_bytes} bytes")
            }
            Self::Transferring { to } => write!(f, "leadership is being handed to {to}"),
        }
    }
}

impl std::error::Error for ProposeError {}

/// Why a membership change was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipError {
    /// Refused for a reason that applies to any proposal.
    Propose(ProposeError),
    /// An earlier change has not been applied yet; wait for it.
    InProgress {
        /// Index of that change's entry.
        at: LogIndex,
    },
    /// No entry of the leader's own term is committed yet; try again soon (Ongaro, raft-dev 2015).
    NoOwnCommit,
    /// The resulting membership would be invalid.
    Invalid(InvalidMembership),
    /// Entries were committed eagerly and are not durable yet; try again soon.
    Unsynced,
}

impl fmt::Display for MembershipError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Propose(error) => error.fmt(f),
            Self::InProgress { at } => write!(f, "the change at index {at} is not complete"),
            Self::Unsynced => f.write_str("committed entries are not durable yet"),
            Self::NoOwnCommit => write!(f, "the leader has not committed in its term yet"),
            Self::Invalid(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for MembershipError {}

/// Why a leadership transfer was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferError {
    /// This replica is not the leader.
    NotLeader,
    /// The target is this replica, or not a voter.
    NotAVoter(NodeId),
    /// Another transfer is under way; it ends within an election timeout.
    InProgress {
        /// The target of that transfer.
        to: NodeId,
    },
}

impl fmt::Display for TransferError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader => write!(f, "not the leader"),
            Self::NotAVoter(node) => write!(f, "{node} is not another voter of this group"),
            Self::InProgress { to } => write!(f, "leadership is already being handed to {to}"),
        }
    }
}

impl std::error::Error for TransferError {}
