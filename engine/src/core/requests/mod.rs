//! The path of a client's command: ordering within its pipeline, routing to the leader, forwarding
//! to other nodes, retries after a leader change, and commands on the whole keyspace.
//!
//! Not here: what a command does (`execute`), and transactions across buckets (`coordinator`).

mod back_pressure;
pub(super) mod deposed;
pub(super) mod forward;
pub(super) mod forwarded_batch;
mod held_commands;
pub(super) mod keyspace;
pub(super) mod leader_change;
mod mixed_run;
mod moved_jobs;
mod outcomes;
pub(super) mod pipeline;
mod resolution;
mod route;
mod scan_coverage;
pub(super) mod tagged_writes;
