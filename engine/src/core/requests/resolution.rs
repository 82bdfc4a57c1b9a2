//! The outcomes of writes that were forwarded to another node and got no answer
//! (`docs/internals/forwarding.md`).
//!
//! Each such write has a [`ForwardTag`], and leaves a receipt in its bucket if it is executed. When
//! the answer is in doubt, an [`Op::Resolve`] through the log returns the receipt, or makes sure
//! that the write is never executed. Only then is it sent again, with a new number. Its task stays
//! unanswered meanwhile, so nothing of its pipeline passes it.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;

use coracle_raft::{GroupId, Term};

use crate::command::encoding::Op;
use crate::command::forward_tag::{ForwardTag, Resolution, Resolve};
use crate::command::{Access, Command};
use crate::core::Core;
use crate::core::context::Context;
use crate::core::requests::forward::Sent;
use crate::planted::{Bug, planted};
use crate::request::{Origin, Task, TaskOutcome, skipped};
use crate::sorted::SortedMap;
use crate::store::{RECEIPT_BYTES, RECEIPT_LIFE_MS};
use crate::{BucketId, CoreAddr, CoreConfig, FeatureLevel, Outcome, Reply, SlotId, WallMillis};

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
    /// another sender's. If it is wrong, an outcome may stay unknown, but is never false.
    clock_ms: u64,
    boot_ms: u64,
    /// By group: the first numbers of its writes in ascending order, and whether each is open. The
    /// first one is. So a stalled shard holds up no acknowledgement to another.
    open: Vec<VecDeque<(u64, bool)>>,
    /// By their first number.
    doubts: SortedMap<u64, Doubt>,
    /// Bytes of their commands.
    doubt_bytes: usize,
    /// Those that are asked about again in the next tick.
    resting: Vec<u64>,
    /// The buckets with large receipts that no write has acknowledged.
    unreleased: SortedMap<BucketId, Unreleased>,
}

/// A write that is being resolved.
#[derive(Debug)]
struct Doubt {
    task: Task,
    numbers: Range<u64>,
    deadline: u64,
    /// The reason for the client, if the outcome stays unknown.
    why: String,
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
            open: vec![VecDeque::new(); config.map.group_count() as usize],
            doubts: SortedMap::new(),
            doubt_bytes: 0,
            resting: Vec::new(),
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
        if !is_remote || !needs_tag(command) || ctx.config.map.level() < FeatureLevel::V4 {
            return None;
        }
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

    /// Lets the numbers of this core catch up with one of another.
    #[inline]
    pub(super) fn observe(&mut self, number: u64) {
        self.clock_ms = self.clock_ms.max(number >> COUNT_BITS);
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

    /// Bytes of the writes that are being resolved.
    pub(super) const fn doubt_bytes(&self) -> usize {
        self.doubt_bytes
    }

    /// The number up to which no write to a group is open.
    fn acknowledged(&self, group: GroupId) -> u64 {
        self.open[group.get() as usize].front().map_or(self.next_number, |&(first, _)| first) - 1
    }

    fn advance_clock(&mut self, ctx: &Context) {
        let boot_ms = ctx.clocks.boot_ms();
        let elapsed = boot_ms - mem::replace(&mut self.boot_ms, boot_ms);
        let running = if self.clock_ms == 0 { 0 } else { self.clock_ms + elapsed };
        self.clock_ms = running.max(ctx.clocks.wall()).min(CLOCK_MS_MAX);
        self.next_number = self.next_number.max(self.clock_ms << COUNT_BITS);
    }

    /// The task that asks about `numbers`, and acknowledges all that may be.
    fn question(&self, ctx: &Context, slot: SlotId, numbers: Range<u64>, deadline: u64) -> Task {
        let acknowledged = self.acknowledged(ctx.config.map.group_of_slot(slot));
        let origin = Origin::Resolution { number: numbers.start };
        let command = Resolve { sender: self.sender, numbers, acknowledged }.encode(slot);
        Task::new(origin, command, WallMillis(ctx.clocks.own()), deadline)
    }
}

/// The steps of two-phase commit have their own inquiry, and the controller's callers theirs.
fn needs_tag(command: &Command) -> bool {
    let op = command.op();
    op.access() == Access::Write
        && (op == Op::Apply || !op.is_two_phase())
        && op != Op::Resolve
        && command.slot() != SlotId::CONTROLLER
}

impl Core {
    /// Finds out what has become of a forwarded write that gets no answer. Without a tag nobody can
    /// tell, and its outcome is unknown for the reason `why`.
    pub(super) fn resolve(&mut self, sent: Sent, why: &str) {
        let Sent { task, numbers, deadline, .. } = sent;
        if planted(Bug::LostForwardRetried) {
            if let Some(numbers) = numbers {
                self.tagged.close(&self.ctx, task.command.slot(), &numbers, 0);
            }
            return self.again(task, None);
        }
        let Some(numbers) = numbers else { return leave_open(&mut self.ctx, &task, why) };
        let number = numbers.start;
        self.tagged.doubt_bytes += task.size_bytes();
        self.tagged.doubts.insert(number, Doubt { task, numbers, deadline, why: why.to_owned() });
        self.ask_about(number);
    }

    fn ask_about(&mut self, number: u64) {
        let Some(doubt) = self.tagged.doubts.get(&number) else { return };
        if doubt.deadline <= self.ctx.ticks {
            return self.conclude(number, None);
        }
        let (slot, numbers) = (doubt.task.command.slot(), doubt.numbers.clone());
        self.route(self.tagged.question(&self.ctx, slot, numbers, doubt.deadline));
    }

    /// Handles the outcome of an [`Op::Resolve`].
    pub(in crate::core) fn resolution_answered(&mut self, number: u64, outcome: TaskOutcome) {
        // One that only acknowledges has no doubt. If it fails, the receipts expire.
        let Some(doubt) = self.tagged.doubts.get(&number) else { return };
        let count = (doubt.numbers.end - doubt.numbers.start) as usize;
        match Resolution::parse(outcome.into_reply()) {
            Some(Resolution::Known(replies)) if replies.len() == count => {
                self.conclude(number, Some(replies));
            }
            Some(Resolution::Forgotten { floor }) => {
                self.tagged.observe(floor.saturating_add(RECEIPT_LIFE_MS << COUNT_BITS));
                self.conclude(number, None);
            }
            _ => self.tagged.resting.push(number),
        }
    }

    /// Answers a write as its leader would have, or sends it again if none of it was executed.
    fn conclude(&mut self, number: u64, replies: Option<Vec<Option<Reply>>>) {
        let Doubt { task, numbers, why, .. } =
            self.tagged.doubts.remove(&number).expect("the caller has seen it");
        self.tagged.doubt_bytes -= task.size_bytes();
        let bytes = replies.iter().flatten().flatten().map(Reply::bytes).sum();
        self.tagged.close(&self.ctx, task.command.slot(), &numbers, bytes);
        let Some(mut replies) = replies else { return leave_open(&mut self.ctx, &task, &why) };
        self.ctx.counters.forwards_resolved += 1;
        // The end of a batch that was not executed goes on as a shorter one.
        while replies.pop_if(|reply| reply.is_none()).is_some() {}
        let mut replies =
            replies.into_iter().map(|it| it.unwrap_or_else(|| skipped().into_reply()));
        let reply = match task.command.op().is_batch() {
            true => (replies.len() > 0).then(|| Reply::Array(replies.collect())),
            false => replies.next(),
        };
        let Some(reply) = reply else { return self.again(task, None) };
        let is_batch = matches!(task.origin, Origin::Batch { .. });
        self.ctx.refuse(&task, TaskOutcome::from_wire(Outcome::Done(reply), is_batch));
    }

    /// Repeats the questions that failed, and frees large receipts.
    pub(super) fn tick_resolutions(&mut self) {
        self.tagged.advance_clock(&self.ctx);
        for number in mem::take(&mut self.tagged.resting) {
            self.ask_about(number);
        }
        let (ctx, mut releases) = (&self.ctx, Vec::new());
        let mut unreleased = mem::take(&mut self.tagged.unreleased);
        unreleased.retain(|_, &mut Unreleased { slot, last_number, since }| {
            let acknowledged = self.tagged.acknowledged(ctx.config.map.group_of_slot(slot));
            // For a whole tick, the next write may do it for free.
            let is_due = since + 1 < ctx.ticks && last_number <= acknowledged;
            releases.extend(is_due.then(|| self.tagged.question(ctx, slot, 0..0, ctx.deadline())));
            !is_due
        });
        self.tagged.unreleased = unreleased;
        releases.into_iter().for_each(|task| self.route(task));
    }
}

/// No core can tell whether the write will have been executed.
fn leave_open(ctx: &mut Context, task: &Task, why: &str) {
    ctx.tally.uncertain += 1;
    ctx.refuse(task, TaskOutcome::unknown(why));
}
