//! The input of a connection, from the received bytes to its commands.

pub(super) mod buffer;
pub(super) mod parsing;
