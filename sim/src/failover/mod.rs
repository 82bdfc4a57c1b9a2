//! The profile `failover`: workers that rely on redelivery, slow nodes, and slow disks everywhere.

pub(crate) mod jobs;
mod slowness;
mod workers;
