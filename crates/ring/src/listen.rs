//! Listening sockets with multishot accept, and socket helpers that do not use the ring.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::time::{Duration, Instant};

use socket2::{Domain, SockRef, Socket, Type};

use crate::event::{Event, Key, ListenerId};
use crate::request::{Completion, Request};
use crate::ring::{Op, Ring};
use crate::slab::SlotId;

/// Delay before accepting again after an error such as running out of descriptors.
const RETRY_AFTER: Duration = Duration::from_millis(100);

pub(crate) struct Listener {
    key: Key,
    fd: OwnedFd,
    /// The accept in flight.
    op: Option<SlotId>,
    retry_at: Option<Instant>,
    removed: bool,
}

impl Ring {
    /// Accepts connections on a listening socket until [`Ring::stop_listening`]; each one is an
    /// [`Event::Accepted`] with `key`.
    ///
    /// When descriptors or memory run out, that is an [`Event::AcceptFailed`], and accepting
    /// resumes a little later.
    pub fn listen(&mut self, key: Key, listener: impl Into<OwnedFd>) -> ListenerId {
        let fd = listener.into();
        let listener = Listener { key, fd, op: None, retry_at: None, removed: false };
        let id = self.listeners.insert(listener);
        self.arm_accept(id);
        ListenerId(id)
    }

    /// Stops accepting and closes the listening socket. There are no more events for it.
    pub fn stop_listening(&mut self, listener: ListenerId) {
        let Some(slot) = self.listeners.get_mut(listener.0) else { return };
        slot.removed = true;
        match slot.op {
            Some(op) => self.queue.cancel(op, slot.fd.as_raw_fd()),
            None => self.remove_listener(listener.0),
        }
    }

    pub(crate) fn accepted(
        &mut self,
        op: SlotId,
        listener: SlotId,
        completion: Completion,
        events: &mut Vec<Event>,
    ) {
        let more = completion.has_more;
        let slot = self.listeners.get_mut(listener).expect("an accept keeps its listener's slot");
        if !more {
            slot.op = None;
            self.ops.remove(op);
        }
        let accepted = accepted_fd(completion);
        if slot.removed {
            if !more {
                self.remove_listener(listener);
            }
            return;
        }
        let key = slot.key;
        match accepted {
            Ok(fd) => events.push(Event::Accepted { key, fd }),
            Err(error) => match error.raw_os_error() {
                // The peer or the kernel aborted this accept: continue with the next.
                Some(libc::ECONNABORTED | libc::ECANCELED | libc::EINTR) => {}
                Some(libc::EBADF | libc::EINVAL | libc::ENOTSOCK | libc::EOPNOTSUPP) => {
                    self.remove_listener(listener);
                    events.push(Event::AcceptFailed { key, error, retrying: false });
                    return;
                }
                // An error ends the multishot accept, so there is no other one in flight.
                _ => {
                    let retry_at = Instant::now() + RETRY_AFTER;
                    slot.retry_at = Some(retry_at);
                    self.accept_retry_at.get_or_insert(retry_at);
                    events.push(Event::AcceptFailed { key, error, retrying: true });
                    return;
                }
            },
        }
        if !more {
            self.arm_accept(listener);
        }
    }

    /// Re-arms the listeners whose retry delay has passed.
    pub(crate) fn retry_accepts(&mut self, now: Instant) {
        let mut due = Vec::new();
        self.accept_retry_at = None;
        for (id, listener) in self.listeners.iter_mut() {
            match listener.retry_at {
                Some(at) if at <= now => due.push(id),
                Some(at) => {
                    let earliest = self.accept_retry_at.get_or_insert(at);
                    *earliest = at.min(*earliest);
                }
                None => {}
            }
        }
        for id in due {
            self.arm_accept(id);
        }
    }

    fn arm_accept(&mut self, listener: SlotId) {
        let slot = self.listeners.get_mut(listener).expect("only called with a listener in place");
        assert!(slot.op.is_none(), "one accept per listener");
        let op = self.ops.insert(Op::Accept { listener });
        slot.op = Some(op);
        slot.retry_at = None;
        // SAFETY: no memory is involved; the listener's slot keeps the descriptor open until the
        // last completion.
        unsafe { self.queue.push(op, slot.fd.as_raw_fd(), Request::Accept) };
    }

    fn remove_listener(&mut self, id: SlotId) {
        let slot = self.listeners.remove(id).expect("only called with a listener in place");
        self.queue.forget(slot.fd.as_raw_fd());
    }
}

/// The connection in an accept's completion. Dropping the result closes it.
pub(crate) fn accepted_fd(completion: Completion) -> io::Result<OwnedFd> {
    if completion.result < 0 {
        return Err(io::Error::from_raw_os_error(-completion.result));
    }
    // SAFETY: the kernel made this descriptor for this completion, and each completion is
    // handled once.
    Ok(unsafe { OwnedFd::from_raw_fd(completion.result) })
}

/// A TCP socket that listens at `addr`, for [`Ring::listen`].
///
/// Connections accepted from it send small writes at once (TCP_NODELAY is inherited).
/// With `reuseport` several listeners may share the address; the kernel spreads connections.
///
/// # Errors
/// Those of `socket`, `bind` and `listen`.
pub fn listener(addr: SocketAddr, reuseport: bool, backlog: u32) -> io::Result<OwnedFd> {
    let socket = stream_socket(addr)?;
    socket.set_reuse_address(true)?;
    if reuseport {
        socket.set_reuse_port(true)?;
    }
    socket.bind(&addr.into())?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    Ok(socket.into())
}

/// Makes a TCP socket send small writes at once (TCP_NODELAY).
///
/// # Errors
/// If it is not a TCP socket.
pub fn nodelay(socket: impl AsFd) -> io::Result<()> {
    SockRef::from(&socket).set_tcp_nodelay(true)
}

/// The address of this end of a TCP socket, listening or connected.
///
/// # Errors
/// Those of `getsockname`, or when no descriptor is left to duplicate the socket.
pub fn local_addr(socket: impl AsFd) -> io::Result<SocketAddr> {
    TcpListener::from(socket.as_fd().try_clone_to_owned()?).local_addr()
}

/// A new TCP socket of the address's family, with TCP_NODELAY.
pub(crate) fn stream_socket(addr: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, None)?;
    socket.set_tcp_nodelay(true)?;
    Ok(socket)
}
