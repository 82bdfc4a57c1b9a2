//! Bugs that the unit tests of this crate plant in the epoll back end. No other build has them.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A write completes without waiting for its sync.
    CompletionBeforeSync,
    /// A pause forgets that a socket is readable, and no new edge tells it again.
    ReadinessForgotten,
    /// A new socket gets the readiness of the closed one that had its descriptor.
    DescriptorReused,
    /// A dropped ring leaves threads at work on its buffers and files.
    DropDoesNotWait,
}

thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

pub(crate) fn planted(bug: Bug) -> bool {
    cfg!(test) && PLANTED.get() == Some(bug)
}
