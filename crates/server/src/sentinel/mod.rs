//! The Sentinel port: the part of Redis Sentinel by which clients find their server
//! (`docs/failover.md`).
//!
//! The engine appoints the masters. The port has a thread of its own, and names what a core has
//! published. If it knows no master, it closes its connections.
//!
//! Not here: what a node that is cut off does on its plain port (`clients::lifecycle::cut_off`).

mod commands;
mod events;
mod monitor;
mod port;
mod replies;
mod switches;
mod view;
mod waits;

pub(crate) use self::port::{SentinelPort, Withdrawal};
