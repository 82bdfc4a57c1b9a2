//! Cluster management: configurations, membership changes, quiescence, and the links to other
//! cores.
//!
//! The controller stores configurations (`controller`), and nodes pass them on. A configuration
//! only states what is desired. The leader of each group changes its members step by step (`moves`,
//! `steps`), as fast as the receiving cores allow (`replica_admission`). Replicas are created and
//! deleted on a leader's word, never on that of a configuration (`replicas`). The controller also
//! stores the users and the settings (`gossip`).
//!
//! The only durable progress of a move is the group's membership. So a crash needs no cleanup, and
//! a newer configuration may arrive at any time.

pub(super) mod controller;
mod documents;
pub(super) mod failover;
pub(super) mod gossip;
mod level_gate;
pub(super) mod moves;
mod peers;
mod policy;
pub(super) mod quiescence;
mod reconfigure;
pub(super) mod replica_admission;
pub(super) mod replicas;
mod safety;
pub(super) mod slowness;
pub(super) mod split;
mod steps;
