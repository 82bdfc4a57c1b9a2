//! The commands of a connection that have begun, until their replies are in its output. Replies
//! arrive in any order, and leave in that of their commands, each once.
//!
//! A command has a *sequence number*, which its token holds, and a *position* from the oldest on.

use std::collections::VecDeque;

use coracle_engine::command::{ReplyShape, Spec};
use coracle_engine::{Reply, ReplySize, Token};
use coracle_net::resp::Protocol;

use super::large_replies::{Chunks, OnKeys};
use super::reservations::Reservations;
use crate::clients::limits::SizeLimits;
use crate::clients::meter::Timing;

/// Bits of a token that number the commands of a connection slot; the rest name the slot.
const SEQUENCE_BITS: u32 = 40;
const SEQUENCE_MASK: u64 = (1 << SEQUENCE_BITS) - 1;

/// The slot of the connection table that a token belongs to.
pub(crate) const fn slot_of(token: Token) -> usize {
    (token.0 >> SEQUENCE_BITS) as usize
}

/// Whether the command of a token comes before this sequence number, which is near it.
pub(crate) const fn is_before(token: Token, sequence: u64) -> bool {
    token.0.wrapping_sub(sequence) & SEQUENCE_MASK > SEQUENCE_MASK / 2
}

/// A command whose reply is not in the output yet.
pub(super) struct Pending {
    pub(super) answer: Answer,
    pub(super) protocol: Protocol,
    /// How its reply differs in RESP2.
    pub(super) shape: ReplyShape,
    pub(super) call: Timing,
    /// `CLIENT REPLY` suppresses its reply.
    pub(super) is_muted: bool,
}

pub(super) enum Answer {
    Missing,
    /// A part of the reply to `EXEC` has come, with too many elements to add the rest here.
    Partial(Box<OnKeys>),
    Ready(Reply),
    /// The reply is large, and a thread encodes it.
    Encoding,
    Encoded(Box<Chunks>),
    /// Its chunks are those of the connection. Nothing may come between them.
    Sending,
}

pub(crate) struct ReplyQueue {
    slot: usize,
    /// The sequence number of the oldest command.
    first: u64,
    pending: VecDeque<Pending>,
    /// One for each of `pending`.
    reservations: Reservations,
    has_exclusive: bool,
    /// The `EXEC` whose reply has to wait for the disk, once that reply is whole.
    unsynced: Option<Token>,
    /// The sequence numbers after the last command that may wait for ever, that publishes, and that
    /// pops without blocking.
    waits_until: u64,
    published_until: u64,
    pops_until: u64,
}

impl ReplyQueue {
    /// `first` continues the numbers of the slot's earlier connections, so that a late reply to one
    /// of those is told apart.
    pub(crate) const fn new(slot: usize, first: u64, limits: SizeLimits) -> Self {
        Self {
            slot,
            first,
            pending: VecDeque::new(),
            reservations: Reservations::new(limits),
            has_exclusive: false,
            unsynced: None,
            waits_until: first,
            published_until: first,
            pops_until: first,
        }
    }

    pub(crate) const fn slot(&self) -> usize {
        self.slot
    }

    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(crate) const fn first_sequence(&self) -> u64 {
        self.first
    }

    pub(crate) fn next_sequence(&self) -> u64 {
        self.first + self.len() as u64
    }

    pub(super) const fn token_at(&self, position: usize) -> Token {
        let sequence = self.first + position as u64;
        Token(((self.slot as u64) << SEQUENCE_BITS) | (sequence & SEQUENCE_MASK))
    }

    /// The token that the next command gets.
    pub(crate) fn next_token(&self) -> Token {
        self.token_at(self.len())
    }

    /// `None` for a command whose reply has left, also for one of an earlier connection.
    pub(crate) fn position(&self, token: Token) -> Option<usize> {
        // The number in a token wraps; an earlier one gives a very large offset.
        let offset = token.0.wrapping_sub(self.first) & SEQUENCE_MASK;
        usize::try_from(offset).ok().filter(|&offset| offset < self.len())
    }

    /// Adds a command. If its reply is long, it is at the gate.
    #[inline(always)]
    pub(super) fn push(&mut self, pending: Pending, size: ReplySize) -> Token {
        let token = self.next_token();
        self.pending.push_back(pending);
        self.reservations.push(size);
        token
    }

    /// Counts a command whose reply goes straight to the output.
    pub(super) fn pass(&mut self) {
        assert!(self.is_empty(), "a reply would pass {} earlier ones", self.len());
        self.first += 1;
    }

    /// Removes the oldest command, whose reply is in the output.
    #[inline(always)]
    pub(super) fn pop(&mut self) -> Timing {
        self.reservations.pop_front();
        self.first += 1;
        self.pending.pop_front().expect("it has a reservation").call
    }

    /// Removes the newest command if it has this token, and returns whether it did. The connection
    /// must answer no later one.
    pub(crate) fn abandon(&mut self, token: Token) -> bool {
        let is_last = self.position(token).is_some_and(|it| it + 1 == self.len());
        if is_last {
            self.pending.pop_back();
            self.reservations.pop_back();
        }
        is_last
    }

    pub(super) fn at(&mut self, position: usize) -> &mut Pending {
        &mut self.pending[position]
    }

    pub(super) fn oldest(&mut self) -> Option<&mut Pending> {
        self.pending.front_mut()
    }

    /// The known commands without an answer, among the oldest `count`.
    pub(crate) fn unanswered(&self, count: usize) -> impl Iterator<Item = (Token, &'static Spec)> {
        self.pending.iter().take(count).enumerate().filter_map(|(position, pending)| {
            let spec = pending.call.spec().filter(|_| matches!(pending.answer, Answer::Missing))?;
            Some((self.token_at(position), spec))
        })
    }

    pub(crate) fn is_last_muted(&self) -> bool {
        self.pending.back().is_some_and(|pending| pending.is_muted)
    }

    pub(super) fn mute(&mut self) {
        self.pending.iter_mut().for_each(|pending| pending.is_muted = true);
    }

    pub(crate) fn is_unanswered(&self, sequence: u64) -> bool {
        let pending = sequence.checked_sub(self.first).and_then(|it| self.pending.get(it as usize));
        pending.is_some_and(|it| matches!(it.answer, Answer::Missing))
    }

    /// Whether the oldest reply is large, so that all others wait for the client to read it.
    pub(crate) fn has_large_reply(&self) -> bool {
        let oldest = self.pending.front().map(|pending| &pending.answer);
        matches!(oldest, Some(Answer::Encoding | Answer::Sending))
    }

    /// The room for the replies.
    pub(crate) const fn room(&self) -> &Reservations {
        &self.reservations
    }

    pub(crate) const fn room_mut(&mut self) -> &mut Reservations {
        &mut self.reservations
    }

    /// The first command that has no room for its reply.
    #[inline]
    pub(crate) fn gate(&self) -> Option<Token> {
        self.reservations.gate().map(|(position, _)| self.token_at(position))
    }

    /// Has the connection take no further command until the last one has its reply.
    pub(crate) const fn make_exclusive(&mut self) {
        self.has_exclusive = true;
    }

    pub(crate) const fn has_exclusive(&self) -> bool {
        self.has_exclusive
    }

    /// Marks the last command, an `EXEC` that has seen unsynced writes, and makes it exclusive.
    pub(crate) const fn mark_unsynced(&mut self, token: Token) {
        (self.unsynced, self.has_exclusive) = (Some(token), true);
    }

    pub(crate) const fn has_unsynced(&self) -> bool {
        self.unsynced.is_some()
    }

    /// Removes that mark from a command, and returns whether it had it.
    pub(crate) fn take_unsynced(&mut self, token: Token) -> bool {
        self.unsynced.take_if(|it| *it == token).is_some()
    }

    /// Records that a reply has arrived. Returns whether it is that of the last command.
    pub(super) fn note_reply(&mut self, position: usize) -> bool {
        let is_last = position + 1 == self.len();
        self.has_exclusive &= !is_last;
        is_last
    }

    /// Records that the last command may wait for ever, like `WAIT`.
    pub(crate) fn note_wait(&mut self) {
        self.waits_until = self.next_sequence();
    }

    /// Whether such a command may come before this position, so that room for it would lie idle.
    pub(crate) const fn may_wait_before(&self, position: usize) -> bool {
        position > 0 && self.first < self.waits_until
    }

    /// Records that the last command publishes, and that all before it do so too or are answered.
    pub(crate) fn note_publication(&mut self) {
        self.published_until = self.next_sequence();
    }

    pub(crate) const fn published_until(&self) -> u64 {
        self.published_until
    }

    pub(crate) const fn is_publishing(&self) -> bool {
        self.first < self.published_until
    }

    pub(crate) fn awaits_only_publications(&self) -> bool {
        self.is_empty() || self.published_until == self.next_sequence()
    }

    /// Records that the last command is a pop that does not block.
    pub(crate) fn note_pop(&mut self) {
        self.pops_until = self.next_sequence();
    }

    pub(crate) const fn is_popping(&self) -> bool {
        self.first < self.pops_until
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(in crate::clients) fn push(queue: &mut ReplyQueue) -> Token {
        let (protocol, shape, call) = (Protocol::Resp2, ReplyShape::Plain, Timing::default());
        let pending = Pending { answer: Answer::Missing, protocol, shape, call, is_muted: false };
        queue.push(pending, ReplySize::known(7))
    }

    #[test]
    fn a_reply_finds_its_command_once_also_when_the_numbers_wrap() {
        let mut queue = ReplyQueue::new(5, SEQUENCE_MASK - 1, SizeLimits::USUAL);
        for token in [(); 4].map(|()| push(&mut queue)) {
            assert_eq!((slot_of(token), queue.position(token)), (5, Some(0)));
            assert!(!is_before(token, queue.first_sequence()));
            queue.pop();
            assert_eq!(queue.position(token), None);
            assert!(is_before(token, queue.first_sequence()));
        }
        assert_eq!(queue.room().bytes(), 0);
    }

    #[test]
    fn marks_end_with_their_command() {
        let mut queue = ReplyQueue::new(0, 0, SizeLimits::USUAL);
        let first = push(&mut queue);
        queue.note_publication();
        assert!(queue.awaits_only_publications());
        push(&mut queue);
        queue.note_pop();
        queue.make_exclusive();
        assert!(!queue.awaits_only_publications() && !queue.abandon(first));
        assert!(!queue.note_reply(0) && queue.has_exclusive());
        queue.pop();
        assert!(!queue.is_publishing() && queue.is_popping() && queue.is_unanswered(1));
        assert!(queue.note_reply(0) && !queue.has_exclusive());
    }
}
