//! The ticket lock with which the cores of a node take turns at large commands.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// What those cores share.
#[derive(Debug)]
pub(in crate::core) struct LargeTurns {
    /// The memory that a command may take now, and if no client held any.
    pub(super) room_bytes: [AtomicU64; 2],
    pub(super) next_ticket: AtomicU64,
    pub(super) served_ticket: AtomicU64,
}

impl LargeTurns {
    pub(in crate::core) fn draw(&self) -> u64 {
        self.next_ticket.fetch_add(1, Relaxed)
    }

    pub(in crate::core) fn serves(&self, ticket: u64) -> bool {
        self.served_ticket.load(Relaxed) == ticket
    }

    pub(in crate::core) fn pass_on(&self) {
        self.served_ticket.fetch_add(1, Relaxed);
    }

    pub(in crate::core) fn room_bytes(&self) -> (usize, usize) {
        let bytes = |it: &AtomicU64| usize::try_from(it.load(Relaxed)).unwrap_or(usize::MAX);
        (bytes(&self.room_bytes[0]), bytes(&self.room_bytes[1]))
    }
}
