//! One client connection: bytes in, commands in order, replies in the same order, bytes out.
//!
//! Each part keeps its fields to its own file or folder. This file has only what concerns several
//! parts at once.
//!
//! Not here: what commands do (`engine`, `admin`), and the way of a reply (`output::replies`).

use std::rc::Rc;

use coracle_engine::{ClientId, Core, Token, Unblock, WallMillis};
use coracle_ring::Ring;

use super::blocking::Blocking;
use super::commands::waiting::Waiting;
use super::deliveries::{Deliveries, Socket};
use super::input::Input;
use super::large::{Finished, Large};
use super::lifecycle::timeouts::Timeouts;
use super::lifecycle::{Closing, Lifecycle};
use super::limits::SizeLimits;
use super::memory::Account;
use super::meter::{Calls, Meter};
use super::output::Output;
use super::output::reply_queue::ReplyQueue;
use super::pubsub::ScriptMessages;
use super::state::ClientState;
use super::transport::{Receive, Transport};
use crate::offload::Offload;
use crate::shared::Shared;

/// Unanswered commands per connection; at this limit backpressure stops reading from it.
const PENDING_MAX: usize = 1024;
/// Reading goes on once this few are left.
const PENDING_RESUME: usize = PENDING_MAX / 2;
/// Bytes of commands that may wait in the engine for those before them.
const WAITING_BYTES_MAX: usize = 1 << 20;

/// A client connection. Its first parts are in the order in which a command passes them.
pub(super) struct Connection {
    pub(super) transport: Transport,
    pub(super) input: Input,
    /// Its large command or transaction.
    pub(super) large: Large,
    /// The command that was read and has not begun.
    pub(super) waiting: Option<Waiting>,
    pub(super) blocking: Blocking,
    pub(super) deliveries: Deliveries,
    /// The commands that have begun.
    pub(super) replies: ReplyQueue,
    pub(super) output: Output,
    /// User, database, protocol version, transaction and subscriptions.
    pub(super) state: ClientState,
    pub(super) life: Lifecycle,
    pub(super) timeouts: Timeouts,
    /// Its standing in the memory budget.
    pub(super) account: Account,
    /// Measures the latency of its commands.
    pub(super) calls: Calls,
    /// Whether messages of its scripts may be under way.
    pub(super) script_messages: ScriptMessages,
    pub(super) limits: SizeLimits,
    /// The threads for large commands and replies.
    pub(super) offload: Rc<Offload<Shared, Finished>>,
}

impl Connection {
    /// A connection in table slot `slot`. Its commands are numbered from `first` on.
    pub(super) fn new(
        transport: Transport,
        state: ClientState,
        slot: usize,
        first: u64,
        meter: Rc<Meter>,
        offload: Rc<Offload<Shared, Finished>>,
        limits: SizeLimits,
    ) -> Self {
        Self {
            transport,
            input: Input::new(&state, &limits),
            large: Large::default(),
            waiting: None,
            blocking: Blocking::default(),
            deliveries: Deliveries::default(),
            replies: ReplyQueue::new(slot, first, limits),
            output: Output::default(),
            state,
            life: Lifecycle::default(),
            timeouts: Timeouts::default(),
            account: Account::default(),
            calls: Calls::new(meter),
            script_messages: ScriptMessages::default(),
            limits,
            offload,
        }
    }

    /// The id by which the engine knows this connection. Id 0 is that of `changes`.
    pub(super) fn client(&self) -> ClientId {
        ClientId(u32::try_from(self.slot() + 1).expect("a core has far fewer connections"))
    }

    /// Its place in the table of connections.
    pub(super) const fn slot(&self) -> usize {
        self.replies.slot()
    }

    /// Whether input is left, or a part of a command has arrived.
    pub(super) const fn has_input(&self) -> bool {
        !self.input.buffer().is_empty() || self.large.is_arriving()
    }

    /// Whether a command was taken, and is neither pending nor answered yet.
    pub(super) const fn holds_command(&self) -> bool {
        self.waiting.is_some()
    }

    /// Closes the connection after the pending commands, and executes none that it holds.
    pub(super) fn drop_waiting(&mut self, reason: Closing) {
        self.waiting = None;
        self.life.close_unanswered(reason);
    }

    /// Stops taking commands after a protocol error, and starts to drain the input.
    pub(super) fn refuse(&mut self) {
        self.life.close_draining(Closing::BadInput, self.input.refused_bytes());
    }

    /// Formats the connection's line of `CLIENT LIST`.
    pub(super) fn line(&self, now: WallMillis) -> String {
        let input_bytes = self.input.buffer().len() + self.large.bytes();
        let buffered = (input_bytes, self.output.queued_bytes());
        self.state.line_with(now, buffered, self.blocking.is_blocked())
    }

    /// Drops the blocking command of this token, and answers no later one.
    pub(super) fn abandon(&mut self, token: Token) {
        if self.blocking.is_blocked() && self.replies.abandon(token) {
            self.blocking.end();
            self.life.close_unanswered(Closing::Unanswerable);
        }
    }

    /// Ends the wait of a blocked connection that is closing, or is not received from.
    pub(super) fn unblock_if_unwatched(&self, core: &mut Core) {
        if self.blocking.is_blocked()
            && (self.life.is_closing() || self.transport.receive() == Receive::Nothing)
        {
            core.unblock(self.client(), Unblock::Disconnect);
        }
    }

    /// Its deliveries, with what they look at.
    pub(super) fn deliveries_on<'a>(
        &'a mut self,
        ring: &'a Ring,
        core: &'a mut Core,
    ) -> (&'a mut Deliveries, Socket<'a>) {
        let (client, output, transport) = (self.client(), &self.output, &self.transport);
        (&mut self.deliveries, Socket { client, output, transport, ring, core })
    }

    /// Tells the engine which elements the last command cannot acknowledge.
    pub(super) fn report_unread(&mut self, core: &mut Core) {
        let count = self.blocking.count_unread(self.input.command_at());
        core.set_unread_elements(self.client(), count);
    }

    /// Whether no further command may be taken now, given the limit on its replies.
    #[inline(always)]
    pub(super) fn is_full(&self, unread_limit: usize, core: &Core) -> bool {
        self.fills_engine(core) || self.is_full_of_replies(unread_limit)
    }

    /// Whether no more of its commands may wait in the engine.
    pub(super) fn fills_engine(&self, core: &Core) -> bool {
        core.waiting_bytes(self.client()) >= WAITING_BYTES_MAX
    }

    fn is_full_of_replies(&self, unread_limit: usize) -> bool {
        self.replies.has_exclusive()
            || self.blocking.is_blocked()
            || self.holds_command()
            || self.large.is_waiting()
            || self.state.tracker.as_ref().is_some_and(|it| it.is_parked())
            || self.state.transaction.needs_reply()
            || self.replies.len() >= if unread_limit == 0 { 1 } else { PENDING_MAX }
            || self.reply_bytes() >= unread_limit.max(1)
            || self.replies.room().is_full()
    }

    /// Whether a full connection has drained enough to go on.
    pub(super) fn may_resume(&self, unread_limit: usize, core: &Core) -> bool {
        self.life.has_overflow()
            || (self.replies.len() <= PENDING_RESUME && !self.is_full(unread_limit / 2, core))
    }

    /// Bytes of replies that are not sent yet, and of those that are expected.
    pub(super) const fn reply_bytes(&self) -> usize {
        self.output.unread_bytes() + self.replies.room().bytes()
    }

    /// Releases empty buffers, because the connection has been idle for a while.
    pub(super) fn release_buffers(&mut self) {
        self.input.shrink();
        self.calls.shrink();
        self.replies.room_mut().restart();
        self.transport.shrink();
        self.output.shrink();
        self.release_scripts();
    }

    /// Unpins its scripts, if no command can refer to them.
    pub(super) fn release_scripts(&mut self) {
        if self.replies.is_empty() && !self.state.transaction.is_open() {
            self.state.scripts.release();
        }
    }

    /// Whether nothing is to be done for it until its client sends more.
    pub(super) fn is_idle(&self) -> bool {
        let is_held_up = self.input.is_paused()
            || self.account.has_gate()
            || self.transport.receive() != Receive::All;
        let has_large = self.account.has_claim() || self.large.is_waiting();
        self.life.is_untroubled()
            && self.is_drained()
            && !(is_held_up || has_large || self.has_input())
    }

    /// Whether everything taken is answered and handed to the kernel.
    pub(super) fn is_drained(&self) -> bool {
        let is_answered = self.replies.is_empty() && !self.holds_command();
        is_answered && !self.life.owes_refusals() && self.output.is_drained()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use coracle_engine::command::ReplyShape;
    use coracle_engine::{CoreId, Reply, Via};
    use coracle_net::resp::{self, Protocol};
    use coracle_ring::{Ring, RingConfig};
    use coracle_setup::config::test_config;

    use super::super::state::tests::state;
    use super::*;
    use crate::admin::Timings;
    use crate::call::Call;
    use crate::clients::lifecycle::timeouts::{self, OUTPUT_SECONDS};
    use crate::offload::Pool;

    fn connection(ring: &mut Ring) -> Connection {
        let (near, _) = UnixStream::pair().expect("a pair of sockets");
        let config = test_config("--id 1 --cluster t --data-dir /d --node 1=h:1/2/3");
        let meter = Meter::new(Timings::new(&config).into(), CoreId(0));
        Connection::new(
            Transport::new(ring.add_socket(0, near), None),
            state(Via::Plain, &config),
            0,
            0,
            meter.into(),
            Pool::new().handle(ring.waker()).into(),
            SizeLimits::USUAL,
        )
    }

    fn small_ring() -> Ring {
        let small = RingConfig { entries: 8, recv_buffer_count: 2, recv_buffer_bytes: 4096 };
        Ring::new(small).expect("tests need io_uring")
    }

    /// Unread replies stop the taking of commands. Only a client that reads none of them is closed.
    #[test]
    fn output_limits_hold_to_the_byte() {
        let (mut ring, limit) = (small_ring(), SizeLimits::USUAL.unread);
        for (bytes, reads) in [(limit - 1, false), (limit, false), (5 * limit, true)] {
            let mut connection = connection(&mut ring);
            let framing = format!("${bytes}\r\n\r\n").len();
            connection.answer(Reply::Bulk(vec![0; bytes - framing]));
            assert_eq!(connection.output.encoded_bytes(), bytes);
            assert_eq!(connection.is_full_of_replies(limit), bytes >= limit);
            assert!(connection.is_full_of_replies(0), "any reply that waits is too much");
            connection.take_output();
            let closed_after = (0..3 * OUTPUT_SECONDS).find(|&second| {
                let unsent_bytes = 1000 - if reads { second as usize / 30 } else { 0 };
                connection.timeouts.check_reading(true, || unsent_bytes);
                timeouts::check(&mut connection, 5, false).is_some()
            });
            assert_eq!(closed_after, (!reads).then_some(OUTPUT_SECONDS + 1), "{bytes}");
        }
    }

    /// Replies that had waited for an earlier one were left out from 32 MiB on.
    #[test]
    fn no_reply_is_left_out_however_many_arrive_at_once() {
        let mut connection = connection(&mut small_ring());
        let tokens: Vec<_> = (0..50).map(|_| connection.expect(ReplyShape::Plain, 0)).collect();
        let reply = |token: Token| Reply::Bulk(vec![token.0 as u8; 1 << 20]);
        tokens.iter().rev().for_each(|&token| connection.reply(token, reply(token)));
        let (mut got, mut want) = (Vec::new(), Vec::new());
        tokens.iter().for_each(|&it| resp::encode_reply(&reply(it), Protocol::Resp2, &mut want));
        while let Some(chunks) = connection.take_output() {
            chunks.iter().for_each(|chunk| got.extend_from_slice(chunk.bytes()));
            connection.output.sent(Vec::new());
        }
        assert!(got == want && connection.is_drained());
    }

    /// The client would take the first refusal for the reply to the blocking command.
    #[test]
    fn no_refusal_follows_a_command_without_a_reply() {
        let mut connection = connection(&mut small_ring());
        let token = connection.expect(ReplyShape::Plain, 0);
        connection.blocking.begin(&Call::find(&[b"BLPOP"]).unwrap(), ReplyShape::Plain);
        connection.life.overflow(3);
        assert!(connection.take_output().is_none());
        connection.abandon(token);
        assert!(connection.take_output().is_none() && connection.is_drained());
    }
}
