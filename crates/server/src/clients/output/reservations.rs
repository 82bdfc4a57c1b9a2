//! The room that is reserved for the replies of one connection, in the order of its commands.
//!
//! Not here: whether the core has that room (`memory`), and the replies themselves (`replies`).

use std::collections::VecDeque;

use coracle_engine::ReplySize;

use crate::clients::limits::SizeLimits;

/// Commands with replies of unknown size that a new connection may have in flight.
const FIRST_WINDOW: usize = 2;
/// The same for one that has been idle.
const IDLE_WINDOW: usize = 16;
/// Each such reply allows so many more, like the slow start of TCP.
const WINDOW_GROWTH: usize = 7;
/// A larger reply says little about the next one, and that room would be missed by others.
const GUESS_BYTES_MAX: usize = 16 << 20;

/// The room of one reply that is not encoded yet.
#[derive(Clone, Copy, Debug)]
struct Entry {
    /// The estimate, until the reply has arrived.
    expected: Option<ReplySize>,
    /// The size of the reply, or its reservation; 0 behind the gate.
    bytes: usize,
}

/// One entry for each pending command of a connection. A *position* counts from the oldest.
#[derive(Debug)]
pub(crate) struct Reservations {
    limits: SizeLimits,
    entries: VecDeque<Entry>,
    /// How many of the last entries are behind the gate. The first of them is unanswered.
    gated: usize,
    bytes: usize,
    /// Bytes of the reservations for long replies.
    long_bytes: usize,
    /// Unanswered commands whose replies have an unknown size, and how many are allowed.
    unknown: usize,
    window: usize,
    /// What is reserved for such a reply: the size of the recent ones.
    guess_bytes: usize,
}

impl Reservations {
    pub(crate) const fn new(limits: SizeLimits) -> Self {
        Self {
            limits,
            entries: VecDeque::new(),
            gated: 0,
            bytes: 0,
            long_bytes: 0,
            unknown: 0,
            window: FIRST_WINDOW,
            guess_bytes: 0,
        }
    }

    /// Bytes of all reservations, and of the replies that wait for earlier ones.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of the reservations for long replies.
    pub(crate) const fn long_bytes(&self) -> usize {
        self.long_bytes
    }

    /// Whether no further command may be taken.
    pub(crate) const fn is_full(&self) -> bool {
        self.gated > 0 || self.unknown >= self.window
    }

    /// The position of the first command without a reservation, and the bytes that it needs.
    pub(crate) fn gate(&self) -> Option<(usize, usize)> {
        let position = self.entries.len() - self.gated;
        Some((position, self.need(self.entries.get(position)?.expected?)))
    }

    /// Adds a command. A short reply gets its room at once, unless an earlier one waits.
    #[inline(always)]
    pub(crate) fn push(&mut self, size: ReplySize) {
        let need = self.need(size);
        let is_gated = self.gated > 0 || need > self.limits.long;
        let bytes = if is_gated { 0 } else { need };
        self.entries.push_back(Entry { expected: Some(size), bytes });
        self.bytes += bytes;
        self.gated += usize::from(is_gated);
        self.unknown += usize::from(!size.is_known);
    }

    /// Reserves what the command at the gate needs.
    pub(crate) fn grant(&mut self) {
        let (position, bytes) = self.gate().expect("a command waits for room");
        self.replace(position, Entry { bytes, ..self.entries[position] });
        self.move_gate(position + 1);
    }

    /// Counts a reply in place of its reservation. Returns whether it is much longer.
    #[inline(always)]
    pub(crate) fn answered(&mut self, position: usize, bytes: usize) -> bool {
        let entry = &mut self.entries[position];
        let is_short = entry.bytes.max(bytes) <= self.limits.step;
        if is_short && self.gated == 0 && entry.expected.is_some_and(|it| it.is_known) {
            // The usual reply changes neither the gate nor the guess.
            self.bytes = self.bytes - entry.bytes + bytes;
            *entry = Entry { expected: None, bytes };
            return false;
        }
        let old = self.replace(position, Entry { expected: None, bytes });
        let is_underestimated = bytes > 2 * old.bytes + self.limits.step;
        if old.expected.is_some_and(|it| !it.is_known || (is_underestimated && it.bytes > 0)) {
            self.guess_bytes = bytes.max(self.guess_bytes / 4 * 3).min(GUESS_BYTES_MAX);
            self.window = self.window.saturating_add(WINDOW_GROWTH);
        }
        self.move_gate(self.entries.len() - self.gated);
        is_underestimated
    }

    /// Corrects the size of a reply that has arrived.
    pub(crate) fn resize(&mut self, position: usize, bytes: usize) {
        self.replace(position, Entry { expected: None, bytes });
    }

    /// Moves the gate back to `position`. An estimate was wrong, so later ones are not trusted.
    pub(crate) fn revoke(&mut self, position: usize) {
        let gate = self.entries.len() - self.gated;
        for later in position..gate {
            if let Some(mut size) = self.entries[later].expected {
                size.is_known = size.bytes == 0;
                self.replace(later, Entry { expected: Some(size), bytes: 0 });
            }
        }
        self.move_gate(position.min(gate));
    }

    /// Lets an unanswered command wait for `bytes` in place of its reservation.
    pub(crate) fn correct(&mut self, position: usize, bytes: usize) {
        if self.entries[position].expected.is_some() {
            self.revoke(position);
            self.replace(position, Entry { expected: Some(ReplySize::known(bytes)), bytes: 0 });
            self.guess_bytes = self.guess_bytes.max(bytes).min(GUESS_BYTES_MAX);
        }
    }

    /// Removes the oldest entry, whose reply is encoded.
    pub(crate) fn pop_front(&mut self) {
        self.bytes -= self.entries.pop_front().expect("its command was pending").bytes;
    }

    /// Removes the newest entry, whose command gets no reply.
    pub(crate) fn pop_back(&mut self) {
        self.replace(self.entries.len() - 1, Entry { expected: None, bytes: 0 });
        self.entries.pop_back();
        self.gated = self.gated.saturating_sub(1);
    }

    /// Forgets the recent replies of an idle connection: a pool may hand it to other code.
    pub(crate) fn restart(&mut self) {
        if self.entries.is_empty() {
            (self.window, self.guess_bytes) = (self.window.min(IDLE_WINDOW), 0);
        }
    }

    fn need(&self, size: ReplySize) -> usize {
        if size.is_known { size.bytes } else { size.bytes.max(self.guess_bytes) }
    }

    /// Puts the gate at the first unanswered command from `position` on.
    #[inline]
    fn move_gate(&mut self, mut position: usize) {
        while self.entries.get(position).is_some_and(|entry| entry.expected.is_none()) {
            position += 1;
        }
        self.gated = self.entries.len() - position;
    }

    /// Changes an entry, and the sums with it.
    #[inline]
    fn replace(&mut self, position: usize, new: Entry) -> Entry {
        let old = std::mem::replace(&mut self.entries[position], new);
        let is_long = |it: Entry| it.expected.is_some() && it.bytes > self.limits.long;
        let long = |it: Entry| if is_long(it) { it.bytes } else { 0 };
        let unknown = |it: Entry| usize::from(it.expected.is_some_and(|size| !size.is_known));
        self.long_bytes = self.long_bytes - long(old) + long(new);
        self.bytes = self.bytes - old.bytes + new.bytes;
        self.unknown = self.unknown - unknown(old) + unknown(new);
        old
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: usize = 1 << 20;

    #[test]
    fn room_is_granted_in_the_order_of_the_commands() {
        let mut room = Reservations::new(SizeLimits::USUAL);
        [10, LONG, 10].into_iter().for_each(|bytes| room.push(ReplySize::known(bytes)));
        assert_eq!((room.gate(), room.bytes()), (Some((1, LONG)), 10));
        room.grant();
        assert_eq!((room.gate(), room.long_bytes()), (Some((2, 10)), LONG));
        room.pop_back();
        assert!(!room.answered(1, LONG) && !room.is_full());
        assert_eq!((room.bytes(), room.long_bytes()), (LONG + 10, 0));
    }

    #[test]
    fn after_a_wrong_estimate_later_commands_need_as_much_unless_they_return_no_data() {
        let mut room = Reservations::new(SizeLimits::USUAL);
        [1, 0, 1, 1].into_iter().for_each(|bytes| room.push(ReplySize::known(bytes)));
        assert!(!room.answered(2, 5) && room.answered(0, LONG));
        room.pop_front();
        room.revoke(0);
        assert_eq!(room.gate(), Some((0, 0)));
        room.grant();
        assert_eq!(room.gate(), Some((2, LONG)));
        room.correct(2, 2 * LONG);
        assert_eq!((room.gate(), room.bytes()), (Some((2, 2 * LONG)), 5));
    }
}
