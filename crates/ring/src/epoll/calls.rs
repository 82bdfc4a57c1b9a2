//! The system calls of the epoll back end. Those on sockets never block, and return what the result
//! of a completion would be: a number, or a negated errno.

use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::ptr::{null, null_mut};
use std::time::Duration;

/// Events that are taken at once. The kernel keeps the others for the next call.
const EVENTS_MAX: usize = 256;

/// An epoll instance whose descriptors are all edge-triggered.
pub(super) struct Poller {
    fd: OwnedFd,
    events: Box<[libc::epoll_event; EVENTS_MAX]>,
}

impl Poller {
    pub(super) fn new() -> io::Result<Self> {
        // SAFETY: no memory is involved.
        let raw = checked(unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) })?;
        // SAFETY: the descriptor was just made and nobody else knows it.
        let fd = unsafe { OwnedFd::from_raw_fd(raw) };
        Ok(Self { fd, events: Box::new([libc::epoll_event { events: 0, u64: 0 }; EVENTS_MAX]) })
    }

    pub(super) fn add(&self, fd: RawFd, flags: i32) -> io::Result<()> {
        let mut event =
            libc::epoll_event { events: (flags | libc::EPOLLET) as u32, u64: fd as u64 };
        let own = self.fd.as_raw_fd();
        // SAFETY: the event outlives the call.
        checked(unsafe { libc::epoll_ctl(own, libc::EPOLL_CTL_ADD, fd, &raw mut event) }).map(drop)
    }

    /// Closing does not remove a descriptor that has a duplicate.
    pub(super) fn remove(&self, fd: RawFd) {
        // SAFETY: no memory is involved. It fails only for a descriptor that was not added.
        unsafe { libc::epoll_ctl(self.fd.as_raw_fd(), libc::EPOLL_CTL_DEL, fd, null_mut()) };
    }

    /// Waits for events, at most for `timeout`. Returns each descriptor with its flags.
    pub(super) fn wait(
        &mut self,
        timeout: Option<Duration>,
    ) -> io::Result<impl Iterator<Item = (RawFd, i32)>> {
        let count = match self.wait_exactly(timeout) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            count => count? as usize,
        };
        Ok(self.events[..count].iter().map(|event| (event.u64 as RawFd, event.events as i32)))
    }

    /// `epoll_wait` counts in milliseconds, and group commit waits for less. Older seccomp profiles
    /// lack `epoll_pwait2`, so `ppoll` waits for the rest.
    fn wait_exactly(&mut self, timeout: Option<Duration>) -> io::Result<i32> {
        let Some(timeout) = timeout else { return self.wait_ms(-1) };
        let rest_ns = timeout.subsec_nanos() % 1_000_000;
        if timeout.is_zero() || timeout.as_millis() > 0 {
            let count = self.wait_ms(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX))?;
            if count > 0 || rest_ns == 0 {
                return Ok(count);
            }
        }
        let mut own = libc::pollfd { fd: self.fd.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        let rest = libc::timespec { tv_sec: 0, tv_nsec: rest_ns.cast_signed().into() };
        // SAFETY: both values outlive the call.
        match checked(unsafe { libc::ppoll(&raw mut own, 1, &raw const rest, null()) })? {
            0 => Ok(0),
            _ => self.wait_ms(0),
        }
    }

    fn wait_ms(&mut self, ms: i32) -> io::Result<i32> {
        let (own, events) = (self.fd.as_raw_fd(), self.events.as_mut_ptr());
        // SAFETY: the array has room for that many events.
        checked(unsafe { libc::epoll_wait(own, events, EVENTS_MAX as i32, ms) })
    }
}

/// The listener must be non-blocking.
pub(super) fn accept(fd: RawFd) -> i32 {
    // SAFETY: no memory is involved.
    result(unsafe { libc::accept4(fd, null_mut(), null_mut(), libc::SOCK_CLOEXEC) } as isize)
}

/// Begins to connect. The socket stays blocking for those who duplicate it, as with io_uring.
///
/// # Safety
/// `addr` points to an address of `len` bytes.
pub(super) unsafe fn connect(fd: RawFd, addr: *const libc::sockaddr, len: libc::socklen_t) -> i32 {
    set_nonblocking(fd, true);
    // SAFETY: the caller's promise.
    let begun = result(unsafe { libc::connect(fd, addr, len) } as isize);
    set_nonblocking(fd, false);
    begun
}

/// The result of a connect, once its socket is writable.
pub(super) fn connect_result(fd: RawFd) -> i32 {
    let (mut errno, mut len) = (0_i32, size_of::<i32>() as libc::socklen_t);
    let (level, name) = (libc::SOL_SOCKET, libc::SO_ERROR);
    // SAFETY: pointer and length name `errno`, which outlives the call.
    let asked = unsafe { libc::getsockopt(fd, level, name, (&raw mut errno).cast(), &raw mut len) };
    result(asked as isize).min(-errno)
}

/// # Safety
/// `len` bytes at `start` may be written.
pub(super) unsafe fn receive(fd: RawFd, start: *mut u8, len: usize) -> i32 {
    // SAFETY: the caller's promise.
    result(unsafe { libc::recv(fd, start.cast(), len, libc::MSG_DONTWAIT) })
}

/// # Safety
/// The header and its pieces are valid.
pub(super) unsafe fn send(fd: RawFd, header: *const libc::msghdr) -> i32 {
    // SAFETY: the caller's promise.
    result(unsafe { libc::sendmsg(fd, header, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL) })
}

pub(super) fn set_nonblocking(fd: RawFd, is_on: bool) {
    let value = libc::c_int::from(is_on);
    // SAFETY: the request reads one `int`. It cannot fail on an open descriptor.
    unsafe { libc::ioctl(fd, libc::FIONBIO, &raw const value) };
}

pub(super) fn negated(error: &io::Error) -> i32 {
    -error.raw_os_error().unwrap_or(libc::EIO)
}

fn result(returned: isize) -> i32 {
    checked(returned as i32).unwrap_or_else(|error| negated(&error))
}

fn checked(returned: i32) -> io::Result<i32> {
    if returned < 0 { Err(io::Error::last_os_error()) } else { Ok(returned) }
}
