//! The replies of one connection, from their arrival in any order to the socket.

use coracle_engine::command::ReplyShape;
use coracle_engine::{Reply, Token};
use coracle_net::resp::{self, Protocol};
use coracle_ring::Chunk;

use super::large_replies::{Chunks, OnKeys, estimate_bytes, small_bytes};
use super::muting::is_outage;
use super::reply_queue::{Answer, Pending};
use crate::clients::connection::Connection;
use crate::clients::input::buffer::BUFFER_KEEP;
use crate::clients::large::Finished;
use crate::clients::meter::count_errors;

impl Connection {
    /// Answers a command that was executed here.
    pub(crate) fn answer(&mut self, reply: Reply) {
        self.has_failed |= matches!(reply, Reply::Error(_));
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
            resp::encode_shaped(reply, shape, self.state.protocol, &mut self.output);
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
        resp::encode_pushes(confirmations, self.state.protocol, &mut self.output);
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
        self.awaits_exec = false;
        // A blocking command is always the last one.
        if self.replies.note_reply(offset) && std::mem::take(&mut self.state.is_blocked) {
            self.calls.unblocked(&mut self.replies.at(offset).call);
            self.blocking = None;
        }
        let reply = self.state.transaction.answered(token, reply);
        self.is_underestimated |= self.keep_reply(offset, reply);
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
                count_errors(shared.timings(), core, &reply);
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
        while self.output.len() < self.limits.unread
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
                    resp::encode_shaped(reply, shape, *protocol, &mut self.output);
                    self.finish_oldest();
                }
                Answer::Encoded(chunks) => {
                    self.chunks = std::mem::take(chunks);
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
        self.pushes.release(self.replies.first_sequence(), self.output.len());
    }

    pub(crate) const fn has_output(&self) -> bool {
        !self.output.is_empty() || self.pushes.has_queued()
    }

    /// Bytes to send now, if any and if no send is under way.
    pub(crate) fn take_output(&mut self) -> Option<Vec<Chunk>> {
        if self.sending || (self.awaits_exec && !self.pushes.has_queued()) {
            return None;
        }
        if self.life.has_overflow() && self.replies.is_empty() && !self.holds_command() {
            self.life.encode_refusals(&mut self.output);
        }
        let chunks = if self.has_output() {
            self.sent_bytes = self.output.len();
            let output = std::mem::replace(&mut self.output, std::mem::take(&mut self.spare));
            self.pushes.merge(output)
        } else if self.chunks.is_empty() {
            return None;
        } else {
            let chunks = self.chunks.take();
            self.sent_bytes = chunks.iter().map(|chunk| chunk.bytes().len()).sum();
            if self.chunks.is_empty() {
                self.finish_oldest();
            }
            chunks
        };
        // The client has a second from now on to read it.
        (self.sending, self.timeouts.active) = (true, true);
        self.reading.note_send();
        self.deliveries.sent_until = self.replies.first_sequence();
        self.encode_replies();
        Some(chunks)
    }

    /// Handles a completed send, and keeps its buffer for reuse.
    pub(crate) fn sent(&mut self, mut buffer: Vec<u8>) {
        self.sending = false;
        self.sent_bytes = 0;
        self.pushes.sent();
        if buffer.capacity() <= BUFFER_KEEP {
            buffer.clear();
            self.spare = buffer;
        }
    }
}
