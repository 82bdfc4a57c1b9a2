//! A *lane* keeps the order of one client's commands on one bucket. In connection order, plain
//! writes take that of their group instead, whatever their buckets are.
//!
//! Waiting for each answer before the next command begins would be enough. Where this core leads
//! the bucket's group, commands overlap: they are in its log in their order. That ends with its
//! leadership, for then commands find their new way one by one: one that follows another is not
//! executed elsewhere, but comes back. To another leader, those that wait go together, as a
//! forwarded batch. Reads and writes that alternate become a [mixed
//! run](crate::core::requests::mixed_run).
//!
//! A command that comes back begins again once nothing of its lane is in flight, unless a later one
//! may have been executed by then.

mod steps;

use std::collections::VecDeque;

use coracle_raft::{GroupId, Term};

use crate::command::step::Size;
use crate::command::{Access, Command};
use crate::core::reply_size::Growth;
use crate::core::requests::pipeline::Retry;
use crate::request::{ClientCommand, TaskOutcome};
use crate::store::SHORT_BYTES;
use crate::{BucketId, Request, SLOT_COUNT};

/// Bytes of replies that the commands in flight of one lane may be expected to have. The driver
/// reserves by what keys hold when a command arrives, and earlier commands can make them larger.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// A command in a lane that has not begun, or is to begin again.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) id: ClientCommand,
    pub(super) request: Request,
    /// It is a push that has got a [fence](super::conflicts::Fences).
    pub(super) is_fenced: bool,
    /// It has come back, and joins no mixed run.
    pub(super) is_alone: bool,
}

/// The unanswered commands of a client on one bucket, or its writes on one group.
#[derive(Debug, Default)]
pub(super) struct Lane {
    /// In the order of their numbers.
    pub(super) queue: VecDeque<Waiting>,
    /// Commands in flight, and the reads among them.
    count: u32,
    reads: u32,
    /// The term in which this core took them as leader, if others may follow them.
    led: Option<Term>,
    /// The longest value that they can leave, as far as it is made of their own bytes.
    growth: Growth,
    /// What their replies may hold, with that growth.
    reply_bytes: usize,
    /// The last command that was answered, and may have been executed.
    last_done: u64,
    /// Commands have come back: nothing begins before all in flight have ended, nor before this
    /// tick.
    held_until: Option<u64>,
    /// The deadline of the first command that came back since one was executed. They share it, or a
    /// long queue would wait for one deadline after the other.
    pub(super) retries_until: Option<u64>,
    /// It is among the queues that are due, or delayed.
    pub(super) is_listed: bool,
    /// Its group has split, so its commands go one by one.
    is_serial: bool,
}

/// The name of a group's lane. No bucket has so high a number.
pub(super) const fn of_group(group: GroupId) -> BucketId {
    BucketId(2 * SLOT_COUNT + group.get() as u16)
}

impl Lane {
    /// Whether a write counts for the replies of its lane: it shows a value, or makes a long one.
    #[inline]
    pub(super) fn must_count(write: &Command) -> bool {
        let mut growth = Growth::default();
        growth.add(write);
        growth.appends() || growth.bytes() > SHORT_BYTES || write.view().returns_data()
    }

    /// Whether all its commands are answered.
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0 && self.queue.is_empty()
    }

    /// Whether a command may begin now, which this core would take as the leader of `led`.
    fn admits(&self, access: Access, led: Option<Term>) -> bool {
        // Reads do not go through the log: one that waits could see a later write.
        let overtakes = self.reads > 0 && access == Access::Write;
        let follows_here = led.is_some() && self.led == led && self.reply_bytes < REPLY_BYTES_MAX;
        let may_follow = follows_here && !overtakes && !self.is_serial;
        self.held_until.is_none() && (self.count == 0 || may_follow)
    }

    pub(super) const fn make_serial(&mut self) {
        self.is_serial = true;
    }

    /// Whether a write is in flight.
    const fn is_writing(&self) -> bool {
        self.count > self.reads
    }

    /// Records that a command is in flight.
    #[inline(always)]
    fn begin(&mut self, command: &Command, led: Option<Term>) {
        if self.count == 0 {
            (self.led, self.growth, self.reply_bytes) = (led, Growth::default(), 0);
        } else if self.growth.bytes() > SHORT_BYTES && command.view().returns_data() {
            self.reply_bytes += self.growth.bytes();
        }
        self.count += 1;
        self.reads += u32::from(command.access() == Access::Read);
        self.growth.add(command);
    }

    fn end(&mut self, access: Access) {
        self.count -= 1;
        self.reads -= u32::from(access == Access::Read);
    }

    #[inline]
    pub(super) fn answered(&mut self, id: &ClientCommand, outcome: &TaskOutcome) {
        self.end(id.access);
        if !outcome.is_transient() {
            (self.last_done, self.retries_until) = (self.last_done.max(id.number), None);
        }
    }

    pub(super) fn came_back(&mut self, access: Access, retry: Retry) {
        self.end(access);
        let tick = if let Retry::From(tick) = retry { tick } else { 0 };
        self.held_until = self.held_until.max(Some(tick));
    }

    /// Lets nothing begin before its reads in flight have ended. Returns whether it has any.
    pub(super) fn recall(&mut self, now: u64) -> bool {
        self.held_until = self.held_until.max((self.reads > 0).then_some(now));
        self.reads > 0
    }

    /// Whether it waits for commands in flight, because others have come back or were recalled.
    pub(super) const fn is_draining(&self) -> bool {
        self.count > 0 && self.held_until.is_some()
    }

    /// Whether a command before this one waits to be coordinated for its size.
    pub(super) fn has_large_before(&self, number: u64) -> bool {
        let first = self.queue.front().filter(|it| it.id.number < number);
        first.is_some_and(|it| it.request.command.size() != Size::Small)
    }
}
