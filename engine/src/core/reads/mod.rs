//! Linearizable reads (`docs/internals/reads.md`): leases that make a round unnecessary (thesis
//! §6.4), reads on followers, and reads that span shards.
//!
//! Not here: the rounds themselves (`rounds`).

mod at_once;
pub(super) mod follower_reads;
pub(super) mod leases;
pub(super) mod open_shares;
mod reader;
mod share;
pub(super) mod spanning_reads;
mod split;
