//! The memory budget that the clients of a core share, and the back-pressure that enforces it
//! (`docs/internals/back-pressure.md`).
//!
//! Long replies and buffered commands may each take half of it. Neither waits for the other, as
//! only executing commands frees their input. From half of the budget on, memory is *short*: input
//! is received in small steps, and only one long command or transaction is received further. From
//! three quarters on it is *scarce*: clients that have stalled within one are closed.
//!
//! A large command or transaction claims memory of the whole node instead (`large::input`).
//!
//! No connection that is owed a reply is closed for memory.

use std::collections::VecDeque;

use coracle_engine::Core;
use coracle_ring::Ring;

use super::Usage;
use crate::call::KeptCall;
use crate::clients::commands::waiting::Waiting;
use crate::clients::connection::Connection;
use crate::clients::limits::SizeLimits;
use crate::clients::state::ClientState;
use crate::clients::transport::Receive;
use crate::memory::HeldBytes;

/// Bytes that are always received behind a blocking command.
const BLOCKED_INPUT_BYTES: usize = 64 << 10;
/// Large commands keep their reservations for seconds. Meanwhile replies up to this size pass those
/// that wait for more.
const PASSING_BYTES_MAX: usize = 1 << 20;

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
    pub(super) const fn is_scarce(&self) -> bool {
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
    pub(super) const fn report_room(&self, core: &mut Core) {
        core.set_reply_room((self.max / 2).saturating_sub(self.used.unread), self.limits.long);
    }

    /// Reserves room for the commands at a connection's gate, as far as there is any. Returns
    /// whether the connection waits in the queue; otherwise it waits only for its own replies.
    pub(super) fn reserve(&mut self, connection: &mut Connection, core: &Core) -> bool {
        let index = connection.slot();
        while let Some((position, bytes)) = connection.replies.room().gate() {
            self.recount(connection, core);
            let own = if position == 0 {
                connection.output.unread_bytes()
            } else {
                connection.reply_bytes()
            };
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
                if !std::mem::replace(&mut connection.account.is_queued, true) {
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
    pub(super) fn first_queued(&self) -> Option<usize> {
        self.queue.front().copied()
    }

    fn leave_queue(&mut self, connection: &mut Connection) {
        if std::mem::take(&mut connection.account.is_queued) {
            let place = self.queue.iter().position(|&index| index == connection.slot());
            self.queue.remove(place.expect("the connection is in the queue"));
        }
    }

    /// The bytes that evicting this connection frees; `None` if it may not be evicted.
    pub(super) fn evictable_bytes(&self, connection: &Connection) -> Option<usize> {
        let bytes = connection.account.counted.total;
        let is_idle = connection.timeouts.is_stalled()
            && connection.is_drained()
            && !connection.input.is_paused();
        (is_idle && bytes > SizeLimits::USUAL.long).then_some(bytes)
    }

    /// Whether no more commands can be buffered for a client that does not read.
    pub(crate) const fn is_input_full(&self, connection: &Connection) -> bool {
        let bytes = connection.input.buffer().len();
        bytes > self.limits.long
            && (self.used.buffered >= self.max / 2 || bytes >= self.limits.input)
    }

    /// Tells the ring how much may be received from a connection now.
    #[inline]
    pub(crate) fn update_receive(&self, connection: &mut Connection, ring: &mut Ring) {
        let receive = self.receive(connection);
        connection.transport.set_receive(receive, ring);
    }

    fn receive(&self, connection: &Connection) -> Receive {
        if connection.life.is_closing() {
            // It is dropped. The client may not read its last replies before it has sent it.
            Receive::All
        } else if connection.large.is_waiting() {
            Receive::Nothing
        } else if connection.input.is_paused() && connection.timeouts.has_stopped_reading() {
            // Many clients read no reply until they have sent their whole pipeline.
            #[cfg(feature = "failpoints")]
            fail::fail_point!("full-input-stops-receiving", self.is_input_full(connection), |_| {
                Receive::Nothing
            });
            Receive::AtMost(self.limits.long)
        } else if connection.account.is_paused
            || (connection.input.is_paused() && !self.reads_ahead(connection))
        {
            Receive::Nothing
        } else if !self.is_short() || connection.large.claimed_bytes() > 0 {
            Receive::All
        } else if self.admitted == Some(connection.slot()) {
            Receive::AtMost(connection.input.missing_bytes().max(self.limits.step))
        } else {
            Receive::AtMost(self.limits.step)
        }
    }

    /// Whether input is buffered although no command is taken: to notice the end of a blocked
    /// client, or to spare one that sends first the second that it takes to find that out.
    const fn reads_ahead(&self, connection: &Connection) -> bool {
        let bytes = connection.input.buffer().len();
        let has_room = self.used.buffered < self.max / 2 && bytes < self.limits.read_ahead;
        match connection.blocking.is_blocked() {
            _ if connection.life.is_half_closed() => false,
            true => has_room || bytes < BLOCKED_INPUT_BYTES,
            // The held command may be behind a `WAIT`, which ends only with its client.
            false if connection.holds_command() && connection.replies.may_wait_before(1) => {
                has_room
            }
            false => {
                has_room
                    && !self.is_short()
                    && connection.output.unread_bytes() >= self.limits.unread / 2
            }
        }
    }

    /// Counts what a connection uses now.
    pub(crate) fn recount(&mut self, connection: &mut Connection, core: &Core) {
        let usage = usage(connection, core);
        self.used.exchange(std::mem::replace(&mut connection.account.counted, usage), usage);
    }

    /// Counts a short reservation ahead of the next [`Self::recount`], which takes longer.
    pub(crate) const fn add(&mut self, connection: &mut Connection, bytes: usize) {
        self.used.total += bytes;
        connection.account.counted.total += bytes;
    }

    /// As [`Self::recount`]. Pauses the connection's long command if it is not its turn.
    #[inline(always)]
    pub(crate) fn count(&mut self, connection: &mut Connection, core: &Core) {
        self.recount(connection, core);
        let arriving = arriving_bytes(connection);
        let long_bytes = || if self.is_scarce() { self.limits.step } else { self.limits.long };
        if arriving == 0 || arriving <= long_bytes() {
            self.admitted.take_if(|admitted| *admitted == connection.slot());
            // Its transaction may have ended with input that had arrived already.
            connection.account.is_paused &= arriving > 0;
        } else if !connection.account.is_paused
            && self.is_short()
            && *self.admitted.get_or_insert(connection.slot()) != connection.slot()
        {
            self.pause(connection);
        }
    }

    fn pause(&mut self, connection: &mut Connection) {
        connection.account.is_paused = true;
        self.paused.push_back(connection.slot());
    }

    /// Moves a silent connection behind the paused ones, if it is the admitted one.
    pub(crate) fn pass_on(&mut self, connection: &mut Connection) {
        if !self.paused.is_empty() && self.admitted == Some(connection.slot()) {
            self.admitted = None;
            self.pause(connection);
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
    pub(super) fn resume(&mut self, connection: &mut Connection) {
        // It was not the client that was silent.
        connection.account.is_paused = false;
        connection.timeouts.excuse();
        if arriving_bytes(connection) > 0 {
            self.admitted = self.is_short().then_some(connection.slot());
        }
    }

    /// Releases the memory of a closed connection.
    pub(crate) fn release(&mut self, connection: &mut Connection) {
        self.used.exchange(connection.account.counted, Usage::default());
        self.admitted.take_if(|admitted| *admitted == connection.slot());
        self.leave_queue(connection);
    }
}

/// The memory that the connection uses, or will use soon.
fn usage(connection: &Connection, core: &Core) -> Usage {
    let Connection { state, transport, input, large, waiting, blocking, replies, .. } = connection;
    let Connection { output, calls, limits, .. } = connection;
    let claimed = large.claimed_bytes();
    let commands = core.waiting_bytes(connection.client()).max(large.bytes());
    let commands = (commands + state.transaction.bytes()).saturating_sub(claimed);
    let (input_bytes, reserved) = (input.buffer().memory_bytes(), replies.room().long_bytes());
    let reply_bytes = connection.reply_bytes();
    let mut total = input_bytes + output.spare_bytes() + reply_bytes + commands + calls.bytes();
    total += state.scripts.bytes();
    let has_more = waiting.is_some() | blocking.is_blocked() | transport.is_encrypted();
    if has_more | state.tracker.is_some() {
        let kept = waiting.iter().map(Waiting::call).chain(blocking.call());
        total += kept.map(KeptCall::bytes).sum::<usize>()
            + state.tracker.as_ref().map_or(0, |it| it.bytes())
            + transport.bytes();
    }
    let buffered = if input.is_paused() { input_bytes } else { 0 };
    let mut usage = Usage { total, buffered, unread: 0, reserved, claimed, large: claimed };
    if reply_bytes > limits.long {
        let is_output_full = output.encoded_bytes() >= limits.unread || replies.has_large_reply();
        let unread = if is_output_full { reply_bytes - reserved } else { output.unread_bytes() };
        usage.unread = if unread > limits.long { unread } else { 0 };
        usage.large += if usage.unread > 2 * limits.large_bytes { unread } else { 0 };
    }
    usage
}

/// The least size of the command and the transaction that the client is in the middle of
/// sending; 0 without either, or if the node has granted its memory.
#[inline(always)]
fn arriving_bytes(connection: &Connection) -> usize {
    let Connection { input, large, life, state: ClientState { transaction, .. }, .. } = connection;
    let is_open = transaction.queued().is_some() && !life.has_overflow();
    let queued = if is_open { transaction.bytes() } else { 0 };
    let queued = queued + if large.is_arriving() { large.bytes() } else { 0 };
    match input.is_paused() || input.buffer().is_empty() {
        _ if life.is_closing() || large.claimed_bytes() > 0 => 0,
        true => queued,
        false => queued + input.buffer().len() + input.missing_bytes(),
    }
}
