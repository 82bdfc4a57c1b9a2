//! The memory budget that the clients of a core share, and the backpressure that enforces it. It
//! counts incomplete commands, unread replies, and replies that are expected.
//!
//! From half of the budget on, memory is *short*: clients get their replies one by one, input is
//! received in small steps, and only one long command is received further. From three quarters on
//! it is *scarce*: commands that would need much more are refused, and clients that have stalled
//! with memory in use are closed. Beyond the budget, those with the most unread replies are closed.
//!
//! So a client that keeps sending and reading is slowed down or refused, but not closed.

use std::collections::VecDeque;

use coracle_engine::{Core, Reply};

use super::connection::{Connection, Receive};

/// What is received from a client at once while memory is short. No client is closed for so little.
const STEP_BYTES: usize = 8 << 10;
/// Commands, transactions and replies with more bytes are long.
const LONG_BYTES: usize = 64 << 10;

/// The client memory budget of one core.
#[derive(Debug)]
pub(super) struct ClientMemory {
    used: usize,
    max: usize,
    /// The connection whose long command is received while memory is short.
    admitted: Option<usize>,
    /// The connections that are paused, in the order in which they continue. Some may be closed by
    /// now.
    paused: VecDeque<usize>,
}

impl ClientMemory {
    /// Creates an unused budget of `max` bytes.
    pub(super) const fn new(max: usize) -> Self {
        Self { used: 0, max, admitted: None, paused: VecDeque::new() }
    }

    /// Changes the budget. It may be less than what is in use.
    pub(super) const fn set_max(&mut self, max: usize) {
        self.max = max;
    }

    /// Bytes in use.
    pub(super) const fn used(&self) -> usize {
        self.used
    }

    /// Whether half of the budget is used.
    pub(super) const fn is_short(&self) -> bool {
        self.used >= self.max / 2
    }

    /// Whether three quarters of the budget are used.
    pub(super) const fn is_scarce(&self) -> bool {
        self.used >= self.max / 4 * 3
    }

    /// Reserves memory for a reply of this size.
    ///
    /// # Errors
    /// The reply to give instead, if it is long and memory is scarce.
    pub(super) fn reserve(
        &mut self,
        connection: &mut Connection,
        bytes: usize,
    ) -> Result<(), Reply> {
        self.check_room(bytes)?;
        self.used += bytes;
        connection.counted_bytes += bytes;
        Ok(())
    }

    /// Checks that a reply or a transaction of this size fits the budget.
    ///
    /// # Errors
    /// The reply to give instead, if it is long and memory is scarce.
    pub(super) fn check_room(&self, bytes: usize) -> Result<(), Reply> {
        if bytes <= LONG_BYTES || !self.is_scarce() {
            return Ok(());
        }
        Err(Reply::Error(format!(
            "TRYAGAIN the clients of this core use {} of their {} bytes of memory, so the command \
             was not executed",
            self.used, self.max
        )))
    }

    /// The bytes that evicting this connection frees; `None` if it may not be evicted.
    pub(super) fn evictable_bytes(&self, connection: &Connection) -> Option<usize> {
        let bytes = match connection.is_stalled {
            true => connection.counted_bytes,
            false if self.used > self.max => connection.unread_bytes(),
            false => 0,
        };
        (bytes > LONG_BYTES).then_some(bytes)
    }

    /// How much may be received from a connection now.
    pub(super) fn receive(&self, index: usize, connection: &Connection) -> Receive {
        let short = self.is_short();
        if connection.memory_paused || (connection.paused && !connection.may_buffer_input(short)) {
            Receive::Nothing
        } else if !short || connection.closing {
            Receive::All
        } else if self.admitted == Some(index) {
            Receive::AtMost(connection.missing_bytes.max(STEP_BYTES))
        } else {
            Receive::AtMost(STEP_BYTES)
        }
    }

    /// Counts what a connection uses now. Pauses its long command if it is not its turn.
    pub(super) fn count(&mut self, index: usize, connection: &mut Connection, core: &Core) {
        let bytes = connection.bytes(core);
        self.used = self.used - connection.counted_bytes + bytes;
        connection.counted_bytes = bytes;
        let long_bytes = if self.is_scarce() { STEP_BYTES } else { LONG_BYTES };
        if connection.arriving_bytes() <= long_bytes {
            self.admitted.take_if(|admitted| *admitted == index);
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
    pub(super) fn pass_on(&mut self, index: usize, connection: &mut Connection) {
        if !self.paused.is_empty() && self.admitted.take_if(|at| *at == index).is_some() {
            self.pause(index, connection);
        }
    }

    /// The next paused connection, if one may continue now.
    pub(super) fn next(&mut self) -> Option<usize> {
        if self.is_short() && self.admitted.is_some() {
            return None;
        }
        self.paused.pop_front()
    }

    /// Resumes the connection that [`Self::next`] has returned.
    pub(super) fn resume(&mut self, index: usize, connection: &mut Connection) {
        // It was not the client that was silent.
        (connection.memory_paused, connection.timeouts.active) = (false, true);
        if connection.arriving_bytes() > 0 {
            self.admitted = self.is_short().then_some(index);
        }
    }

    /// Releases the memory of a closed connection.
    pub(super) fn release(&mut self, index: usize, connection: &Connection) {
        self.used -= connection.counted_bytes;
        self.admitted.take_if(|admitted| *admitted == index);
    }
}
