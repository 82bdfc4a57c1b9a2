//! The input of a connection, from the received bytes to its commands.

pub(super) mod buffer;
pub(super) mod parsing;
mod receiving;

use coracle_net::resp::{Limits, RequestParser};

use self::buffer::InputBuffer;
use super::limits::SizeLimits;
use super::state::ClientState;

/// What a client has sent, until it is taken as commands.
pub(super) struct Input {
    /// Bytes of commands that have not arrived completely, or were not taken yet.
    buffer: InputBuffer,
    parser: RequestParser,
    /// Minimum number of bytes that the command at the start of `buffer` still needs.
    missing_bytes: usize,
    /// Backpressure: no further commands are taken for now.
    is_paused: bool,
    /// Positions in all its bytes: the ends of what was received and of what was parsed, and the
    /// start of the last command that was taken.
    received_until: u64,
    parsed_until: u64,
    command_at: u64,
}

impl Input {
    pub(super) fn new(state: &ClientState, limits: &SizeLimits) -> Self {
        Self {
            buffer: InputBuffer::default(),
            parser: RequestParser::new(parser_limits(state, limits)),
            missing_bytes: 0,
            is_paused: false,
            received_until: 0,
            parsed_until: 0,
            command_at: 0,
        }
    }

    pub(super) const fn buffer(&self) -> &InputBuffer {
        &self.buffer
    }

    pub(super) const fn missing_bytes(&self) -> usize {
        self.missing_bytes
    }

    pub(super) const fn is_paused(&self) -> bool {
        self.is_paused
    }

    pub(super) const fn received_until(&self) -> u64 {
        self.received_until
    }

    pub(super) const fn command_at(&self) -> u64 {
        self.command_at
    }

    /// The bytes that may still arrive of what the parser has refused.
    pub(super) fn refused_bytes(&self) -> usize {
        self.parser.refused_bytes()
    }

    /// Updates the parser's size limits, which depend on whether the client is authenticated.
    pub(super) fn update_limits(&mut self, state: &ClientState, limits: &SizeLimits) {
        self.parser.set_limits(parser_limits(state, limits));
    }

    /// Releases the memory if nothing is left.
    pub(super) fn shrink(&mut self) {
        self.buffer.shrink();
    }

    /// Drops what is left of a connection that takes no further command.
    pub(super) fn discard(&mut self) {
        self.buffer = InputBuffer::default();
    }
}

const fn parser_limits(state: &ClientState, limits: &SizeLimits) -> Limits {
    let (args_max, bytes) = (limits.large_count, limits.large_bytes);
    let usual =
        Limits { args_max, bulk_bytes_max: bytes, command_bytes_max: bytes, ..Limits::DEFAULT };
    if state.user.is_authenticated() { usual } else { Limits::BEFORE_AUTH }
}
