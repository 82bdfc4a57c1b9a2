//! End-to-end tests: the `coracle` binary as real processes, on loopback ports and a real disk.

mod amnesia;
mod bad_input;
mod clocks;
mod commands;
mod common;
mod compose;
mod ctl;
mod ctl_cluster;
mod demo;
mod dynamic;
mod exactly_once;
mod failover;
#[cfg(feature = "failpoints")]
mod failpoints;
mod faults;
mod full_disk;
mod history;
mod keyless;
mod keyspace;
mod leases;
mod like_redis;
mod links;
mod log_size;
mod memory;
mod monitoring;
mod old_data;
mod old_peers;
mod once;
mod outage;
mod pipelines;
mod readme;
mod repair;
mod scripts;
mod status;
mod transactions;
mod values;
