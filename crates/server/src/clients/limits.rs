//! The sizes at which back-pressure on clients sets in.

use coracle_engine::command::COMMAND_BYTES_MAX;

/// The size limits of a core's connections, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct SizeLimits {
    /// Replies of one connection, unread or expected, from which its commands wait.
    pub(super) unread: usize,
    /// Commands, transactions and replies with more are long: they take turns for memory.
    pub(super) long: usize,
    /// What is received from a client at once while memory is short, and by how much an estimate
    /// may always be wrong.
    pub(super) step: usize,
    /// Input that is buffered for a client that is not known to need it.
    pub(super) read_ahead: usize,
    /// Input that is buffered for a client that does not read.
    pub(super) input: usize,
    /// The budget of a core, however much memory is free.
    pub(super) pool: usize,
    /// Commands, transactions and replies with more bytes, or with more arguments or elements than
    /// the count, are large: a thread decodes or encodes them.
    pub(super) large_bytes: usize,
    pub(super) large_count: usize,
    /// By how much the claim of a large command grows.
    pub(super) claim_step: usize,
}

impl SizeLimits {
    pub(super) const USUAL: Self = Self {
        unread: 8 << 20,
        long: 64 << 10,
        step: 8 << 10,
        read_ahead: 32 << 20,
        input: 256 << 20,
        pool: usize::MAX,
        large_bytes: COMMAND_BYTES_MAX,
        large_count: 16 << 10,
        claim_step: 1 << 20,
    };

    /// Whether a command or a transaction of this size is large.
    pub(super) const fn is_large(&self, count: usize, bytes: usize) -> bool {
        count > self.large_count || bytes > self.large_bytes
    }

    /// The limits of this process. Tests can make them so small that little data reaches them.
    pub(super) fn of_process() -> Self {
        #[cfg(feature = "failpoints")]
        if crate::failpoints::has_tiny_limits() {
            return Self {
                unread: 8 << 10,
                long: 1 << 10,
                step: 512,
                pool: 256 << 10,
                large_bytes: 18 << 10,
                large_count: 32,
                claim_step: 2 << 10,
                ..Self::USUAL
            };
        }
        Self::USUAL
    }
}
