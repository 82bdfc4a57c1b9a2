//! A deterministic simulator: the whole cluster in one thread, driven by a seed.
//!
//! Real `raft`, `engine`, `wal` and `net` code on a fake tick, network and disk. One seed gives one
//! run; a run that fails is replayed by its seed. See `crates/sim/FAULTS.md`.

#![forbid(unsafe_code)]

mod acquaintances;
mod arrival;
mod certainty;
mod certainty_samples;
pub mod checker;
mod client;
mod confirmation;
mod convergence;
mod corrupt_values;
mod delivery;
mod disk;
mod effects;
mod event;
mod failover;
mod faults;
mod full_disks;
mod growing_keys;
mod handshake;
pub mod history;
mod host;
mod incarnations;
pub mod invariants;
mod io;
mod key_events;
mod keyspace_ops;
mod leases;
mod lifecycle;
mod locks;
mod lost_disks;
mod lost_entries;
mod lost_files;
mod network;
mod observation;
mod operator;
mod orders;
mod phantom_key;
pub mod plan;
mod pops;
mod queue;
mod quorum_uptime;
mod quorums;
mod relaying;
pub mod report;
mod restores;
mod rng;
mod rollback;
mod roster;
pub mod run;
mod serializability;
mod session;
mod session_traffic;
mod splits;
mod storage;
pub mod trace;
mod traffic;
mod transactions;
mod trees;
mod upgrade;
mod values;
mod victim;
mod waits;
mod world;

pub use queue::Micros;
