//! Brings the key events of shards to the core whose clients want them
//! (`docs/internals/key-events.md`).
//!
//! `feed` is that core's end, and `source` the leader's.

mod api;
mod feed;
mod source;

pub use self::feed::Barrier;
pub(super) use self::feed::Feeds;
pub(super) use self::source::Source;
