//! Claims on the node's memory, for large commands and transactions that clients are sending.
//!
//! Their size is not known beforehand, so several that grow together could each end up waiting for
//! the others. They share a small part of the free memory. Beyond that part they take turns: only
//! the oldest grows, and it keeps its turn until it is answered.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use coracle_engine::Reply;

use crate::mutex::lock;

/// While a command is decoded, it is in memory twice.
const COPIES: usize = 2;
/// The claims that do not take turns share this fraction of the free memory.
const SHARED_PART: usize = 16;
/// How long the oldest claim waits for memory that other commands and replies hold.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The claims of all cores.
#[derive(Debug, Default)]
pub(crate) struct Claims(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The memory that is free now, and that would be if no client held any.
    free_bytes: usize,
    max_bytes: usize,
    shared_bytes: usize,
    /// The tickets of those that take turns, the oldest first.
    queue: VecDeque<u64>,
    next_ticket: u64,
}

impl Claims {
    pub(super) fn set_room(&self, free_bytes: usize, max_bytes: usize) {
        let mut state = lock(&self.0);
        (state.free_bytes, state.max_bytes) = (free_bytes, max_bytes);
    }

    pub(super) fn free_bytes(&self) -> usize {
        lock(&self.0).free_bytes
    }
}

/// The memory that one connection may use for a large command, until this is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    claims: Arc<Claims>,
    bytes: usize,
    shared_bytes: usize,
    ticket: Option<u64>,
    /// Since when it has its turn, and lacks memory.
    waits_since: Option<Instant>,
}

impl Claim {
    pub(crate) fn new(claims: &Arc<Claims>) -> Self {
        let claims = Arc::clone(claims);
        Self { claims, bytes: 0, shared_bytes: 0, ticket: None, waits_since: None }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Asks for `bytes` in all, which is more than before. Returns whether they are granted;
    /// otherwise ask again later. The error is the reply to the client.
    pub(crate) fn grow(&mut self, bytes: usize, now: Instant) -> Result<bool, Reply> {
        let state = &mut *lock(&self.claims.0);
        let (needed, shared_max) = (COPIES * bytes, state.max_bytes / SHARED_PART);
        let (room, free) = (state.max_bytes - COPIES * shared_max, state.free_bytes + self.bytes);
        if needed > room {
            return Err(out_of_memory(needed, room));
        }
        let shared = state.shared_bytes - self.shared_bytes + bytes;
        if self.ticket.is_none() && shared <= shared_max && needed <= free {
            (state.shared_bytes, self.shared_bytes, self.bytes) = (shared, bytes, bytes);
            return Ok(true);
        }
        let ticket = *self.ticket.get_or_insert_with(|| {
            state.next_ticket += 1;
            state.queue.push_back(state.next_ticket);
            state.next_ticket
        });
        if state.queue[0] != ticket {
            return Ok(false);
        }
        if needed > free {
            let is_late = now - *self.waits_since.get_or_insert(now) > WAIT_MAX;
            return if is_late { Err(out_of_memory(needed, free)) } else { Ok(false) };
        }
        state.shared_bytes -= std::mem::take(&mut self.shared_bytes);
        (self.bytes, self.waits_since) = (bytes, None);
        Ok(true)
    }

    /// Whether it has its turn, and others wait for theirs.
    pub(crate) fn holds_up_others(&self) -> bool {
        let queue = &lock(&self.claims.0).queue;
        queue.len() > 1 && self.ticket == Some(queue[0])
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut state = lock(&self.claims.0);
        state.shared_bytes -= self.shared_bytes;
        state.queue.retain(|&ticket| Some(ticket) != self.ticket);
    }
}

fn out_of_memory(needed: usize, room: usize) -> Reply {
    Reply::Error(format!(
        "OOM not executed: receiving the command or transaction needs at least {needed} bytes of \
         memory, and this node has {room} free; split it, or raise 'maxmemory'"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims<const N: usize>(free_bytes: usize) -> [Claim; N] {
        let claims = Arc::new(Claims::default());
        claims.set_room(free_bytes, 1600);
        std::array::from_fn(|_| Claim::new(&claims))
    }

    #[test]
    fn small_claims_share_and_larger_ones_take_turns() {
        let ([mut first, mut second, mut third, mut small], now) = (claims(1600), Instant::now());
        assert_eq!([first.grow(50, now), second.grow(50, now)], [Ok(true), Ok(true)]);
        assert_eq!([first.grow(700, now), third.grow(60, now)], [Ok(true), Ok(false)]);
        assert_eq!([second.grow(101, now), small.grow(50, now)], [Ok(false), Ok(true)]);
        assert!(first.holds_up_others() && !third.holds_up_others());
        drop(first);
        assert_eq!([second.grow(101, now), third.grow(60, now)], [Ok(false), Ok(true)]);
    }

    #[test]
    fn what_cannot_fit_is_refused_at_once_and_what_does_not_yet_waits() {
        let ([mut claim], now) = (claims(100), Instant::now());
        assert_eq!(claim.grow(701, now), Err(out_of_memory(1402, 1400)));
        assert_eq!([claim.grow(51, now), claim.grow(51, now + WAIT_MAX)], [Ok(false), Ok(false)]);
        assert_eq!(claim.grow(51, now + 2 * WAIT_MAX), Err(out_of_memory(102, 100)));
    }
}
