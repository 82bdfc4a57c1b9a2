//! A command that waits for its reply.

use coracle_engine::Reply;
use coracle_engine::command::ReplyShape;
use coracle_net::resp::Protocol;

use super::large_replies::{Chunks, OnKeys};
use super::meter::Call;

/// A command that was taken, and whose reply is not in the output yet.
pub(super) struct Pending {
    pub(super) answer: Answer,
    pub(super) protocol: Protocol,
    /// How its reply differs in RESP2.
    pub(super) shape: ReplyShape,
    pub(super) call: Call,
    /// `CLIENT REPLY` suppresses its reply.
    pub(super) is_muted: bool,
}

pub(super) enum Answer {
    Missing,
    /// A part of the reply to `EXEC` has come, with too many elements to add the rest here.
    Partial(Box<OnKeys>),
    Ready(Reply),
    /// The reply is large, and a thread encodes it.
    Encoding,
    Encoded(Box<Chunks>),
    /// Its chunks are those of the connection. Nothing may come between them.
    Sending,
}

impl Pending {
    pub(super) const fn new(
        protocol: Protocol,
        shape: ReplyShape,
        call: Call,
        is_muted: bool,
    ) -> Self {
        Self { answer: Answer::Missing, protocol, shape, call, is_muted }
    }
}
