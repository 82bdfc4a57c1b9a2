//! Raft consensus for one group, as a pure state machine.
//!
//! ```
//! use coracle_raft::{BatchSeq, Config, Drain, Membership, NodeId, Raft, Ready, Recovered, Role};
//!
//! // A group of one; `examples/counter.rs` has three.
//! let id = NodeId::new(1);
//! let empty = Recovered { membership: Membership::of_voters([id]), ..Recovered::default() };
//! let mut raft = Raft::new(Config::new(id, 42), empty);
//! raft.campaign();
//!
//! let (batch, mut ready) = (BatchSeq::new(1), Ready::default());
//! raft.drain(Drain::All, batch, &mut ready);
//! assert_eq!(raft.role(), Role::Candidate);
//! // Its vote counts once the driver has made `ready.hard_state` durable.
//! raft.persisted(batch);
//! assert_eq!(raft.role(), Role::Leader);
//! ```
//!
//! In: the methods of [`Raft`] (a tick, a peer message, a proposal, an I/O completion).
//! Out: [`Ready`], filled by [`Raft::drain`].
//! No sockets, files, clocks, threads or global randomness: same seed and inputs, same outputs.
//!
//! Driver contract: do everything in a [`Ready`] at once and in any order. What must wait for
//! the disk (votes, append acknowledgements, the leader counting itself) is held back here and
//! released by [`Raft::persisted`].
//!
//! Not here: keys and slots (`engine`), bytes on disk (`wal`), bytes on the wire (`net`).

#![forbid(unsafe_code)]

mod catch_up;
mod config;
mod conflict;
mod crc;
mod eager_commit;
mod election;
mod error;
mod followers;
mod forks;
mod invariants;
mod loads;
mod log;
mod membership;
mod membership_query;
mod message;
mod planted;
mod planting;
mod prefetch;
mod progress;
mod queue_ends;
mod quiescence;
mod quorum;
mod raft;
mod read;
mod ready;
mod record;
mod recovered;
mod recovery;
mod replication;
mod rng;
mod role;
mod short_list;
mod snapshot;
mod timing;
mod types;

pub use config::{Config, ConfigError};
pub use conflict::{Conflict, ConflictKind};
pub use error::{MembershipError, ProposeError, TransferError};
pub use membership::{InvalidMembership, Membership, MembershipChange};
pub use message::{AppendOutcome, Body, Message};
#[cfg(feature = "planted")]
pub use planted::plant;
pub use planted::{Bug, planted};
#[cfg(feature = "planted")]
pub use planting::{plant_named, planted_name};
pub use progress::{Progress, SendState};
pub use queue_ends::queue_ends;
pub use quorum::{VoteResult, majority_value, quorum_value, vote_result};
pub use raft::Raft;
pub use ready::{LoadRange, ReadState, Ready, SnapshotAck, SnapshotPiece};
pub use record::{Incarnation, LogLocation, Record};
pub use recovered::Recovered;
pub use role::Role;
pub use types::{
    BatchSeq, Drain, Entry, EntryKind, GroupId, HardState, LogIndex, LogPosition, NodeId, Payload,
    Term,
};
