//! Calls on their way from a handle to its member, and the bound of their memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use coracle_raft::NodeId;

use crate::error::Error;
use crate::protocol::Goal;
use crate::status::Status;

/// What a call costs beside its command.
const CALL_BYTES: usize = 512;

pub(crate) enum Request<T> {
    Replicate(Vec<u8>, Caller<T>),
    Read(Caller<()>),
    Change(NodeId, Goal, Caller<()>),
    Status(flume::Sender<Status>),
    Stop,
}

pub(crate) type Answer<T> = flume::Receiver<Result<T, Error>>;

/// The memory of the calls in progress.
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

/// Somebody who waits for a result.
pub(crate) struct Caller<T> {
    pub(crate) deadline: Instant,
    reply: flume::Sender<Result<T, Error>>,
    permit: Permit,
}

impl<T> Caller<T> {
    pub(crate) fn answer(self, result: Result<T, Error>) {
        // The caller's next call must find the room.
        drop(self.permit);
        // It may have dropped its future.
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
