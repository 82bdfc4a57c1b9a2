//! The types of a ring's interface: ids, chunks to send, and completion events.

use std::fmt;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use crate::aligned::AlignedBuf;
use crate::buffers::RecvBuf;
use crate::request::Direction;
use crate::slab::SlotId;

/// User data: chosen by the caller and returned with every event. The ring does not interpret it.
pub type Key = u64;

/// Identifies a socket of one ring. After the socket is closed, the id is stale and ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SocketId(pub(crate) SlotId);

impl SocketId {
    /// A small index for tables: unique among the ring's open sockets, and reused later.
    #[must_use]
    pub const fn slot(self) -> usize {
        self.0.index() as usize
    }
}

/// Identifies a file of one ring. Stale after the file was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub(crate) SlotId);

/// Identifies a listening socket of one ring. Stale after it was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListenerId(pub(crate) SlotId);

/// A buffer to send. It is not copied: the ring keeps it until the kernel is done with it.
#[derive(Clone)]
pub enum Chunk {
    /// An owned buffer, sent in full.
    Owned(Vec<u8>),
    /// A range of a shared buffer.
    Shared {
        /// The shared allocation.
        bytes: Arc<[u8]>,
        /// First byte sent.
        start: usize,
        /// First byte not sent; at least `start`, at most the length of `bytes`.
        end: usize,
    },
}

impl Chunk {
    /// The bytes to send.
    ///
    /// # Panics
    /// If `start..end` of a shared chunk lies outside its bytes.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Owned(bytes) => bytes,
            Self::Shared { bytes, start, end } => &bytes[*start..*end],
        }
    }
}

impl fmt::Debug for Chunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Owned(bytes) => write!(f, "Owned({} bytes)", bytes.len()),
            Self::Shared { start, end, .. } => write!(f, "Shared({start}..{end})"),
        }
    }
}

/// A completion or notification, returned by [`crate::Ring::wait`].
#[derive(Debug)]
pub enum Event {
    /// A peer connected to a listening socket.
    Accepted {
        /// The listener's key.
        key: Key,
        /// The connection; give it to [`crate::Ring::add_socket`]. Dropping it refuses the peer.
        fd: OwnedFd,
    },
    /// A connection could not be accepted.
    AcceptFailed {
        /// The listener's key.
        key: Key,
        /// The cause; EMFILE (`ulimit -n`) for example.
        error: io::Error,
        /// Whether the ring resumes accepting after a pause; if not, the listener is closed.
        retrying: bool,
    },
    /// Bytes arrived.
    Received {
        /// The socket.
        socket: SocketId,
        /// The socket's key.
        key: Key,
        /// The bytes, at least one. Drop it soon: receive buffers are few.
        data: RecvBuf,
    },
    /// End of stream or a receive error. Sending may still work; call [`crate::Ring::close`].
    ReceiveClosed {
        /// The socket.
        socket: SocketId,
        /// The socket's key.
        key: Key,
        /// `Ok` at the end of the peer's stream.
        result: io::Result<()>,
    },
    /// All chunks of a [`crate::Ring::send`] were taken by the kernel.
    Sent {
        /// The socket.
        socket: SocketId,
        /// The socket's key.
        key: Key,
        /// Total length of the chunks.
        bytes: usize,
        /// The chunks, for reuse.
        chunks: Vec<Chunk>,
    },
    /// A [`crate::Ring::send`] failed, possibly after a partial send. Call [`crate::Ring::close`].
    SendFailed {
        /// The socket.
        socket: SocketId,
        /// The socket's key.
        key: Key,
        /// The cause.
        error: io::Error,
        /// The bytes that the kernel had taken before.
        bytes: usize,
        /// The chunks, for reuse.
        chunks: Vec<Chunk>,
    },
    /// A [`crate::Ring::connect`] has completed.
    Connected {
        /// The key passed to the call.
        key: Key,
        /// The connected socket, or the error.
        result: io::Result<SocketId>,
    },
    /// A [`crate::Ring::write_dsync`] has completed.
    Written {
        /// The key passed to the call.
        key: u64,
        /// Bytes on stable storage; the write may be short.
        result: io::Result<usize>,
        /// The buffer passed to the call.
        buf: AlignedBuf,
    },
    /// A [`crate::Ring::read`] has completed.
    Read {
        /// The key passed to the call.
        key: u64,
        /// Bytes read; the read is short at the end of the file.
        result: io::Result<usize>,
        /// The buffer passed to the call.
        buf: AlignedBuf,
    },
    /// A [`crate::Ring::close`] is complete. The last event of this socket.
    Closed {
        /// The socket.
        socket: SocketId,
        /// The socket's key.
        key: Key,
    },
    /// [`crate::Waker::wake`] was called.
    Woken,
}

impl Event {
    pub(crate) const fn of_file(
        direction: Direction,
        key: Key,
        result: io::Result<usize>,
        buf: AlignedBuf,
    ) -> Self {
        match direction {
            Direction::Read => Self::Read { key, result, buf },
            Direction::Write => Self::Written { key, result, buf },
        }
    }
}
