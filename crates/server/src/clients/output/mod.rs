//! The output of a connection, from the replies and messages to the bytes of a send.

pub(super) mod large_replies;
mod muting;
pub(super) mod pushes;
mod replies;
pub(super) mod reply_queue;
pub(super) mod reservations;
