//! The profile `failover`: workers that rely on redelivery, masters, slow nodes and slow disks.

pub(crate) mod jobs;
mod masters;
mod slowness;
mod workers;

use coracle_engine::{FailoverInput, Readiness};

/// The number of names that Sentinels have.
const MASTERS: usize = 2;

/// What each node says of itself.
pub(crate) fn input() -> FailoverInput {
    let mut input = FailoverInput::default();
    (input.readiness, input.master_count) = (Readiness::Ready, MASTERS);
    input
}
