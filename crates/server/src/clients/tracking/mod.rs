//! Client-side caching (Redis, "Client-side caching reference"; `docs/internals/key-events.md`). A
//! *tracker* is a connection with `CLIENT TRACKING ON`.
//!
//! | file | what it holds |
//! |---|---|
//! | `options` | the modes, and their parser |
//! | `tracker` | the state of one connection |
//! | `table` | which trackers of a core have read which keys, and want which prefixes |
//! | `commands` | `CLIENT TRACKING`, and the way of a tracker's commands to the engine |
//! | `invalidation` | from events to invalidations |

pub(super) mod commands;
mod invalidation;
pub(crate) mod options;
pub(crate) mod table;
pub(crate) mod tracker;
