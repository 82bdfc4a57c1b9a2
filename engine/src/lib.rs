//! The pure state machine of one Coracle core: many Raft groups, the key-value store, routing and
//! admission control.
//!
//! ```
//! use coracle_control::{Configuration, Node};
//! use coracle_engine::{ClusterMap, Core, CoreAddr, CoreConfig, CoreId, Recovery, SlotId};
//! use coracle_raft::NodeId;
//!
//! // One node with one core, 1024 buckets and four shards.
//! let configuration = Configuration::first([(1, Node::default())].into(), 1, 1024, 4);
//! let map = ClusterMap::of(configuration.into());
//! assert_eq!(map.group_of_slot(SlotId::of_key(b"foo")).get(), 2);
//!
//! // A core with an empty log, ready for a driver's calls of `handle` and `drain`.
//! let addr = CoreAddr { node: NodeId::new(1), core: CoreId(0) };
//! let core = Core::new(CoreConfig::new(addr, map.clone()), Recovery::new(map, addr));
//! assert_eq!(core.live_bytes(), 0);
//! ```
//!
//! In: [`Input`], one event at a time. Out: [`Effects`], drained once per turn.
//! No sockets, files, clocks, threads or global randomness: same seed and inputs, same outputs.
//!
//! Driver contract: everything in an [`Effects`] may be executed at once and in any order; every
//! ordering decision has been made inside.
//!
//! Modules import only those above them in this list:
//!
//! | module | what it is | must not |
//! |---|---|---|
//! | `ids`, `reply`, `config`, `sorted`, `events` | plain types | hold state |
//! | `command` | what clients can send | access a store |
//! | `values` | values as records of the log | know groups |
//! | `store` | the index of keys | know consensus |
//! | `execute` | what a command does to a bucket | know the caller |
//! | `snapshot` | a bucket as bytes | know a group |
//! | `backup` | a bucket as pages, and the client that reads them | know a group |
//! | `api`, `request` | inputs and effects; commands in flight, and their typed errors | |
//! | `group` | one Raft group | name `Core` |
//! | `recovery` | from records to groups | name `Core` |
//! | `core` | many groups, routing, maintenance | be imported by the others |
//!
//! Not here: consensus of one group (`raft`), bytes on disk (`wal`), bytes on the wire (`net`).

#![forbid(unsafe_code)]

mod api;
pub mod backup;
pub mod command;
mod config;
mod core;
mod events;
mod execute;
mod group;
mod ids;
pub mod planted;
mod recovery;
mod reply;
mod request;
mod snapshot;
mod sorted;
mod store;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod values;

pub use api::effects::{Effects, EventBatch, RoomRequest};
pub use api::failover::{
    FailoverInput, FailoverView, MASTERS_MAX, Master, REPLICA_CLIENTS_MAX, Readiness,
};
pub use api::job::{Exchange, Job, JobDone, WaitId};
pub use api::node_query::NodeQuery;
pub use api::peer::{EntriesAnswer, EntriesWanted, Forward, PeerMessage, ValueAnswer, ValueWanted};
pub use api::read_at_once::ReadAtOnce;
pub use api::short_scripts::{Declined, ShortRun, ShortScripts};
pub use api::signal::Signal;
pub use api::stats::{
    CoreStats, DatabaseStats, GroupDigest, GroupStatus, RedeliveryCounts, ShardKeys,
};
pub use api::{
    CheckpointWork, ClientId, Delivery, DiskCapacity, DiskRoom, DiskSpace, Divergence, Input,
    LogWriter, NewLeader, PipelineOrder, ReadMode, ReadValue, RepairNews, Request, ScanSegment,
    Token, Unblock, UpgradeConsent, Via,
};
pub use command::documents::{Document, StoredDocument};
pub use command::glob::matches_name;
#[cfg(feature = "tiny-limits")]
pub use command::tiny_limits::set_tiny_limits;
pub use config::{ConfigError, CoreConfig, LEASE_DRIFT_PERCENT, PROMISE_MS};
pub use coracle_control::FeatureLevel;
pub use coracle_raft::Drain;
pub use core::maintenance::defragmentation::Defragmentation;
pub use core::space::memory::MemoryBudget;
pub use core::{Barrier, Core, ReplySize, SpaceGauge, Stall};
pub use events::{EventClasses, EventFilter, EventName, EventReader, KeyEvent};
pub use execute::lookups::KeyLookups;
pub use execute::workspace::{ScriptRunner, Workspace};
pub use group::time::clocks::WallClocks;
pub use ids::cluster_map::{ClusterMap, MapError, NodeInfo};
pub use ids::database::Database;
pub use ids::{BucketId, CoreAddr, CoreId, SLOT_COUNT, SlotId, WallMillis};
pub use recovery::{Recovery, ReservedKeys, inspect, salvage};
pub use reply::{Outcome, Publication, Reply, Slice};
pub use snapshot::consistency_state::Standing;
pub use snapshot::section::SectionDraft;
pub use store::backlog::Backlog;
