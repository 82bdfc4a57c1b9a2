//! Tests of the public API of `coracle-control`.

mod changes;
mod common;
mod core_counts;
mod cores;
mod format;
mod grouping;
mod plan;
mod policy;
mod random;
mod replicas;
mod zones;
