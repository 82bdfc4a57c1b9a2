//! One client connection: bytes in, commands in order, replies in the same order, bytes out.
//!
//! Not here: what commands do (`engine`, `admin`) and the socket itself (`ring`).

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::time::Instant;

use coracle_engine::command::ReplyShape;
use coracle_engine::{ClientId, Core, Reply, Token, WallMillis};
use coracle_net::resp::{self, Limits, Parsed, Protocol, ProtocolError, RequestParser};
use coracle_ring::{Chunk, Ring, SocketId};

use super::input::{BUFFER_KEEP, InputBuffer};
use super::meter::{Call, Calls, Meter};
use super::pubsub::Held;
use super::pushes::{Backlog, Piece, Pushes};
use super::state::ClientState;
use super::timeouts::{Overdue, State, Timeouts};
use crate::tls::Channel;

/// Unanswered commands per connection; at this limit backpressure stops reading from it.
const PENDING_MAX: usize = 1024;
/// Reading goes on once this few are left.
const PENDING_RESUME: usize = PENDING_MAX / 2;
/// Bytes of commands that may wait in the engine for those before them.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// Reply bytes that may wait, expected replies included; beyond that nothing more is read from the
/// connection, and it is closed if the client does not read for long.
pub(super) const OUTPUT_SOFT_MAX: usize = 8 << 20;
/// Reply bytes that may wait; beyond that the connection is closed.
const OUTPUT_HARD_MAX: usize = 32 << 20;
/// Bytes that are received from a client that does not read its replies meanwhile.
const INPUT_MAX: usize = 32 << 20;
/// Bytes that are received behind a blocking command while memory is short.
const BLOCKED_INPUT_MAX: usize = 64 << 10;
/// Bits of a token that number the commands of a connection slot; the rest name the slot.
const SEQUENCE_BITS: u32 = 40;

/// The slot of the connection table that a token belongs to.
pub(super) const fn slot_of(token: Token) -> usize {
    (token.0 >> SEQUENCE_BITS) as usize
}

/// A command that was taken and not answered yet.
struct Pending {
    reply: Option<Reply>,
    protocol: Protocol,
    /// Approximate size of the reply, or of the expected one.
    bytes: usize,
    /// How its reply differs in RESP2.
    shape: ReplyShape,
    call: Call,
}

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
    /// Bytes of commands that have not arrived completely, or were not taken yet.
    pub(super) input: InputBuffer,
    /// Minimum number of bytes that the command at the start of `input` still needs.
    pub(super) missing_bytes: usize,
    /// Backpressure: no further commands are taken for now.
    pub(super) paused: bool,
    /// Whether receiving a long command is paused until memory is free.
    pub(super) memory_paused: bool,
    /// The last value of [`Self::bytes`] that was counted.
    pub(super) counted_bytes: usize,
    /// The client has been silent for a second while it was its turn to send or to read.
    pub(super) is_stalled: bool,
    /// Whether the connection is on the list of those to process at the end of the turn.
    pub(super) touched: bool,
    /// Whether it will be closed once all commands that were taken are answered.
    pub(super) closing: bool,
    /// The client closed its sending side: nothing follows `input`.
    pub(super) half_closed: bool,
    /// It was refused in the middle of a command: its input is received and dropped until the
    /// client has had time to read the reply.
    pub(super) draining: bool,
    /// Bytes of an argument that was refused for its length and may still arrive.
    pub(super) refused_bytes: usize,
    /// When a draining connection is closed, once the reply was sent.
    pub(super) close_at: Option<Instant>,
    /// The kernel is executing a send.
    pub(super) sending: bool,
    /// Deadlines of the client.
    pub(super) timeouts: Timeouts,
    /// Measures the latency of its commands.
    pub(super) calls: Calls,
    /// A login or a command of pub/sub that was taken, and waits for its turn.
    pub(super) held: Option<Held>,
    /// The command that blocks it, which is authorized again if rights change.
    pub(super) blocking: Option<Held>,
    receive: Receive,
    parser: RequestParser,
    pending: VecDeque<Pending>,
    /// Bytes of the replies of `pending`.
    awaited_bytes: usize,
    /// Sequence number of the first pending command.
    first: u64,
    slot: u64,
    /// The last command is exclusive, see [`Self::expect_exclusive`].
    exclusive: bool,
    /// The sequence number after the last command that publishes.
    published_until: u64,
    /// Messages for a subscriber. They are sent between the replies of `output`.
    pushes: Pushes,
    output: Vec<u8>,
    /// Bytes that the kernel is sending.
    sent_bytes: usize,
    spare: Vec<u8>,
}

impl Connection {
    /// A connection in table slot `slot`. `first` continues the numbers of the slot's earlier
    /// connections, so that a late reply to one of those is told apart.
    pub(super) fn new(
        socket: SocketId,
        state: ClientState,
        slot: usize,
        first: u64,
        meter: Rc<Meter>,
    ) -> Self {
        Self {
            socket,
            tls: None,
            input: InputBuffer::default(),
            missing_bytes: 0,
            paused: false,
            memory_paused: false,
            counted_bytes: 0,
            is_stalled: false,
            receive: Receive::Nothing,
            touched: false,
            closing: false,
            half_closed: false,
            draining: false,
            refused_bytes: 0,
            close_at: None,
            sending: false,
            timeouts: Timeouts::default(),
            calls: Calls::new(meter),
            parser: RequestParser::new(limits(&state)),
            state,
            pending: VecDeque::new(),
            awaited_bytes: 0,
            first,
            slot: slot as u64,
            exclusive: false,
            held: None,
            blocking: None,
            published_until: first,
            pushes: Pushes::default(),
            output: Vec::new(),
            sent_bytes: 0,
            spare: Vec::new(),
        }
    }

    /// The sequence number that the next connection of this slot starts with.
    pub(super) fn next_sequence(&self) -> u64 {
        self.first + self.pending.len() as u64
    }

    /// The id by which the engine knows this connection. Id 0 is that of `user_changes`.
    pub(super) fn client(&self) -> ClientId {
        ClientId(u32::try_from(self.slot + 1).expect("a core has far fewer connections"))
    }

    /// Its place in the table of connections.
    pub(super) const fn slot(&self) -> usize {
        self.slot as usize
    }

    /// Finds the next command at the start of `input`.
    pub(super) fn parse(
        &mut self,
        input: &[u8],
        args: &mut Vec<Range<usize>>,
    ) -> Result<Parsed, ProtocolError> {
        self.parser.parse(input, args)
    }

    /// Stops taking commands after a protocol error, and starts to drain the input.
    pub(super) const fn refuse(&mut self) {
        self.closing = true;
        self.draining = true;
        self.refused_bytes = self.parser.refused_bytes();
    }

    /// Updates the parser's size limits, which depend on whether the client is authenticated.
    pub(super) fn update_limits(&mut self) {
        self.parser.set_limits(limits(&self.state));
    }

    /// Takes a command that the engine answers later, with about `reply_bytes`; the token names it.
    pub(super) fn expect(&mut self, shape: ReplyShape, reply_bytes: usize) -> Token {
        let token = self.token(self.next_sequence());
        self.push(None, reply_bytes);
        self.pending.back_mut().expect("it was pushed").shape = shape;
        token
    }

    fn push(&mut self, reply: Option<Reply>, bytes: usize) {
        let protocol = self.state.protocol;
        self.awaited_bytes += bytes;
        let mut call = self.calls.take();
        if let Some(reply) = &reply {
            self.calls.answered(&mut call, reply);
        }
        self.pending.push_back(Pending { reply, protocol, bytes, shape: ReplyShape::Plain, call });
    }

    /// Takes an exclusive command, a core query or `SCRIPT LOAD`: the connection takes no further
    /// command until this one has its reply.
    pub(super) fn expect_exclusive(&mut self) -> Token {
        let token = self.token(self.next_sequence());
        self.push(None, 0);
        self.exclusive = true;
        token
    }

    /// Whether an exclusive command is waiting for its reply.
    pub(super) const fn has_exclusive(&self) -> bool {
        self.exclusive
    }

    /// Formats the connection's line of `CLIENT LIST`.
    pub(super) fn line(&self, now: WallMillis) -> String {
        self.state.line(now, self.input.len(), self.output.len() + self.pushes.bytes())
    }

    /// Answers a command that was executed here.
    pub(super) fn answer(&mut self, reply: Reply) {
        if self.pending.is_empty() {
            self.finish_at_once(&reply);
            resp::encode_reply(&reply, self.state.protocol, &mut self.output);
        } else {
            let bytes = reply.bytes();
            self.push(Some(reply), bytes);
        }
    }

    /// Counts a command that is answered without ever being pending.
    fn finish_at_once(&mut self, reply: &Reply) {
        self.first += 1;
        let mut call = self.calls.take();
        self.calls.answered(&mut call, reply);
        self.calls.finish(call, &self.state);
    }

    /// Fills in the reply to an earlier command. Unknown tokens belong to earlier connections of
    /// the slot, whose clients are gone.
    pub(super) fn reply(&mut self, token: Token, reply: Reply) {
        // The number in a token wraps; one of an earlier connection gives a very large offset.
        let offset = token.0.wrapping_sub(self.first) & ((1 << SEQUENCE_BITS) - 1);
        let Ok(offset) = usize::try_from(offset) else { return };
        let pending_count = self.pending.len();
        let Some(pending) = self.pending.get_mut(offset) else { return };
        assert!(pending.reply.is_none(), "token {} was answered twice", token.0);
        // An exclusive command is always the last one.
        self.exclusive &= offset + 1 < pending_count;
        // So is a blocking one.
        if offset + 1 == pending_count && std::mem::take(&mut self.state.is_blocked) {
            self.calls.unblocked(&mut pending.call);
            self.blocking = None;
        }
        let mut reply = self.state.transaction.answered(token, reply);
        if pending.protocol == Protocol::Resp2 && pending.shape != ReplyShape::Plain {
            reply = pending.shape.flatten(reply);
        }
        self.calls.answered(&mut pending.call, &reply);
        let bytes = reply.bytes();
        self.awaited_bytes = self.awaited_bytes - pending.bytes + bytes;
        (pending.reply, pending.bytes) = (Some(reply), bytes);
        while let Some(Pending { reply: Some(reply), protocol, bytes, shape, call }) =
            self.pending.front()
        {
            self.awaited_bytes -= bytes;
            self.calls.finish(*call, &self.state);
            // A connection that is about to be closed for unread replies gets no more of them.
            if self.output.len() <= OUTPUT_HARD_MAX {
                resp::encode_shaped(reply, shape, *protocol, &mut self.output);
            }
            self.pending.pop_front();
            self.first += 1;
            self.pushes.release(self.first, self.output.len());
        }
    }

    /// Drops the blocking command of this token, and takes no further one.
    pub(super) fn abandon(&mut self, token: Token) {
        if self.state.is_blocked && token == self.token(self.next_sequence() - 1) {
            self.awaited_bytes -= self.pending.pop_back().map_or(0, |last| last.bytes);
            (self.state.is_blocked, self.closing) = (false, true);
        }
    }

    /// Whether the ring receives from the client.
    pub(super) fn is_receiving(&self) -> bool {
        self.receive != Receive::Nothing
    }

    /// Whether all commands that were executed have their replies.
    pub(super) fn is_answered(&self) -> bool {
        self.pending.is_empty()
    }

    /// Records that the last command publishes, and that all before it do so too or are answered.
    pub(super) fn note_publication(&mut self) {
        self.published_until = self.next_sequence();
    }

    /// Whether no unanswered command does anything but publish.
    pub(super) fn awaits_only_publications(&self) -> bool {
        self.is_answered() || self.published_until == self.next_sequence()
    }

    /// Answers a change of subscriptions. All earlier commands must be answered.
    pub(super) fn confirm(&mut self, confirmations: &[Reply]) {
        self.finish_at_once(&Reply::OK);
        resp::encode_pushes(confirmations, self.state.protocol, &mut self.output);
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
        self.pushes.push(piece, self.published_until);
        self.pushes.release(self.first, self.output.len());
    }

    /// Bytes of messages that wait for the client.
    pub(super) const fn unread_message_bytes(&self) -> usize {
        self.pushes.bytes()
    }

    /// Whether the client reads its messages so slowly that it must be closed.
    pub(super) const fn is_slow_subscriber(&self) -> bool {
        self.pushes.bytes() > OUTPUT_HARD_MAX
    }

    /// Whether no further command may be taken now. While memory is short, commands are taken one
    /// by one.
    pub(super) fn is_full(&self, short: bool, core: &Core) -> bool {
        core.waiting_bytes(self.client()) >= WAITING_BYTES_MAX || self.is_full_of_replies(short)
    }

    fn is_full_of_replies(&self, short: bool) -> bool {
        let replies = self.reply_bytes();
        self.exclusive
            || self.state.is_blocked
            || self.held.is_some()
            || self.state.transaction.needs_reply()
            || self.pending.len() >= PENDING_MAX
            || replies >= OUTPUT_SOFT_MAX
            || (short && (!self.pending.is_empty() || replies > 0))
    }

    /// Whether a full connection has drained enough to go on.
    pub(super) fn may_resume(&self, short: bool, core: &Core) -> bool {
        self.pending.len() <= PENDING_RESUME
            && self.reply_bytes() < OUTPUT_SOFT_MAX / 2
            && !self.is_full(short, core)
    }

    /// Whether input is buffered although no command is taken: many clients read no reply until
    /// they have sent their whole pipeline, and would otherwise deadlock.
    pub(super) fn may_buffer_input(&self, short: bool) -> bool {
        let unread = self.unread_bytes();
        let is_open = !self.closing && !self.half_closed && !self.memory_paused;
        if self.state.is_blocked {
            return is_open && self.input.len() < if short { BLOCKED_INPUT_MAX } else { INPUT_MAX };
        }
        is_open && !short && unread >= OUTPUT_SOFT_MAX / 2 && self.input.len() < INPUT_MAX
    }

    /// Bytes of replies that are not sent yet, and of those that are expected.
    fn reply_bytes(&self) -> usize {
        self.unread_bytes() + self.awaited_bytes
    }

    /// Bytes of replies that wait for the client.
    pub(super) const fn unread_bytes(&self) -> usize {
        self.output.len() + self.sent_bytes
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
        let may_send = self.receive != Receive::Nothing && self.pending.is_empty();
        self.is_stalled |= may_send || self.sending;
    }

    /// Releases empty buffers, because the connection has been idle for a while.
    pub(super) fn release_buffers(&mut self) {
        self.input.shrink();
        self.calls.shrink();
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
        if self.pending.is_empty() && self.state.transaction.queued().is_none() {
            self.state.scripts.release();
        }
    }

    /// Bytes of memory that the connection uses, or will use soon.
    pub(super) fn bytes(&self, core: &Core) -> usize {
        let commands = core.waiting_bytes(self.client()) + self.state.transaction.bytes();
        self.input.len()
            + self.spare.capacity()
            + self.reply_bytes()
            + commands
            + self.held.iter().chain(&self.blocking).map(Held::bytes).sum::<usize>()
            + self.calls.bytes()
            + self.tls.as_ref().map_or(0, |tls| tls.bytes())
            + self.state.scripts.bytes()
    }

    /// The least size of the command that the client is in the middle of sending; 0 without one.
    pub(super) const fn arriving_bytes(&self) -> usize {
        let is_arriving = !self.paused && !self.closing && !self.input.is_empty();
        if is_arriving { self.input.len() + self.missing_bytes } else { 0 }
    }

    /// Whether the client reads so slowly that it must be closed.
    pub(super) fn is_overflowing(&self) -> bool {
        self.output.len() > OUTPUT_HARD_MAX
    }

    /// Checks the deadlines, once per second. Returns the one that has expired, if any.
    pub(super) fn check_timeouts(&mut self, idle_max_seconds: u32) -> Option<Overdue> {
        let state = State {
            authenticated: self.state.user.is_authenticated(),
            busy: !self.pending.is_empty() || self.held.is_some() || self.state.subscriptions.any(),
            in_command: !self.input.is_empty() && !self.paused && !self.memory_paused,
            over_output_limit: self.reply_bytes() + self.pushes.bytes() >= OUTPUT_SOFT_MAX,
            draining: self.draining,
        };
        self.timeouts.check(state, idle_max_seconds)
    }

    /// Whether everything taken is answered and handed to the kernel.
    pub(super) fn is_drained(&self) -> bool {
        self.pending.is_empty() && self.held.is_none() && !self.has_output() && !self.sending
    }

    const fn has_output(&self) -> bool {
        !self.output.is_empty() || self.pushes.has_queued()
    }

    /// Bytes to send now, if any and if no send is under way.
    pub(super) fn take_output(&mut self) -> Option<Vec<Chunk>> {
        if self.sending || !self.has_output() {
            return None;
        }
        // The client has a second from now on to read it.
        (self.sending, self.timeouts.active) = (true, true);
        self.sent_bytes = self.output.len();
        Some(
            self.pushes.merge(std::mem::replace(&mut self.output, std::mem::take(&mut self.spare))),
        )
    }

    /// Handles a completed send, and keeps its buffer for reuse.
    pub(super) fn sent(&mut self, mut buffer: Vec<u8>) {
        self.sending = false;
        self.sent_bytes = 0;
        self.pushes.sent();
        if buffer.capacity() <= BUFFER_KEEP {
            buffer.clear();
            self.spare = buffer;
        }
    }

    fn token(&self, sequence: u64) -> Token {
        Token((self.slot << SEQUENCE_BITS) | (sequence & ((1 << SEQUENCE_BITS) - 1)))
    }
}

const fn limits(state: &ClientState) -> Limits {
    if state.user.is_authenticated() { Limits::DEFAULT } else { Limits::BEFORE_AUTH }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use coracle_engine::{CoreId, Via};
    use coracle_ring::{Ring, RingConfig};
    use coracle_setup::config::test_config;

    use super::super::state::tests::state;
    use super::super::timeouts::OUTPUT_SECONDS;
    use super::*;
    use crate::admin::Timings;

    fn connection(ring: &mut Ring) -> Connection {
        let (near, _) = UnixStream::pair().expect("a pair of sockets");
        let config = test_config("--id 1 --cluster t --data-dir /d --node 1=h:1/2/3");
        let meter = Meter::new(Timings::new(&config).into(), CoreId(0));
        Connection::new(ring.add_socket(0, near), state(Via::Plain, &config), 0, 0, meter.into())
    }

    /// Unread replies: how many bytes stop the reading of commands, start the clock, and close.
    #[test]
    fn output_limits_hold_to_the_byte() {
        let small = RingConfig { entries: 8, recv_buffer_count: 2, recv_buffer_bytes: 4096 };
        let mut ring = Ring::new(small).expect("tests need io_uring");
        let cases = [
            (OUTPUT_SOFT_MAX - 1, false, false),
            (OUTPUT_SOFT_MAX, true, false),
            (OUTPUT_SOFT_MAX + 1, true, false),
            (OUTPUT_HARD_MAX - 1, true, false),
            (OUTPUT_HARD_MAX, true, false),
            (OUTPUT_HARD_MAX + 1, true, true),
        ];
        for (bytes, full, overflowing) in cases {
            let mut connection = connection(&mut ring);
            let framing = format!("${bytes}\r\n\r\n").len();
            connection.answer(Reply::Bulk(vec![0; bytes - framing]));
            assert_eq!(connection.output.len(), bytes);
            let state = (connection.is_full_of_replies(false), connection.is_overflowing());
            assert_eq!(state, (full, overflowing));
            assert!(connection.is_full_of_replies(true), "any reply that waits is too much");
            let closed_after =
                (0..2 * OUTPUT_SECONDS).find(|_| connection.check_timeouts(0).is_some());
            assert_eq!(closed_after, full.then_some(OUTPUT_SECONDS), "{bytes}");
        }
    }

    /// Commands are counted in fewer bits than there are: replies still find theirs.
    #[test]
    fn replies_find_their_commands_when_the_numbers_wrap() {
        let small = RingConfig { entries: 8, recv_buffer_count: 2, recv_buffer_bytes: 4096 };
        let mut ring = Ring::new(small).expect("tests need io_uring");
        let mut connection = connection(&mut ring);
        connection.slot = 5;
        connection.first = (1 << SEQUENCE_BITS) - 2;
        let late = connection.token(connection.first - 1);
        for number in 0..4 {
            let token = connection.expect_exclusive();
            connection.reply(late, Reply::Integer(99));
            assert_eq!(slot_of(token), 5);
            connection.reply(token, Reply::Integer(number));
        }
        assert_eq!(connection.output, b":0\r\n:1\r\n:2\r\n:3\r\n");
    }
}
