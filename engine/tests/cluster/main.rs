//! Whole clusters in one thread, on the driver that the node has and on disks in memory.
//!
//! One binary, because each costs the time to link it. These are no unit tests of the engine: they
//! need the driver, and that needs the engine as everybody else sees it.

// All of this is test code, also what is in no function marked as a test.
#![allow(clippy::unwrap_used)]

mod all_or_nothing;
mod backlogs;
mod backups;
mod batches;
mod bits;
mod blocking;
mod carried_expiry;
mod checkpoint;
mod collections;
mod colocated;
mod commands;
mod connection_order;
mod core_counts;
mod cross_shard;
mod databases;
mod dead_jobs;
mod divergence;
mod divergent_moves;
mod eager_commits;
mod expiry;
mod failover;
mod faults;
mod field_expiry;
mod follower_reads;
mod growing_keys;
mod guards;
mod held_expiry;
mod held_upgrade;
mod hidden_fields;
mod holds;
mod hot_keys;
mod incarnations;
mod key_events;
mod keyspace;
mod lagging_replicas;
mod large_collections;
mod large_commands;
mod late_steps;
mod layout;
mod leader_execution;
mod leases;
mod left_behind;
mod levels;
mod limits;
mod lock_waits;
mod locked_reads;
mod logged_once;
mod long_keys;
mod lost;
mod masters;
mod memory;
mod mixed_runs;
mod moves;
mod nemesis;
mod one_round;
mod outcomes;
mod overdraft;
mod pace;
mod passes;
mod pipeline;
#[cfg(feature = "planted")]
mod planted;
mod previews;
mod push_order;
mod quiescence;
mod read_rounds;
mod rebuild;
mod redelivery;
mod refetch;
mod refusals;
mod repair;
mod reserve;
mod restore;
mod retries;
mod routing;
mod safety;
mod script_waits;
mod scrub;
mod sessions;
mod shared_batches;
mod shortcuts;
mod sibling_reads;
mod space;
mod split;
mod split_strings;
mod staged;
mod stalls;
mod steady_expiry;
mod storm;
mod strangers;
mod succession;
mod syncs;
mod transaction;
mod two_phase;
mod unapplied_expiry;
mod unix_time;
mod unreadable;
mod users;
mod values;
mod vanished_keys;
mod views;
mod wait;
mod wait_order;
mod watches;
mod whole;

/// The first fresh seed, if `cargo xtask soak` runs the tests.
fn soak_seed() -> Option<u64> {
    std::env::var("SOAK_SEED").ok().map(|seed| seed.parse().expect("SOAK_SEED is a number"))
}

/// The seeds of a long loop: `1..=last`, and in a soak run `1..=last_in_soak`.
fn seeds(last: u64, last_in_soak: u64) -> std::ops::RangeInclusive<u64> {
    1..=soak_seed().map_or(last, |_| last_in_soak)
}
