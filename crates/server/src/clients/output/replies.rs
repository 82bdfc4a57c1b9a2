//! The replies of one connection, from their arrival in any order to the socket.

use std::rc::Rc;

use coracle_engine::command::ReplyShape;
use coracle_engine::{Reply, ReplySize, Token};
use coracle_net::resp::{self, Protocol};
use coracle_ring::{Chunk, Ring};

use super::large_replies::{Chunks, OnKeys, estimate_bytes, small_bytes};
use super::pushes::{Backlog, Piece};
use super::reply_queue::{Answer, Pending};
use crate::clients::connection::Connection;
use crate::clients::large::Finished;
use crate::clients::lifecycle::Closing;
use crate::clients::lifecycle::stopping::is_outage;
use crate::clients::meter::count_errors;
use crate::clients::state::ReplyMode;

impl Connection {
    /// Takes a command that is answered later and waits for no room, although it holds `bytes`
    /// until then; the token names it.
    pub(crate) fn expect(&mut self, shape: ReplyShape, bytes: usize) -> Token {
        let token = self.expect_sized(shape, ReplySize::known(bytes));
        if self.replies.gate() == Some(token) {
            self.replies.room_mut().grant();
        }
        token
    }

    /// Takes a command whose reply needs room. If that is long, the command is at the gate.
    #[inline(always)]
    pub(crate) fn expect_sized(&mut self, shape: ReplyShape, size: ReplySize) -> Token {
        let (protocol, call) = (self.state.protocol, self.calls.take());
        let is_muted = self.state.replies.take_muted();
        self.replies
            .push(Pending { answer: Answer::Missing, protocol, shape, call, is_muted }, size)
    }

    /// Takes an exclusive command, a core query or `SCRIPT LOAD`: the connection takes no further
    /// command until this one has its reply.
    pub(crate) fn expect_exclusive(&mut self) -> Token {
        self.replies.make_exclusive();
        self.expect(ReplyShape::Plain, 0)
    }

    /// Answers a command that was executed here.
    pub(crate) fn answer(&mut self, reply: Reply) {
        self.blocking.note_answer(&reply);
        if self.replies.is_empty() {
            self.answer_shaped(&reply, &ReplyShape::Plain);
        } else {
            self.expect(ReplyShape::Plain, 0);
            self.keep_reply(self.replies.len() - 1, reply);
        }
    }

    /// Answers a command that no pending one comes before. For RESP2 the reply must be flat.
    pub(crate) fn answer_shaped(&mut self, reply: &Reply, shape: &ReplyShape) {
        let has_stopped = self.is_stopped_by_oldest();
        self.finish_at_once(reply);
        if !self.state.replies.take_muted() {
            resp::encode_shaped(reply, shape, self.state.protocol, &mut self.output.buffer);
        } else if has_stopped || is_outage(reply) {
            self.fail_muted();
        }
    }

    /// Answers with an error, which also fails an open transaction.
    pub(crate) fn refuse_command(&mut self, refusal: Reply) {
        self.state.transaction.refused();
        self.answer(refusal);
    }

    /// Answers a change of subscriptions. All earlier commands must be answered.
    pub(crate) fn confirm(&mut self, confirmations: &[Reply]) {
        self.finish_at_once(&Reply::OK);
        // They are pushes, which are never muted.
        self.state.replies.take_muted();
        resp::encode_pushes(confirmations, self.state.protocol, &mut self.output.buffer);
    }

    /// Sends confirmations that have no place in the reply of their transaction.
    pub(crate) fn push_confirmations(&mut self, confirmations: &[Reply], backlog: &Backlog) {
        let mut bytes = Vec::new();
        resp::encode_pushes(confirmations, self.state.protocol, &mut bytes);
        self.push_message(&backlog.piece(&bytes));
    }

    /// Sends a piece of a message. As in Redis, a client's own message follows the reply to the
    /// command that has published it.
    pub(crate) fn push_message(&mut self, piece: &Rc<Piece>) {
        self.output.pushes.push(piece, self.replies.published_until());
        if self.output.chunks.is_empty() {
            self.output.pushes.release(self.replies.first_sequence(), self.output.buffer.len());
        }
    }

    /// Closes the connection without any further reply, after `CLIENT REPLY` has dropped a failure.
    /// That is the only way to tell the client of a lost write, and a later reply would suggest
    /// that all before it were executed.
    #[cold]
    fn fail_muted(&mut self) {
        self.replies.mute();
        self.deliveries.mute_from(self.replies.first_sequence());
        self.state.replies = ReplyMode::Off;
        self.drop_waiting(Closing::MutedFailure);
    }

    /// Whether the next reply to leave is a failure that has stopped the pipeline.
    fn is_stopped_by_oldest(&self) -> bool {
        self.life.stop().is_some_and(|stop| stop.token == self.replies.token_at(0))
    }

    /// Counts a command that is answered without ever being pending.
    fn finish_at_once(&mut self, reply: &Reply) {
        self.replies.pass();
        let mut call = self.calls.take();
        self.calls.answered(&mut call, reply);
        self.calls.finish(call, &self.state);
    }

    /// Keeps a part of the reply to an `EXEC`. [`Self::reply`] then takes a list of the rest.
    pub(crate) fn reply_in_part(&mut self, token: Token, on_keys: OnKeys) {
        let position = self.replies.position(token).expect("the EXEC is pending");
        self.replies.at(position).answer = Answer::Partial(Box::new(on_keys));
    }

    /// Fills in the reply to an earlier command.
    pub(crate) fn reply(&mut self, token: Token, reply: Reply) {
        let Some(offset) = self.replies.position(token) else { return };
        self.output.awaits_exec = false;
        // A blocking command is always the last one.
        if self.replies.note_reply(offset) && self.blocking.is_blocked() {
            self.calls.unblocked(&mut self.replies.at(offset).call);
            self.blocking.end();
        }
        let reply = self.state.transaction.answered(token, reply);
        let is_underestimated = self.keep_reply(offset, reply);
        self.account.note_reply(is_underestimated);
        self.encode_replies();
    }

    /// Returns whether the reply is much longer than its reservation.
    #[inline(always)]
    fn keep_reply(&mut self, position: usize, mut reply: Reply) -> bool {
        let pending = self.replies.at(position);
        let bytes = match small_bytes(&reply, &self.limits) {
            Some(bytes) if matches!(pending.answer, Answer::Missing) => {
                if pending.protocol == Protocol::Resp2 && pending.shape != ReplyShape::Plain {
                    reply = pending.shape.flatten(reply);
                }
                self.calls.answered(&mut pending.call, &reply);
                pending.answer = Answer::Ready(reply);
                bytes
            }
            _ => self.encode_elsewhere(position, reply),
        };
        self.replies.room_mut().answered(position, bytes)
    }

    /// Hands a large reply to a thread. Returns an estimate of its memory.
    #[cold]
    fn encode_elsewhere(&mut self, position: usize, reply: Reply) -> usize {
        let token = self.replies.token_at(position);
        let pending = self.replies.at(position);
        let (reply, rest) = match (std::mem::replace(&mut pending.answer, Answer::Encoding), reply)
        {
            (Answer::Missing, reply) => (reply, None),
            (Answer::Partial(on_keys), Reply::Array(keyless)) => {
                (Reply::Array(on_keys.replies), Some((on_keys.gaps, keyless)))
            }
            _ => panic!("token {} was answered twice", token.0),
        };
        let counts_errors = self.calls.answered_large(&mut pending.call, &reply);
        let (bytes, protocol) = (estimate_bytes(&reply), pending.protocol);
        let shape = std::mem::replace(&mut pending.shape, ReplyShape::Plain);
        self.offload.run(move |shared| {
            let reply = match (reply, rest) {
                (Reply::Array(replies), Some((gaps, keyless))) => {
                    OnKeys { replies, gaps }.merge(keyless)
                }
                (reply, _) => reply,
            };
            if let Some(core) = counts_errors {
                count_errors(&shared.timings, core, &reply);
            }
            Finished::Encoded(token, Chunks::new(resp::encode_in_chunks(reply, &shape, protocol)))
        });
        bytes
    }

    /// Takes a large reply back from its thread.
    pub(crate) fn encoded(&mut self, token: Token, chunks: Chunks) {
        let Some(position) = self.replies.position(token) else { return };
        self.replies.room_mut().resize(position, chunks.bytes());
        self.replies.at(position).answer = Answer::Encoded(Box::new(chunks));
        self.encode_replies();
    }

    /// Encodes the oldest replies until the output is full. Many can share one stored value.
    pub(crate) fn encode_replies(&mut self) {
        while self.output.buffer.len() < self.limits.unread
            && let first = self.replies.first_sequence()
            && !self.state.tracker.as_ref().is_some_and(|it| it.holds_reply(first))
            && let Some(Pending { answer, protocol, shape, is_muted, .. }) = self.replies.oldest()
        {
            match answer {
                Answer::Ready(reply) if *is_muted => {
                    if is_outage(reply) || self.is_stopped_by_oldest() {
                        self.fail_muted();
                    }
                    self.finish_oldest();
                }
                Answer::Encoded(_) if *is_muted => self.finish_oldest(),
                Answer::Ready(reply) => {
                    resp::encode_shaped(reply, shape, *protocol, &mut self.output.buffer);
                    self.finish_oldest();
                }
                Answer::Encoded(chunks) => {
                    self.output.chunks = std::mem::take(chunks);
                    *answer = Answer::Sending;
                    return self.replies.room_mut().resize(0, 0);
                }
                _ => return,
            }
        }
    }

    #[inline(always)]
    fn finish_oldest(&mut self) {
        self.calls.finish(self.replies.pop(), &self.state);
        self.output.pushes.release(self.replies.first_sequence(), self.output.buffer.len());
    }

    /// Hands the output to the kernel, if it can be sent now. Returns its bytes.
    #[inline]
    pub(crate) fn send(&mut self, ring: &mut Ring) -> u64 {
        let Some(chunks) = self.take_output() else { return 0 };
        let bytes = chunks.iter().map(|it| it.bytes().len() as u64).sum();
        let arrived = || self.input.received_until() + self.transport.unread_bytes(ring) as u64;
        self.blocking.note_send(self.output.sent_until, arrived);
        if self.life.is_half_closed() {
            self.deliveries.note_doubtful(self.output.sent_bytes);
        }
        self.transport.send(chunks, ring);
        bytes
    }

    /// Bytes to send now, if any and if no send is under way.
    pub(crate) fn take_output(&mut self) -> Option<Vec<Chunk>> {
        if self.output.is_sending || (self.output.awaits_exec && !self.output.pushes.has_queued()) {
            return None;
        }
        if self.life.has_overflow() && self.replies.is_empty() && !self.holds_command() {
            self.life.encode_refusals(&mut self.output.buffer);
        }
        let chunks = if self.output.has_queued() {
            self.output.sent_bytes = self.output.buffer.len();
            let spare = std::mem::take(&mut self.output.spare);
            self.output.pushes.merge(std::mem::replace(&mut self.output.buffer, spare))
        } else if self.output.chunks.is_empty() {
            return None;
        } else {
            let chunks = self.output.chunks.take();
            self.output.sent_bytes = chunks.iter().map(|chunk| chunk.bytes().len()).sum();
            if self.output.chunks.is_empty() {
                self.finish_oldest();
            }
            chunks
        };
        (self.output.is_sending, self.output.sent_until) = (true, self.replies.first_sequence());
        self.timeouts.begin_send();
        self.encode_replies();
        Some(chunks)
    }
}
