//! The two back ends behind one interface: requests in, completions out.

use std::fmt;
use std::io;
use std::os::fd::RawFd;
use std::time::Duration;

use crate::epoll::Epoll;
use crate::request::{Completion, Request};
use crate::slab::SlotId;
use crate::uring::Uring;

/// The interface of the kernel that a ring uses. Events and durability are the same with both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// io_uring, of Linux 6.1 or newer.
    IoUring,
    /// epoll for sockets, and five threads for files. It makes no call of io_uring.
    Epoll,
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::IoUring => "io_uring",
            Self::Epoll => "epoll",
        })
    }
}

pub(crate) enum Queue {
    Uring(Uring),
    Epoll(Epoll),
}

impl Queue {
    /// Queues a request for the next [`Queue::enter`].
    ///
    /// # Safety
    /// `fd` and all memory that `request` refers to stay valid until its last completion.
    #[inline]
    pub(crate) unsafe fn push(&mut self, op: SlotId, fd: RawFd, request: Request) {
        // SAFETY: the caller's promise.
        unsafe {
            match self {
                Self::Uring(uring) => uring.push(op, fd, request),
                Self::Epoll(epoll) => epoll.push(op, fd, request),
            }
        }
    }

    /// Cancels an operation on `fd`. It still produces its completion.
    pub(crate) fn cancel(&mut self, op: SlotId, fd: RawFd) {
        match self {
            Self::Uring(uring) => uring.cancel(op),
            Self::Epoll(epoll) => epoll.cancel(op, fd),
        }
    }

    /// To be called before a descriptor is closed, after its last completion.
    pub(crate) fn forget(&mut self, fd: RawFd) {
        if let Self::Epoll(epoll) = self {
            epoll.forget(fd);
        }
    }

    /// Starts what is queued, and waits for a completion, at most for `timeout`. May return early.
    pub(crate) fn enter(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        match self {
            Self::Uring(uring) => uring.enter(timeout),
            Self::Epoll(epoll) => epoll.enter(timeout),
        }
    }

    /// Takes a bounded number of completions. `taken` is empty.
    pub(crate) fn take_completions(&mut self, taken: &mut Vec<Completion>) {
        match self {
            Self::Uring(uring) => uring.take_completions(taken),
            Self::Epoll(epoll) => epoll.take_completions(taken),
        }
    }
}
