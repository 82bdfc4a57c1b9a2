//! Linearizable reads (`docs/internals/reads.md`): one ReadIndex round for all leaders of a core,
//! leases that make it unnecessary (thesis §6.4), one exchange for all followers, and reads that
//! span shards.

mod asks;
mod at_once;
pub(super) mod follower_reads;
pub(super) mod leases;
pub(super) mod open_shares;
pub(super) mod read_rounds;
mod reader;
mod share;
pub(super) mod spanning_reads;
mod split;
