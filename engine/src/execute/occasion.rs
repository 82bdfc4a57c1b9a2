//! What a read depends on beside its command and the store.

use crate::store::{Item, LogClock};

/// The circumstances of a read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Occasion<'a> {
    pub(crate) now: LogClock,
    /// Differs from read to read, for random choices.
    pub(crate) seed: u64,
    /// The reply stays on this node.
    pub(crate) is_local: bool,
    /// For a fetch: a crash may undo what it shows.
    pub(crate) is_tentative: bool,
    /// For a fetch: what takes the place of keys, in their order.
    pub(crate) previews: &'a [(usize, Option<Item>)],
}
