//! The state of a connection's large command, and what threads return for it.

pub(super) mod commands;
pub(super) mod input;

use coracle_engine::{Reply, Token};
use coracle_net::resp::RequestStream;

use super::commands::waiting::Returned;
use super::output::large_replies::Chunks;
use super::packed::Packed;
use crate::memory::Claim;

/// The large command or transaction of a connection, from its first bytes to its reply.
#[derive(Default)]
pub(super) struct Large {
    incoming: Option<Box<Incoming>>,
    /// The memory of the command. An open transaction counts its own.
    bytes: usize,
    claim: Option<Claim>,
    /// The claim is too small, so nothing is received or taken.
    is_waiting: bool,
}

/// A command that is arriving.
#[derive(Default)]
struct Incoming {
    stream: RequestStream,
    /// `None` once it is refused: the rest is dropped.
    args: Option<Packed>,
    /// The refusal, until it is sent.
    refusal: Option<Reply>,
    count: usize,
    /// Its size so far, as the limit counts it.
    size: usize,
    /// The length of an argument that has no room yet.
    next_length: Option<usize>,
    received_bytes: usize,
    /// Its first bytes, for the slow log.
    start: Vec<u8>,
}

impl Large {
    pub(super) const fn is_arriving(&self) -> bool {
        self.incoming.is_some()
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// The memory of the command; 0 while the connection has no large one.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Stops counting the command, which the core handles like a small one.
    pub(super) const fn release(&mut self) {
        self.bytes = 0;
    }

    /// The memory that the node has granted, apart from the budget of the core.
    pub(super) fn claimed_bytes(&self) -> usize {
        self.claim.as_ref().map_or(0, Claim::bytes)
    }

    /// Whether other connections wait until this one is done.
    pub(super) fn holds_up_others(&self) -> bool {
        self.claim.as_ref().is_some_and(Claim::holds_up_others)
    }

    /// Prepares for a command that has exceeded the limits of the ordinary parser. It is read
    /// again from its first byte.
    #[cold]
    pub(super) fn begin(&mut self) {
        self.incoming =
            Some(Box::new(Incoming { args: Some(Packed::default()), ..<_>::default() }));
        self.bytes = 0;
    }
}

/// The result of a thread's work for a connection.
pub(crate) enum Finished {
    /// A large reply.
    Encoded(Token, Chunks),
    /// A large command of the connection with this slot and id.
    Command(usize, u64, Returned),
}
