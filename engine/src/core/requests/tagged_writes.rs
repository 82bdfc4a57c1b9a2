//! The sender's side of [`ForwardTag`]s: their numbers, and which of them may be acknowledged.
//!
//! Not here: what is done about a write without an answer (`resolution`).

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;

use coracle_raft::{GroupId, Term};

use crate::command::encoding::Op;
use crate::command::forward_tag::{ForwardTag, Resolve};
use crate::command::{Access, Command};
use crate::core::context::Context;
use crate::planted::{Bug, planted};
use crate::request::{Origin, Task};
use crate::sorted::SortedMap;
use crate::store::{RECEIPT_BYTES, RECEIPT_LIFE_MS};
use crate::{BucketId, CoreAddr, CoreConfig, Reply, SlotId};

/// Low bits of a number, which count the writes of one millisecond.
const COUNT_BITS: u32 = 20;
/// Keeps numbers from overflowing, whatever a clock shows: the year 2248.
const CLOCK_MS_MAX: u64 = 1 << 43;
/// Receipts of this many bytes are worth a log entry that frees them. Smaller ones go with the next
/// write to their bucket, or expire.
const RELEASE_BYTES: usize = 16 << 10;

/// The tagged writes of this core whose outcomes it does not know yet.
#[derive(Debug)]
pub(in crate::core) struct TaggedWrites {
    sender: u64,
    next_number: u64,
    /// Numbers follow this clock, so that those of all senders are far above the floors that
    /// expired receipts leave. It runs with the boot clock, and is never behind the wall clock or
    /// the numbers in the replicas here. If it is wrong, an outcome may stay unknown, but is never
    /// false.
    clock_ms: u64,
    boot_ms: u64,
    /// By group: the first numbers of its writes in ascending order, and whether each is open. The
    /// first one is. So a stalled shard holds up no acknowledgement to another.
    open: Vec<VecDeque<(u64, bool)>>,
    /// By their first number.
    pub(super) doubts: SortedMap<u64, Doubt>,
    /// Bytes of their commands.
    pub(super) doubt_bytes: usize,
    /// The buckets with large receipts that no write has acknowledged.
    unreleased: SortedMap<BucketId, Unreleased>,
}

/// A write that is being resolved.
#[derive(Debug)]
pub(super) struct Doubt {
    pub(super) task: Task,
    pub(super) numbers: Range<u64>,
    /// A slot of each bucket that has not answered.
    pub(super) slots: Vec<SlotId>,
    /// For each number, the reply that a bucket has had.
    pub(super) replies: Vec<Option<Reply>>,
    pub(super) deadline: u64,
    /// The tick in which it is asked about again, unless an answer has ended the doubt.
    pub(super) ask_at: u64,
    /// The reason for the client, if the outcome stays unknown.
    pub(super) why: String,
}

#[derive(Debug)]
struct Unreleased {
    slot: SlotId,
    last_number: u64,
    /// The tick of the answer.
    since: u64,
}

impl TaggedWrites {
    pub(in crate::core) fn new(config: &CoreConfig) -> Self {
        Self {
            sender: config.random(&format!("forward tags of {}", config.addr)),
            next_number: 1,
            clock_ms: 0,
            boot_ms: 0,
            open: vec![VecDeque::new(); config.map.shard_count() as usize],
            doubts: SortedMap::new(),
            doubt_bytes: 0,
            unreleased: SortedMap::new(),
        }
    }

    /// A tagged copy of a command that is sent to `to` as the leader of `term`, and its numbers;
    /// `None` if it needs no tag.
    pub(super) fn tag(
        &mut self,
        ctx: &Context,
        command: &Command,
        (group, term): (GroupId, Term),
        to: CoreAddr,
    ) -> Option<(Command, Range<u64>)> {
        // A core of this node fails only together with this one.
        let is_remote = to.node != ctx.config.addr.node;
        if !is_remote || !needs_tag(command) {
            return None;
        }
        self.pass(ctx.tally.highest_tag);
        let (view, number) = (command.view(), self.next_number);
        self.next_number += if view.op.is_batch() { view.arg_count() as u64 } else { 1 };
        self.open[group.get() as usize].push_back((number, true));
        let acknowledged = match planted(Bug::ReceiptsAcknowledgedEarly) {
            true => number - 1,
            false => self.acknowledged(group),
        };
        if !self.unreleased.is_empty() {
            let bucket = ctx.config.map.bucket_of(view.slot);
            if self.unreleased.get(&bucket).is_some_and(|it| it.last_number <= acknowledged) {
                self.unreleased.remove(&bucket);
            }
        }
        let tag = ForwardTag { sender: self.sender, number, acknowledged, term };
        Some((view.with_forward_tag(tag), number..self.next_number))
    }

    /// Whether the outcomes of all writes are known.
    pub(in crate::core) fn is_idle(&self) -> bool {
        self.open.iter().all(VecDeque::is_empty)
    }

    /// Lets the numbers of this core go on above one of another.
    #[inline]
    fn pass(&mut self, number: u64) {
        let number = number.min(CLOCK_MS_MAX << COUNT_BITS);
        self.clock_ms = self.clock_ms.max(number >> COUNT_BITS);
        self.next_number = self.next_number.max(number + 1);
    }

    /// Ends the tracking of a write, whose receipts hold about `reply_bytes`.
    pub(super) fn close(
        &mut self,
        ctx: &Context,
        slot: SlotId,
        numbers: &Range<u64>,
        reply_bytes: usize,
    ) {
        let open = &mut self.open[ctx.config.map.group_of_slot(slot).get() as usize];
        let at = open.partition_point(|&(first, _)| first < numbers.start);
        open[at].1 = false;
        while open.pop_front_if(|(_, is_open)| !*is_open).is_some() {}
        let count = (numbers.end - numbers.start) as usize;
        if reply_bytes + count * RECEIPT_BYTES >= RELEASE_BYTES {
            let new = || Unreleased { slot, last_number: 0, since: ctx.ticks };
            let large = self.unreleased.get_or_insert_with(ctx.config.map.bucket_of(slot), new);
            large.last_number = large.last_number.max(numbers.end - 1);
        }
    }

    /// Lets the numbers of this core get clear of a bucket's floor.
    pub(super) fn observe_floor(&mut self, floor: u64) {
        self.pass(floor.saturating_add(RECEIPT_LIFE_MS << COUNT_BITS));
    }

    /// The tasks that free the large receipts which no write has acknowledged.
    pub(super) fn take_releases(&mut self, ctx: &Context) -> Vec<Task> {
        let (mut unreleased, mut releases) = (mem::take(&mut self.unreleased), Vec::new());
        unreleased.retain(|_, &mut Unreleased { slot, last_number, since }| {
            let acknowledged = self.acknowledged(ctx.config.map.group_of_slot(slot));
            // For a whole tick, the next write may do it for free.
            let is_due = since + 1 < ctx.ticks && last_number <= acknowledged;
            releases.extend(is_due.then(|| self.question(ctx, slot, 0..0, ctx.deadline())));
            !is_due
        });
        self.unreleased = unreleased;
        releases
    }

    /// The number up to which no write to a group is open.
    fn acknowledged(&self, group: GroupId) -> u64 {
        self.open[group.get() as usize].front().map_or(self.next_number, |&(first, _)| first) - 1
    }

    pub(super) fn advance_clock(&mut self, ctx: &Context) {
        let boot_ms = ctx.clocks.boot_ms();
        let elapsed = boot_ms - mem::replace(&mut self.boot_ms, boot_ms);
        let running = if self.clock_ms == 0 { 0 } else { self.clock_ms + elapsed };
        self.clock_ms = running.max(ctx.clocks.wall()).min(CLOCK_MS_MAX);
        self.next_number = self.next_number.max(self.clock_ms << COUNT_BITS);
    }

    /// The task that asks about `numbers`, and acknowledges all that may be.
    pub(super) fn question(
        &self,
        ctx: &Context,
        slot: SlotId,
        numbers: Range<u64>,
        deadline: u64,
    ) -> Task {
        let acknowledged = self.acknowledged(ctx.config.map.group_of_slot(slot));
        let origin = Origin::Resolution { number: numbers.start, slot };
        let command = Resolve { sender: self.sender, numbers, acknowledged }.encode(slot);
        Task::new(origin, command, ctx.own_wall(), deadline)
    }
}

/// The steps of two-phase commit have their own inquiry, and the controller's callers theirs.
fn needs_tag(command: &Command) -> bool {
    let op = command.op();
    op.access() == Access::Write
        && (op == Op::Apply || !op.is_two_phase())
        && !matches!(op, Op::Resolve | Op::Release)
        && command.slot() != SlotId::CONTROLLER
}
