//! An internal crate of the `coracle` binary: cluster configurations and shard placement.
//!
//! ```
//! use coracle_control::{Change, Configuration, FeatureLevel, Node};
//!
//! let ports = Node { plain_port: 6379, core_port: 7110, peer_port: 7210, ..Node::default() };
//! let nodes = (1..=4).map(|id| (id, Node { host: format!("node{id}"), ..ports.clone() }));
//! let (cores, buckets, shards) = (1, 1024, 8);
//! let mut first = Configuration::first(nodes.collect(), cores, buckets, shards);
//! first.level = FeatureLevel::NEWEST;
//! assert_eq!(first.replicas(0), [1, 2, 3]);
//!
//! let next = first.changed(&Change::Move { shard: 0, set: 2 })?;
//! assert_eq!(next.replicas(0), [2, 3, 4]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! In: a [`Configuration`] and a [`Change`]. Out: the next configuration, or an error. No sockets,
//! files, clocks or randomness. Whoever requests a change computes its result, and only the result
//! is stored, so nodes of different versions cannot disagree about balancing.
//!
//! Not here: storing configurations and moving shards (`engine`), the command line (`node`).

#![forbid(unsafe_code)]

mod assignment;
mod balance;
mod change;
mod configuration;
mod cores;
mod grouping;
mod leaders;
mod level;
mod load;
mod plan;
mod policy;
mod replication;
mod report;
mod safety;
mod sets;
mod summary;

pub use change::{Change, ChangeError};
pub use configuration::{
    ALIVE_SECONDS, Configuration, Founders, InvalidConfiguration, LeaderPin, Loading, Node,
    NodeState, Policy, Role, Start,
};
pub use grouping::Grouping;
pub use level::FeatureLevel;
pub use load::{CoreLoad, ShardLoad};
pub use plan::{Balance, Burden, Relief, ShardCost};
pub use policy::Decision;
pub use replication::{InvalidReplicationFactor, ReplicationFactor, may_fail};
pub use report::{CoreReport, Obstacle, Resources, ShardReport, VoterReport};
pub use safety::Safety;
