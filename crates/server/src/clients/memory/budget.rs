//! The memory budget that the clients of a core share, and the back-pressure that enforces it
//! (`docs/internals/back-pressure.md`).
//!
//! Long replies and buffered commands may each take half of it. Neither waits for the other, as
//! only executing commands frees their input. From half of the budget on, memory is *short*: input
//! is received in small steps, and only one long command or transaction is received further. From
//! three quarters on it is *scarce*: clients that have stalled within one are closed.
//!
//! A large command or transaction claims memory of the whole node instead (`large_input`).
//!
//! No connection that is owed a reply is closed for memory.

use std::collections::VecDeque;

use coracle_engine::Core;

use crate::clients::connection::{Connection, Receive};
use crate::clients::limits::SizeLimits;
use crate::memory::HeldBytes;

/// Bytes that are always received behind a blocking command.
const BLOCKED_INPUT_BYTES: usize = 64 << 10;
/// Large commands keep their reservations for seconds. Meanwhile replies up to this size pass those
/// that wait for more.
const PASSING_BYTES_MAX: usize = 1 << 20;

/// The bytes of one connection, or of all.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// The three below, and all others.
    pub(crate) total: usize,
    /// Input that waits because no command is taken.
    pub(crate) buffered: usize,
    /// Replies that only wait for their client to read, if they are long together. Those behind an
    /// unanswered command do not count: that command must not wait for them.
    pub(crate) unread: usize,
    /// Reservations for long replies.
    pub(crate) reserved: usize,
    /// What the node has granted for large commands. It is no part of the total.
    pub(crate) claimed: usize,
    /// That, and large replies.
    pub(crate) large: usize,
}

impl Usage {
    /// Each difference is that of one connection, so no check is needed, and vector instructions
    /// do this.
    #[inline]
    const fn exchange(&mut self, old: Self, new: Self) {
        macro_rules! exchange {
            ($($field:ident),*) => {$(
                debug_assert!(self.$field >= old.$field, "more is given back than was counted");
                self.$field = self.$field.wrapping_sub(old.$field).wrapping_add(new.$field);
            )*};
        }
        exchange!(total, buffered, unread, reserved, claimed, large);
    }
}

/// The client memory budget of one core.
#[derive(Debug)]
pub(crate) struct ClientMemory {
    pub(crate) limits: SizeLimits,
    used: Usage,
    max: usize,
    /// The connection whose long command is received while memory is short.
    admitted: Option<usize>,
    /// The connections that are paused, in the order in which they continue. Some may be closed by
    /// now.
    paused: VecDeque<usize>,
    /// The connections whose oldest command waits for room in the budget, first come first served.
    queue: VecDeque<usize>,
    /// The node ran a large command at the last tick.
    pub(crate) is_large_running: bool,
}

impl ClientMemory {
    /// Creates an unused budget of `max` bytes.
    pub(crate) fn new(max: usize) -> Self {
        let (limits, used) = (SizeLimits::of_process(), Usage::default());
        let (max, paused, queue) = (max.min(limits.pool), VecDeque::new(), VecDeque::new());
        Self { limits, used, max, admitted: None, paused, queue, is_large_running: false }
    }

    /// Changes the budget. It may be less than what is in use.
    pub(crate) fn set_max(&mut self, max: usize) {
        self.max = max.min(self.limits.pool);
    }

    /// Bytes in use or reserved.
    pub(crate) const fn used(&self) -> usize {
        self.used.total
    }

    /// Bytes that large commands have beside the budget.
    pub(crate) const fn claimed(&self) -> usize {
        self.used.claimed
    }

    /// What a large command that begins now cannot have.
    pub(crate) const fn held(&self) -> HeldBytes {
        let Usage { total, reserved, claimed, large, .. } = self.used;
        HeldBytes { all: (total - reserved + claimed) as u64, large: large as u64 }
    }

    /// Whether half of the budget is used.
    pub(crate) const fn is_short(&self) -> bool {
        self.used.total >= self.max / 2
    }

    /// Whether three quarters of the budget are used, without reservations.
    pub(crate) const fn is_scarce(&self) -> bool {
        self.used.total - self.used.reserved >= self.max / 4 * 3
    }

    /// The bytes of replies from which a connection takes no command. 0 means one at a time.
    pub(crate) const fn unread_limit(&self) -> usize {
        let Usage { total, buffered, unread, reserved, .. } = self.used;
        match self.is_short() {
            false => self.limits.unread,
            // Those three have limits of their own, and must not end the pipelining of others.
            true if total - buffered - unread - reserved < self.max / 8 => self.limits.long,
            true => 0,
        }
    }

    /// Tells the engine how many bytes of long replies it may hand out.
    pub(crate) const fn report_room(&self, core: &mut Core) {
        core.set_reply_room((self.max / 2).saturating_sub(self.used.unread), self.limits.long);
    }

    /// Reserves room for the commands at a connection's gate, as far as there is any. Returns
    /// whether the connection waits in the queue; otherwise it waits only for its own replies.
    pub(crate) fn reserve(&mut self, connection: &mut Connection, core: &Core) -> bool {
        let index = connection.slot();
        while let Some((position, bytes)) = connection.replies.room().gate() {
            self.recount(connection, core);
            let own =
                if position == 0 { connection.unread_bytes() } else { connection.reply_bytes() };
            let is_long = bytes > self.limits.long;
            if own >= self.unread_limit().max(1)
                || (is_long && connection.replies.may_wait_before(position))
            {
                break;
            }
            let is_next = self.queue.front().is_none_or(|&first| first == index)
                || (self.is_large_running && bytes <= PASSING_BYTES_MAX);
            if is_long && !(is_next && self.has_room(bytes, core)) {
                if position > 0 {
                    break;
                }
                if !std::mem::replace(&mut connection.is_queued, true) {
                    self.queue.push_back(index);
                }
                return true;
            }
            connection.replies.room_mut().grant();
            self.leave_queue(connection);
        }
        self.leave_queue(connection);
        self.recount(connection, core);
        false
    }

    /// Whether a long reply may be made now. However much memory is free, only so many are made at
    /// once that none misses its deadline or overloads a core.
    fn has_room(&self, bytes: usize, core: &Core) -> bool {
        let Usage { unread, reserved, .. } = self.used;
        let reserved_max = core.config().inflight_bytes_max / 4 * 3;
        unread + reserved < self.max / 2 && (reserved == 0 || reserved + bytes <= reserved_max)
    }

    /// The connection that has waited for room the longest.
    pub(crate) fn first_queued(&self) -> Option<usize> {
        self.queue.front().copied()
    }

    fn leave_queue(&mut self, connection: &mut Connection) {
        if std::mem::take(&mut connection.is_queued) {
            let place = self.queue.iter().position(|&index| index == connection.slot());
            self.queue.remove(place.expect("the connection is in the queue"));
        }
    }

    /// The bytes that evicting this connection frees; `None` if it may not be evicted.
    pub(crate) fn evictable_bytes(&self, connection: &Connection) -> Option<usize> {
        let bytes = connection.counted.total;
        let is_idle = connection.is_stalled && connection.is_drained() && !connection.paused;
        (is_idle && bytes > SizeLimits::USUAL.long).then_some(bytes)
    }

    /// Whether no more commands can be buffered for a client that does not read.
    pub(crate) const fn is_input_full(&self, connection: &Connection) -> bool {
        let bytes = connection.input.len();
        bytes > self.limits.long
            && (self.used.buffered >= self.max / 2 || bytes >= self.limits.input)
    }

    /// How much may be received from a connection now.
    pub(crate) fn receive(&self, index: usize, connection: &Connection) -> Receive {
        if connection.life.is_closing() {
            // It is dropped. The client may not read its last replies before it has sent it.
            Receive::All
        } else if connection.large.is_waiting() {
            Receive::Nothing
        } else if connection.paused && connection.reading.has_stopped() {
            // Many clients read no reply until they have sent their whole pipeline.
            #[cfg(feature = "failpoints")]
            fail::fail_point!("full-input-stops-receiving", self.is_input_full(connection), |_| {
                Receive::Nothing
            });
            Receive::AtMost(self.limits.long)
        } else if connection.memory_paused || (connection.paused && !self.reads_ahead(connection)) {
            Receive::Nothing
        } else if !self.is_short() || connection.large.claimed_bytes() > 0 {
            Receive::All
        } else if self.admitted == Some(index) {
            Receive::AtMost(connection.missing_bytes.max(self.limits.step))
        } else {
            Receive::AtMost(self.limits.step)
        }
    }

    /// Whether input is buffered although no command is taken: to notice the end of a blocked
    /// client, or to spare one that sends first the second that it takes to find that out.
    const fn reads_ahead(&self, connection: &Connection) -> bool {
        let bytes = connection.input.len();
        let has_room = self.used.buffered < self.max / 2 && bytes < self.limits.read_ahead;
        match connection.state.is_blocked {
            _ if connection.life.is_half_closed() => false,
            true => has_room || bytes < BLOCKED_INPUT_BYTES,
            // The held command may be behind a `WAIT`, which ends only with its client.
            false if connection.holds_command() && connection.replies.may_wait_before(1) => {
                has_room
            }
            false => {
                has_room && !self.is_short() && connection.unread_bytes() >= self.limits.unread / 2
            }
        }
    }

    /// Counts what a connection uses now.
    pub(crate) fn recount(&mut self, connection: &mut Connection, core: &Core) {
        let usage = connection.usage(core);
        self.used.exchange(std::mem::replace(&mut connection.counted, usage), usage);
    }

    /// Counts a short reservation ahead of the next [`Self::recount`], which takes longer.
    pub(crate) const fn add(&mut self, connection: &mut Connection, bytes: usize) {
        self.used.total += bytes;
        connection.counted.total += bytes;
    }

    /// As [`Self::recount`]. Pauses the connection's long command if it is not its turn.
    #[inline(always)]
    pub(crate) fn count(&mut self, index: usize, connection: &mut Connection, core: &Core) {
        self.recount(connection, core);
        let arriving = connection.arriving_bytes();
        let long_bytes = || if self.is_scarce() { self.limits.step } else { self.limits.long };
        if arriving == 0 || arriving <= long_bytes() {
            self.admitted.take_if(|admitted| *admitted == index);
            // Its transaction may have ended with input that had arrived already.
            connection.memory_paused &= arriving > 0;
        } else if !connection.memory_paused
            && self.is_short()
            && *self.admitted.get_or_insert(index) != index
        {
            self.pause(index, connection);
        }
    }

    fn pause(&mut self, index: usize, connection: &mut Connection) {
        connection.memory_paused = true;
        self.paused.push_back(index);
    }

    /// Moves a silent connection behind the paused ones, if it is the admitted one.
    pub(crate) fn pass_on(&mut self, index: usize, connection: &mut Connection) {
        if !self.paused.is_empty() && self.admitted.take_if(|at| *at == index).is_some() {
            self.pause(index, connection);
        }
    }

    /// The next paused connection, if one may continue now.
    pub(crate) fn next(&mut self) -> Option<usize> {
        if self.is_short() && self.admitted.is_some() {
            return None;
        }
        self.paused.pop_front()
    }

    /// Resumes the connection that [`Self::next`] has returned.
    pub(crate) fn resume(&mut self, index: usize, connection: &mut Connection) {
        // It was not the client that was silent.
        (connection.memory_paused, connection.timeouts.active) = (false, true);
        if connection.arriving_bytes() > 0 {
            self.admitted = self.is_short().then_some(index);
        }
    }

    /// Releases the memory of a closed connection.
    pub(crate) fn release(&mut self, index: usize, connection: &mut Connection) {
        self.used.exchange(connection.counted, Usage::default());
        self.admitted.take_if(|admitted| *admitted == index);
        self.leave_queue(connection);
    }
}
