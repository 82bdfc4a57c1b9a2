//! The blocking command of a connection, such as `BLPOP`, and its elements. The engine does the
//! waiting, and holds each element until the client has acknowledged it.
//!
//! Such a connection takes no further command, but its input is still received: only so its end is
//! noticed. One that cannot be received from any more must not wait, as its client may be gone.
//!
//! A pipelined pop or `QUIT` has arrived before the replies with those elements left, and must not
//! acknowledge them. Positions in the input, in bytes since its start, tell which came first.

use std::collections::VecDeque;

use coracle_engine::Reply;
use coracle_engine::command::ReplyShape;

use crate::call::{Call, KeptCall};

#[derive(Default)]
pub(super) struct Blocking {
    /// The last command, while it may block and is not answered. It is authorized again if rights
    /// change.
    call: Option<KeptCall>,
    /// The node itself has refused a command since the last one that blocked.
    has_failed: bool,
    /// The sequence numbers of the unsent replies with held elements. The engine bounds the holds
    /// of a client, and so these two queues.
    unsent: VecDeque<u64>,
    /// For those before them, the end of what had arrived when they left.
    sent: VecDeque<u64>,
}

impl Blocking {
    /// Takes a blocking command that is about to be submitted, and corrects the shape of its reply.
    pub(super) fn begin(&mut self, call: &Call<'_>, shape: ReplyShape) -> ReplyShape {
        (self.call, self.has_failed) = (Some(KeptCall::new(call)), false);
        // The timeout of `BLMOVE` is a null list too, unlike its null in a transaction.
        if shape == ReplyShape::Plain { ReplyShape::NullList } else { shape }
    }

    /// Forgets the command, which is answered or abandoned.
    pub(super) fn end(&mut self) {
        self.call = None;
    }

    pub(super) const fn is_blocked(&self) -> bool {
        self.call.is_some()
    }

    pub(super) const fn call(&self) -> Option<&KeptCall> {
        self.call.as_ref()
    }

    /// Records a reply of the node itself.
    pub(super) const fn note_answer(&mut self, reply: &Reply) {
        self.has_failed |= matches!(reply, Reply::Error(_));
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Records a reply whose element is held.
    pub(super) fn hold(&mut self, sequence: u64) {
        self.unsent.push_back(sequence);
    }

    /// Records that the replies before `sent_until` are about to leave. With TLS, the position that
    /// has `arrived` is too high, which only delays an acknowledgement.
    #[inline]
    pub(super) fn note_send(&mut self, sent_until: u64, arrived: impl FnOnce() -> u64) {
        if self.unsent.front().is_some_and(|&sequence| sequence < sent_until) {
            let arrived = arrived();
            while self.unsent.pop_front_if(|sequence| *sequence < sent_until).is_some() {
                self.sent.push_back(arrived);
            }
        }
    }

    /// The number of held elements that had not left when the command at `position` arrived.
    pub(super) fn count_unread(&mut self, position: u64) -> usize {
        while self.sent.pop_front_if(|arrived| *arrived <= position).is_some() {}
        self.sent.len() + self.unsent.len()
    }
}
