//! Requests from a handle to the event loop, and admission control by memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use coracle_raft::NodeId;

use crate::error::Error;
use crate::protocol::Goal;
use crate::status::Status;

/// Memory charged for a call in addition to its command.
const CALL_BYTES: usize = 512;

pub(crate) enum Request<T> {
    Replicate(Vec<u8>, Caller<T>),
    Read(Caller<()>),
    Change(NodeId, Goal, Caller<()>),
    Status(flume::Sender<Status>),
    Stop,
}

pub(crate) type Answer<T> = flume::Receiver<Result<T, Error>>;

/// Memory budget of the calls in progress.
pub(crate) struct Budget {
    used_bytes: Arc<AtomicUsize>,
    limit_bytes: usize,
}

impl Budget {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        Self { used_bytes: Arc::default(), limit_bytes }
    }

    pub(crate) fn admit<T>(
        &self,
        bytes: usize,
        timeout: Duration,
    ) -> Result<(Caller<T>, Answer<T>), Error> {
        let bytes = bytes + CALL_BYTES;
        let add = |used| (used == 0 || used + bytes <= self.limit_bytes).then_some(used + bytes);
        self.used_bytes.fetch_update(Relaxed, Relaxed, add).map_err(|_| Error::Busy)?;
        let (reply, answer) = flume::bounded(1);
        let permit = Permit { used_bytes: Arc::clone(&self.used_bytes), bytes };
        Ok((Caller { deadline: Instant::now() + timeout, reply, permit }, answer))
    }
}

/// The reply channel, deadline and memory permit of a waiting call.
pub(crate) struct Caller<T> {
    pub(crate) deadline: Instant,
    reply: flume::Sender<Result<T, Error>>,
    permit: Permit,
}

impl<T> Caller<T> {
    pub(crate) fn answer(self, result: Result<T, Error>) {
        // Released before the reply, so that the caller's next call finds the room.
        drop(self.permit);
        // The caller may have dropped its future.
        let _ = self.reply.send(result);
    }
}

struct Permit {
    used_bytes: Arc<AtomicUsize>,
    bytes: usize,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.used_bytes.fetch_sub(self.bytes, Relaxed);
    }
}
