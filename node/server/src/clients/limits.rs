//! The sizes at which back-pressure on clients sets in.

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
    /// Input that is buffered for a client that does not read. It is one allocation, and to move a
    /// larger one would block the core for too long.
    pub(super) input: usize,
    /// The budget of a core, however much memory is free.
    pub(super) pool: usize,
}

impl SizeLimits {
    pub(super) const USUAL: Self = Self {
        unread: 8 << 20,
        long: 64 << 10,
        step: 8 << 10,
        read_ahead: 32 << 20,
        input: 256 << 20,
        pool: usize::MAX,
    };

    /// The limits of this process. Tests can make them so small that little data reaches them.
    pub(super) fn of_process() -> Self {
        #[cfg(feature = "failpoints")]
        if crate::failpoints::has_tiny_limits() {
            return Self {
                unread: 8 << 10,
                long: 1 << 10,
                step: 512,
                pool: 256 << 10,
                ..Self::USUAL
            };
        }
        Self::USUAL
    }
}
