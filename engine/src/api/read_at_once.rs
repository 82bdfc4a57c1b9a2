//! The result of a read that needs no turn.

use crate::Reply;

/// The answer of [`Core::read_at_once`](crate::Core::read_at_once).
#[derive(Debug)]
pub struct ReadAtOnce {
    /// It is no error, and shows only what is durable.
    pub reply: Reply,
    /// It has gone through elements of a collection, which may have taken a while.
    pub has_searched: bool,
}
