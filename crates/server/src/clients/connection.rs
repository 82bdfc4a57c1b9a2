//! One client connection: bytes in, commands in order, replies in the same order, bytes out.
//!
//! Not here: what commands do (`engine`, `admin`), the way of a reply (`replies`), and the socket
//! itself (`ring`).

use std::ops::Range;
use std::rc::Rc;

use coracle_engine::command::ReplyShape;
use coracle_engine::{ClientId, Core, Reply, ReplySize, Token, WallMillis};
use coracle_net::resp::{self, Limits, Parsed, ProtocolError, RequestParser};
use coracle_ring::{Ring, SocketId};

use super::commands::waiting::Waiting;
use super::deliveries::Deliveries;
use super::input::buffer::InputBuffer;
use super::large::{Finished, Large};
use super::lifecycle::timeouts::{Reading, Timeouts};
use super::lifecycle::{Closing, Lifecycle};
use super::limits::SizeLimits;
use super::memory::budget::Usage;
use super::meter::{Calls, Meter};
use super::output::large_replies::Chunks;
use super::output::pushes::{Backlog, Piece, Pushes};
use super::output::reply_queue::{Answer, Pending, ReplyQueue};
use super::pubsub::ScriptMessages;
use super::state::ClientState;
use crate::call::KeptCall;
use crate::offload::Offload;
use crate::shared::Shared;
use crate::tls::Channel;

/// Unanswered commands per connection; at this limit backpressure stops reading from it.
const PENDING_MAX: usize = 1024;
/// Reading goes on once this few are left.
const PENDING_RESUME: usize = PENDING_MAX / 2;
/// Bytes of commands that may wait in the engine for those before them.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// Bytes of messages that a subscriber may leave unread at any time, beside one long message.
const MESSAGES_HARD_MAX: usize = 32 << 20;

/// Flow control: how much the ring may receive from a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Receive {
    Nothing,
    AtMost(usize),
    All,
}

/// A client connection.
pub(super) struct Connection {
    /// Its socket.
    pub(super) socket: SocketId,
    /// Its encryption, unless it carries plain text.
    pub(super) tls: Option<Box<Channel>>,
    /// Protocol version, authentication, names.
    pub(super) state: ClientState,
    pub(super) life: Lifecycle,
    pub(super) replies: ReplyQueue,
    /// Bytes of commands that have not arrived completely, or were not taken yet.
    pub(super) input: InputBuffer,
    /// Minimum number of bytes that the command at the start of `input` still needs.
    pub(super) missing_bytes: usize,
    /// Backpressure: no further commands are taken for now.
    pub(super) paused: bool,
    /// Whether receiving a long command is paused until memory is free.
    pub(super) memory_paused: bool,
    /// The last value of [`Self::usage`] that was counted.
    pub(super) counted: Usage,
    /// It is in the queue of those that wait for room.
    pub(super) is_queued: bool,
    /// The engine has a gate for it, which must be opened.
    pub(super) has_gate: bool,
    /// A reply since the last turn was much longer than its reservation.
    pub(super) is_underestimated: bool,
    /// The output waits for the reply to `EXEC`, so that a transaction that has arrived whole takes
    /// one send. That ends within a second.
    pub(super) awaits_exec: bool,
    /// Whether the client reads its replies.
    pub(super) reading: Reading,
    /// The client has been silent for a second while it was its turn to send.
    pub(super) is_stalled: bool,
    /// The kernel is executing a send.
    pub(super) sending: bool,
    /// Deadlines of the client.
    pub(super) timeouts: Timeouts,
    /// Measures the latency of its commands.
    pub(super) calls: Calls,
    pub(super) waiting: Option<Waiting>,
    /// The command that blocks it, which is authorized again if rights change.
    pub(super) blocking: Option<KeptCall>,
    /// The replies with its held elements.
    pub(super) deliveries: Deliveries,
    /// The node itself has refused a command since the last one that blocked.
    pub(super) has_failed: bool,
    /// Whether messages of its scripts may be under way.
    pub(super) script_messages: ScriptMessages,
    /// Its large command or transaction.
    pub(super) large: Large,
    /// The threads for those, and for large replies.
    pub(super) offload: Rc<Offload<Shared, Finished>>,
    receive: Receive,
    parser: RequestParser,
    pub(super) limits: SizeLimits,
    /// Messages for a subscriber. They are sent between the replies of `output`.
    pub(super) pushes: Pushes,
    pub(super) output: Vec<u8>,
    /// The large reply that follows `output`.
    pub(super) chunks: Chunks,
    /// Bytes that the kernel is sending.
    pub(super) sent_bytes: usize,
    pub(super) spare: Vec<u8>,
}

impl Connection {
    /// A connection in table slot `slot`. Its commands are numbered from `first` on.
    pub(super) fn new(
        socket: SocketId,
        state: ClientState,
        slot: usize,
        first: u64,
        meter: Rc<Meter>,
        offload: Rc<Offload<Shared, Finished>>,
        limits: SizeLimits,
    ) -> Self {
        Self {
            socket,
            tls: None,
            life: Lifecycle::default(),
            replies: ReplyQueue::new(slot, first, limits),
            input: InputBuffer::default(),
            missing_bytes: 0,
            paused: false,
            memory_paused: false,
            counted: Usage::default(),
            is_queued: false,
            has_gate: false,
            is_underestimated: false,
            awaits_exec: false,
            reading: Reading::default(),
            is_stalled: false,
            receive: Receive::Nothing,
            sending: false,
            timeouts: Timeouts::default(),
            calls: Calls::new(meter),
            parser: RequestParser::new(parser_limits(&state, &limits)),
            large: Large::default(),
            offload,
            chunks: Chunks::default(),
            state,
            limits,
            waiting: None,
            blocking: None,
            deliveries: Deliveries::default(),
            has_failed: false,
            script_messages: ScriptMessages::default(),
            pushes: Pushes::default(),
            output: Vec::new(),
            sent_bytes: 0,
            spare: Vec::new(),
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

    /// Finds the next command at the start of `input`. `None` if a large one begins there.
    #[inline(always)]
    pub(super) fn parse(
        &mut self,
        input: &[u8],
        args: &mut Vec<Range<usize>>,
    ) -> Result<Option<Parsed>, ProtocolError> {
        use ProtocolError::{CommandTooLarge, InvalidBulkLength, InvalidMultibulkLength};
        match self.parser.parse(input, args) {
            Err(InvalidMultibulkLength | InvalidBulkLength | CommandTooLarge { .. })
                if self.state.user.is_authenticated() =>
            {
                if input.starts_with(b"*") {
                    self.large.begin();
                    return Ok(None);
                }
                // The length of its line bounds an inline command.
                self.reset_parser();
                RequestParser::new(Limits::DEFAULT).parse(input, args).map(Some)
            }
            parsed => parsed.map(Some),
        }
    }

    /// Prepares for the command behind one that has exceeded the limits of the parser.
    pub(super) fn reset_parser(&mut self) {
        self.parser = RequestParser::new(parser_limits(&self.state, &self.limits));
    }

    /// Whether input is left, or a part of a command has arrived.
    pub(super) const fn has_input(&self) -> bool {
        !self.input.is_empty() || self.large.is_arriving()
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
        self.life.close_draining(Closing::BadInput, self.parser.refused_bytes());
    }

    /// Updates the parser's size limits, which depend on whether the client is authenticated.
    pub(super) fn update_limits(&mut self) {
        self.parser.set_limits(parser_limits(&self.state, &self.limits));
    }

    /// Takes a command that is answered later and waits for no room, although it holds `bytes`
    /// until then; the token names it.
    pub(super) fn expect(&mut self, shape: ReplyShape, bytes: usize) -> Token {
        let token = self.expect_sized(shape, ReplySize::known(bytes));
        if self.replies.gate() == Some(token) {
            self.replies.room_mut().grant();
        }
        token
    }

    /// Takes a command whose reply needs room. If that is long, the command is at the gate.
    #[inline(always)]
    pub(super) fn expect_sized(&mut self, shape: ReplyShape, size: ReplySize) -> Token {
        let (protocol, call) = (self.state.protocol, self.calls.take());
        let is_muted = self.state.replies.take_muted();
        self.replies
            .push(Pending { answer: Answer::Missing, protocol, shape, call, is_muted }, size)
    }

    /// Takes an exclusive command, a core query or `SCRIPT LOAD`: the connection takes no further
    /// command until this one has its reply.
    pub(super) fn expect_exclusive(&mut self) -> Token {
        self.replies.make_exclusive();
        self.expect(ReplyShape::Plain, 0)
    }

    /// Formats the connection's line of `CLIENT LIST`.
    pub(super) fn line(&self, now: WallMillis) -> String {
        let output_bytes = self.output.len() + self.chunks.bytes() + self.pushes.bytes();
        self.state.line(now, self.input.len() + self.large.bytes, output_bytes)
    }

    /// Drops the blocking command of this token, and answers no later one.
    pub(super) fn abandon(&mut self, token: Token) {
        if self.state.is_blocked && self.replies.abandon(token) {
            self.state.is_blocked = false;
            self.life.close_unanswered(Closing::Unanswerable);
        }
    }

    /// Whether the ring receives from the client.
    pub(super) fn is_receiving(&self) -> bool {
        self.receive != Receive::Nothing
    }

    /// Sends confirmations that have no place in the reply of their transaction.
    pub(super) fn push_confirmations(&mut self, confirmations: &[Reply], backlog: &Backlog) {
        let mut bytes = Vec::new();
        resp::encode_pushes(confirmations, self.state.protocol, &mut bytes);
        self.push_message(&backlog.piece(&bytes));
    }

    /// Sends a piece of a message. As in Redis, a client's own message follows the reply to the
    /// command that has published it.
    pub(super) fn push_message(&mut self, piece: &Rc<Piece>) {
        self.pushes.push(piece, self.replies.published_until());
        if self.chunks.is_empty() {
            self.pushes.release(self.replies.first_sequence(), self.output.len());
        }
    }

    /// Bytes of messages that wait for the client.
    pub(super) const fn unread_message_bytes(&self) -> usize {
        self.pushes.bytes()
    }

    /// Whether the client reads its messages so slowly that it must be closed.
    pub(super) const fn is_slow_subscriber(&self) -> bool {
        self.pushes.bytes() > MESSAGES_HARD_MAX + self.pushes.long_bytes()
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
            || self.state.is_blocked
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
        self.unread_bytes() + self.replies.room().bytes()
    }

    /// Bytes of replies that wait for the client.
    pub(super) const fn unread_bytes(&self) -> usize {
        self.output.len() + self.chunks.bytes() + self.sent_bytes
    }

    /// Tells the ring how much to receive from now on.
    pub(super) fn set_receive(&mut self, receive: Receive, ring: &mut Ring) {
        match receive {
            Receive::AtMost(bytes) => ring.receive_at_most(self.socket, bytes),
            _ if receive == self.receive => {}
            Receive::Nothing => ring.pause_receive(self.socket),
            Receive::All => ring.receive(self.socket),
        }
        self.receive = receive;
    }

    /// Records that the client has sent or read something.
    pub(super) const fn note_activity(&mut self) {
        (self.timeouts.active, self.is_stalled) = (true, false);
    }

    /// Records a second without activity, which may mark the client as stalled.
    pub(super) fn note_silence(&mut self) {
        let may_send = self.receive != Receive::Nothing && self.replies.is_empty();
        self.is_stalled |= may_send && !self.sending && !self.reading.has_unsent();
    }

    /// Releases empty buffers, because the connection has been idle for a while.
    pub(super) fn release_buffers(&mut self) {
        self.input.shrink();
        self.calls.shrink();
        self.replies.room_mut().restart();
        self.tls.iter_mut().for_each(|tls| tls.release());
        self.release_scripts();
        for buffer in [&mut self.output, &mut self.spare] {
            if buffer.is_empty() {
                *buffer = Vec::new();
            }
        }
    }

    /// Unpins its scripts, if no command can refer to them.
    pub(super) fn release_scripts(&mut self) {
        if self.replies.is_empty() && !self.state.transaction.is_open() {
            self.state.scripts.release();
        }
    }

    /// The memory that the connection uses, or will use soon.
    pub(super) fn usage(&self, core: &Core) -> Usage {
        let claimed = self.large.claimed_bytes();
        let commands = core.waiting_bytes(self.client()).max(self.large.bytes);
        let commands = (commands + self.state.transaction.bytes()).saturating_sub(claimed);
        let (input, reserved) = (self.input.memory_bytes(), self.replies.room().long_bytes());
        let replies = self.reply_bytes();
        let mut total = input + self.spare.capacity() + replies + commands + self.calls.bytes();
        total += self.state.scripts.bytes();
        let has_more = self.waiting.is_some() | self.blocking.is_some() | self.tls.is_some();
        if has_more | self.state.tracker.is_some() {
            let kept = self.waiting.iter().map(Waiting::call).chain(&self.blocking);
            total += kept.map(KeptCall::bytes).sum::<usize>()
                + self.state.tracker.as_ref().map_or(0, |it| it.bytes())
                + self.tls.as_ref().map_or(0, |tls| tls.bytes());
        }
        let buffered = if self.paused { input } else { 0 };
        let mut usage = Usage { total, buffered, unread: 0, reserved, claimed, large: claimed };
        if replies > self.limits.long {
            let is_output_full =
                self.output.len() >= self.limits.unread || self.replies.has_large_reply();
            let unread = if is_output_full { replies - reserved } else { self.unread_bytes() };
            usage.unread = if unread > self.limits.long { unread } else { 0 };
            usage.large += if usage.unread > 2 * self.limits.large_bytes { unread } else { 0 };
        }
        usage
    }

    /// The least size of the command and the transaction that the client is in the middle of
    /// sending; 0 without either, or if the node has granted its memory.
    #[inline(always)]
    pub(super) fn arriving_bytes(&self) -> usize {
        let transaction = &self.state.transaction;
        let is_open = transaction.queued().is_some() && !self.life.has_overflow();
        let queued = if is_open { transaction.bytes() } else { 0 };
        let queued = queued + if self.large.is_arriving() { self.large.bytes } else { 0 };
        match self.paused || self.input.is_empty() {
            _ if self.life.is_closing() || self.large.claimed_bytes() > 0 => 0,
            true => queued,
            false => queued + self.input.len() + self.missing_bytes,
        }
    }

    /// Whether nothing is to be done for it until its client sends more.
    pub(super) fn is_idle(&self) -> bool {
        let is_held_up = self.paused || self.has_gate || self.receive != Receive::All;
        let has_large = self.counted.claimed > 0 || self.large.is_waiting();
        self.life.is_untroubled()
            && self.is_drained()
            && !(is_held_up || has_large || self.has_input())
    }

    /// Whether everything taken is answered and handed to the kernel.
    pub(super) fn is_drained(&self) -> bool {
        let is_answered = self.replies.is_empty() && !self.holds_command();
        is_answered && !self.life.owes_refusals() && !self.has_output() && !self.sending
    }
}

const fn parser_limits(state: &ClientState, limits: &SizeLimits) -> Limits {
    let (args_max, bytes) = (limits.large_count, limits.large_bytes);
    let usual =
        Limits { args_max, bulk_bytes_max: bytes, command_bytes_max: bytes, ..Limits::DEFAULT };
    if state.user.is_authenticated() { usual } else { Limits::BEFORE_AUTH }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use coracle_engine::{CoreId, Via};
    use coracle_net::resp::Protocol;
    use coracle_ring::{Ring, RingConfig};
    use coracle_setup::config::test_config;

    use super::super::state::tests::state;
    use super::*;
    use crate::admin::Timings;
    use crate::clients::lifecycle::timeouts::OUTPUT_SECONDS;
    use crate::offload::Pool;

    fn connection(ring: &mut Ring) -> Connection {
        let (near, _) = UnixStream::pair().expect("a pair of sockets");
        let config = test_config("--id 1 --cluster t --data-dir /d --node 1=h:1/2/3");
        let meter = Meter::new(Timings::new(&config).into(), CoreId(0));
        Connection::new(
            ring.add_socket(0, near),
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
            assert_eq!(connection.output.len(), bytes);
            assert_eq!(connection.is_full_of_replies(limit), bytes >= limit);
            assert!(connection.is_full_of_replies(0), "any reply that waits is too much");
            connection.take_output();
            let closed_after = (0..3 * OUTPUT_SECONDS).find(|&second| {
                connection.reading.check(1000 - if reads { second as usize / 30 } else { 0 }, true);
                connection.check_timeouts(5, false).is_some()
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
            connection.sent(Vec::new());
        }
        assert!(got == want && connection.is_drained());
    }

    /// The client would take the first refusal for the reply to the blocking command.
    #[test]
    fn no_refusal_follows_a_command_without_a_reply() {
        let mut connection = connection(&mut small_ring());
        let token = connection.expect(ReplyShape::Plain, 0);
        connection.state.is_blocked = true;
        connection.life.overflow(3);
        assert!(connection.take_output().is_none());
        connection.abandon(token);
        assert!(connection.take_output().is_none() && connection.is_drained());
    }
}
