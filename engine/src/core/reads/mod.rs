//! Linearizable reads (`docs/internals/reads.md`): one ReadIndex round for all leaders of a core,
//! leases that make it unnecessary (thesis §6.4), one exchange for all followers, and reads that
//! span the shards of a core.

mod asks;
pub(super) mod follower_reads;
pub(super) mod leases;
pub(super) mod read_rounds;
pub(super) mod spanning_reads;
