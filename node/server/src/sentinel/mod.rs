//! The Sentinel port: the part of Redis Sentinel by which clients find their server
//! (`docs/failover.md`).
//!
//! Any node serves all keys, so each names itself, and one that is unfit closes its connections.
//! The port has a thread of its own, and reads only what the cores publish.
//!
//! Not here: what a node that is cut off does on its plain port (`clients::cut_off`).

mod commands;
mod port;
mod switches;
mod view;

pub(crate) use self::port::{SentinelPort, Withdrawal};
