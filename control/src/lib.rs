//! Configurations of a cluster, and how one follows from another.
//!
//! In: a [`Configuration`] and a [`Change`]. Out: the next configuration, or why there is none.
//! No sockets, files, clocks or randomness. Whoever asks for a change computes its result, and
//! only the result is stored, so nodes of different versions cannot disagree about balancing.
//!
//! Not here: storing configurations and moving shards (`engine`), the command line (`node`).

#![forbid(unsafe_code)]

mod assignment;
mod balance;
mod change;
mod configuration;
mod policy;
mod report;
mod sets;

pub use change::{Change, ChangeError};
pub use configuration::{
    ALIVE_SECONDS, Configuration, Founders, InvalidConfiguration, Node, NodeState, Policy, Role,
    Start,
};
pub use report::{CoreReport, Obstacle, Resources, ShardReport};
