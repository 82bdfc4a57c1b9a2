//! Linearizable reads: one ReadIndex round for all leaders of a core, and leader leases, which
//! make the round unnecessary (thesis §6.4).

pub(super) mod leases;
pub(super) mod read_rounds;
