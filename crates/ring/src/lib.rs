//! One io_uring per core for sockets and files, driven by a plain blocking loop. Where io_uring is
//! refused, epoll and threads take its place: see [`Backend`].
//!
//! ```
//! use std::io::Write;
//! use std::os::unix::net::UnixStream;
//!
//! use coracle_ring::{Event, Ring, RingConfig};
//!
//! let mut ring = Ring::new(RingConfig::default())?;
//! let (ours, mut theirs) = UnixStream::pair()?;
//! let socket = ring.add_socket(7, ours);
//! ring.receive(socket);
//! theirs.write_all(b"ping")?;
//!
//! let mut events = Vec::new();
//! while events.is_empty() {
//!     ring.wait(None, &mut events)?;
//! }
//! assert!(matches!(&events[0], Event::Received { key: 7, data, .. } if data[..] == *b"ping"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! In: calls that queue operations on sockets, files and listeners, identified by ids that go stale
//! on close. Out: [`Event`]s from [`Ring::wait`], which submits everything queued and sleeps.
//!
//! Contract: the ring owns what the kernel works on (buffers, addresses, descriptors) from the
//! call until the kernel's last completion for it; closing a socket or dropping the ring cancels
//! and waits. A ring stays on the thread that made it; only a [`Waker`] may leave it.
//!
//! Bounded: what is in flight is one receive, one send and one connect per socket, one accept per
//! listener, and the file operations for which the caller gave buffers. Data in receive buffers
//! is bounded by their number; when they are all in use, receiving pauses.
//!
//! Not here: what the bytes mean (`net`, `wal`), timers beyond the timeout of a wait.
#![expect(unsafe_code, reason = "the kernel reads and writes memory behind the compiler's back")]

mod aligned;
mod buffers;
mod config;
mod epoll;
mod error;
mod event;
mod file;
mod file_slot;
mod file_threads;
mod host_name;
mod listen;
mod map;
mod planted;
mod queue;
mod request;
mod ring;
mod slab;
mod socket;
mod uring;
mod waker;

pub use aligned::{ALIGNMENT_BYTES, AlignedBuf};
pub use buffers::RecvBuf;
pub use config::RingConfig;
pub use error::SetupError;
pub use event::{Chunk, Event, FileId, Key, ListenerId, SocketId};
pub use host_name::HostName;
pub use listen::{listener, local_addr, nodelay};
pub use map::FileMap;
pub use queue::Backend;
pub use ring::Ring;
pub use waker::Waker;
