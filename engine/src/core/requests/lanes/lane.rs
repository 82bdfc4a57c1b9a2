//! One lane: the unanswered commands of a client on one bucket, and when the next may begin.

use std::collections::VecDeque;

use coracle_raft::Term;

use crate::Request;
use crate::command::properties::Growth::{
    Appends, AtFields, AtOffset, Bookkeeping, Deliveries, Never, Replaces, ToRegisters,
};
use crate::command::{Access, Command, HYPERLOGLOG_BYTES, VALUE_BYTES_MAX};
use crate::store::SHORT_BYTES;

/// Bytes of replies that the commands in flight of one lane may be expected to have. The driver
/// reserves by what keys hold when a command arrives, and earlier commands can make them larger.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// When the next command of a lane may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum Order {
    /// Now: nothing of the lane is in flight.
    Free,
    /// Now, behind others that are in the log of this core.
    Pipelined,
    /// When more of the lane's commands are answered.
    Waits,
}

/// A command in a lane that has not begun, or is to begin again.
#[derive(Debug)]
pub(in crate::core) struct Waiting {
    pub(in crate::core) request: Request,
    /// Its place in the lane, from 1.
    pub(super) number: u64,
    /// See `push_order`.
    pub(super) epoch: u64,
    /// It was a part of a mixed run that was refused, and joins no other.
    pub(in crate::core) is_alone: bool,
}

/// The unanswered commands of a client on one bucket.
#[derive(Debug, Default)]
pub(in crate::core) struct Lane {
    /// In the order of their numbers.
    pub(in crate::core) queue: VecDeque<Waiting>,
    /// Later commands that wait outside, see `push_order`.
    pub(super) deferred: u32,
    /// Commands in flight, and the reads among them.
    pub(super) count: u32,
    reads: u32,
    /// The term in which this core took them as leader, if others may follow them.
    pub(in crate::core) led: Option<Term>,
    /// The longest value that they can leave, as far as it is made of their own bytes.
    pub(in crate::core) growth: Growth,
    /// What their replies may hold, with that growth.
    pub(in crate::core) reply_bytes: usize,
    last_number: u64,
    /// The last command that was answered, and may have been executed.
    pub(super) last_done: u64,
    /// Commands have come back: nothing begins before all in flight have ended, nor before this
    /// tick.
    pub(super) held_until: Option<u64>,
    /// The deadline of the first command that came back since one was executed. They share it, or a
    /// long queue would wait for one deadline after the other.
    pub(super) retries_until: Option<u64>,
    /// It is in the list of lanes to look at.
    pub(super) is_listed: bool,
}

/// An upper bound on the length that writes can give a value.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::core) struct Growth {
    /// The longest write that replaces a value.
    replaced_bytes: usize,
    /// All writes that add to one.
    added_bytes: usize,
}

impl Growth {
    /// Counts a command.
    pub(in crate::core) fn add(&mut self, command: &Command) {
        let bytes = command.payload().len();
        match command.op().properties().growth {
            _ if command.is_transaction() => self.added_bytes += bytes,
            Appends => self.added_bytes += bytes,
            AtOffset | AtFields => self.replaced_bytes = VALUE_BYTES_MAX,
            ToRegisters => self.replaced_bytes = self.replaced_bytes.max(HYPERLOGLOG_BYTES),
            Never | Bookkeeping | Deliveries | Replaces => {
                self.replaced_bytes = self.replaced_bytes.max(bytes);
            }
        }
    }

    pub(in crate::core) const fn bytes(self) -> usize {
        self.replaced_bytes + self.added_bytes
    }
}

impl Lane {
    /// `led` is the term in which this core would take the command as leader.
    pub(in crate::core) fn order(&self, access: Access, led: Option<Term>) -> Order {
        // Reads do not go through the log: one that waits could see a later write.
        let overtakes = self.reads > 0 && access == Access::Write;
        let are_here = led.is_some() && self.led == led;
        match self.count {
            _ if self.held_until.is_some() => Order::Waits,
            0 => Order::Free,
            _ if overtakes || !are_here || self.reply_bytes >= REPLY_BYTES_MAX => Order::Waits,
            _ => Order::Pipelined,
        }
    }

    /// Whether a write is in flight.
    pub(in crate::core) const fn is_writing(&self) -> bool {
        self.count > self.reads
    }

    /// The number of a new command.
    pub(in crate::core) const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Whether a write counts for the replies of its lane: it shows a value, or makes a long one.
    #[inline]
    pub(in crate::core) fn must_count(write: &Command) -> bool {
        let mut growth = Growth::default();
        growth.add(write);
        growth.added_bytes > 0 || growth.bytes() > SHORT_BYTES || write.view().returns_data()
    }

    /// Records that a command is in flight.
    pub(in crate::core) fn begin(&mut self, command: &Command, led: Option<Term>) {
        if self.count == 0 {
            (self.led, self.growth, self.reply_bytes) = (led, Growth::default(), 0);
        } else if self.growth.bytes() > SHORT_BYTES && command.view().returns_data() {
            self.reply_bytes += self.growth.bytes();
        }
        self.count += 1;
        self.reads += u32::from(command.access() == Access::Read);
        self.growth.add(command);
    }

    pub(super) fn end(&mut self, access: Access) {
        self.count -= 1;
        self.reads -= u32::from(access == Access::Read);
    }

    /// Lets nothing begin before its reads in flight have ended. Returns whether it has any.
    pub(in crate::core) fn recall(&mut self, now: u64) -> bool {
        self.held_until = self.held_until.max((self.reads > 0).then_some(now));
        self.reads > 0
    }

    /// Whether it waits for commands in flight, because others have come back or were recalled.
    pub(in crate::core) const fn is_draining(&self) -> bool {
        self.count > 0 && self.held_until.is_some()
    }

    /// Lets commands that came back begin again, if their time has come.
    pub(super) fn release(&mut self, tick: u64) {
        if self.count == 0 {
            self.held_until.take_if(|until| *until <= tick);
        }
    }

    /// Whether the first command came back, and a later one may have been executed meanwhile.
    pub(in crate::core) fn is_overtaken(&self) -> bool {
        self.held_until.is_none() && self.queue.front().is_some_and(|it| it.number < self.last_done)
    }
}
