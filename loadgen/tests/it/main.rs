//! Tests of the load generator against fake servers.

mod cluster;
mod collections;
mod common;
mod greeting;
mod load;
mod probe;
mod sessions;
mod show;
mod verify;
