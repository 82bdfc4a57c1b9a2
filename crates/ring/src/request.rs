//! What a ring asks of its back end, and what it gets back.

/// An operation on a socket or an eventfd. Its memory belongs to the ring's entry for it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Request {
    /// Each write to the eventfd ends a sleep.
    Wake,
    /// Has a completion for each connection.
    Accept,
    Connect {
        addr: *const libc::sockaddr,
        len: libc::socklen_t,
    },
    /// Has one completion with a limit, and otherwise one for each buffer that it fills.
    Receive {
        limit_bytes: Option<u32>,
    },
    Send {
        header: *const libc::msghdr,
    },
}

/// A result of an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Completion {
    pub(crate) user_data: u64,
    /// What the system call would have returned, or a negated errno.
    pub(crate) result: i32,
    /// The operation goes on.
    pub(crate) has_more: bool,
    /// The receive buffer that it has filled.
    pub(crate) buffer: Option<u16>,
}

/// Whether a file is read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Read,
    /// Includes the sync.
    Write,
}
