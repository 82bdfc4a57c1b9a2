//! The rounds that confirm leaders for reads, and the leases that they bring.

mod asks;
pub(super) mod lease;
pub(super) mod read_rounds;
