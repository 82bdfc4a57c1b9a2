//! *Spanning reads*: the strings of keys in several buckets, all of which have replicas on this
//! core (`docs/internals/reads.md`).
//!
//! The keys are read at once, and one round then shows that they were current. Whatever does not
//! fit that is left to the coordinator.

use std::collections::VecDeque;

use coracle_raft::{GroupId, LogIndex, ReadPolicy, Term};

use crate::core::Core;
use crate::core::context::Context;
use crate::core::reads::follower_reads;
use crate::execute::lookups::KeyLookups;
use crate::planted::{Bug, planted};
use crate::request::Task;
use crate::store::prefetch_keys;
use crate::{FeatureLevel, Reply, SlotId, Via};

/// Keys of one read.
const KEYS_MAX: usize = 1024;
/// Bytes of its reply.
const REPLY_BYTES_MAX: usize = 1 << 20;
/// Reads that wait, and their bytes. Each turn looks at all of them.
const WAITING_MAX: usize = 1024;
const WAITING_BYTES_MAX: usize = 16 << 20;

/// The spanning reads of a core that are not confirmed yet, oldest first.
#[derive(Debug, Default)]
pub(in crate::core) struct SpanningReads {
    waiting: VecDeque<SpanningRead>,
    bytes: usize,
}

#[derive(Debug)]
struct SpanningRead {
    task: Task,
    replies: Vec<Reply>,
    lookups: KeyLookups,
    /// Those that are not confirmed yet.
    keys: Vec<ReadKey>,
    round: u64,
    /// The tick in which it goes to the coordinator.
    until: u64,
    bytes: usize,
}

#[derive(Debug)]
struct ReadKey {
    group: GroupId,
    slot: SlotId,
    /// Where it is in the command.
    range: (usize, usize),
    version: i64,
    /// The applied index when it was read; 0 if it has an expiry, and so may end without an entry.
    read_at: LogIndex,
    confirmation: Confirmation,
}

/// The source of a key's read index.
#[derive(Clone, Copy, Debug)]
enum Confirmation {
    /// The leader here needs no round, and has this commit index.
    Known(LogIndex),
    /// The leader here had this commit index, which counts once a quorum answers in its term.
    Quorum(Term, LogIndex),
    /// The follower here has asked its leader.
    Leader,
}

enum Progress {
    Waits,
    Confirmed,
    /// A key has changed, or cannot be confirmed.
    Failed,
}

impl Core {
    /// Takes a client's command that lists strings of several buckets.
    pub(in crate::core) fn read_spanning(&mut self, task: Task) {
        let SpanningReads { waiting, bytes } = &mut self.spanning_reads;
        let has_room = waiting.len() < WAITING_MAX && *bytes < WAITING_BYTES_MAX;
        let Some(mut read) = has_room.then(|| SpanningRead::begin(&mut self.ctx, &task)).flatten()
        else {
            return self.coordinate(&task);
        };
        match read.advance(&self.ctx) {
            Progress::Waits => {
                *bytes += read.bytes;
                waiting.push_back(read);
            }
            progress => self.end_spanning(read, &progress),
        }
    }

    /// Answers the reads that are confirmed, after answers have arrived or entries were applied.
    pub(in crate::core) fn advance_spanning_reads(&mut self) {
        let mut position = 0;
        while let Some(read) = self.spanning_reads.waiting.get_mut(position) {
            match read.advance(&self.ctx) {
                Progress::Waits => position += 1,
                progress => {
                    let read = self.spanning_reads.waiting.remove(position).expect("it is there");
                    self.spanning_reads.bytes -= read.bytes;
                    self.end_spanning(read, &progress);
                }
            }
        }
    }

    /// Gives up the reads that have waited for too long.
    pub(in crate::core) fn tick_spanning_reads(&mut self) {
        let now = self.ctx.ticks;
        while let Some(read) = self.spanning_reads.waiting.pop_front_if(|it| it.until <= now) {
            self.spanning_reads.bytes -= read.bytes;
            let slow = read.keys.last().and_then(|key| self.ctx.groups.get_mut(key.group));
            slow.into_iter().for_each(|group| group.pause_follower_reads(now));
            self.end_spanning(read, &Progress::Failed);
        }
    }

    fn end_spanning(&mut self, read: SpanningRead, progress: &Progress) {
        let Progress::Confirmed = progress else { return self.coordinate(&read.task) };
        self.ctx.tally.reads_served += 1;
        self.ctx.tally.lookups += read.lookups;
        self.ctx.out.reply(read.task.origin, Reply::Array(read.replies));
    }
}

impl SpanningRead {
    /// Reads all keys, and asks for their confirmation.
    fn begin(ctx: &mut Context, task: &Task) -> Option<Self> {
        let (view, config) = (task.command.view(), &ctx.config);
        let is_on = config.map.level() >= FeatureLevel::V5 && config.read == ReadPolicy::Quorum;
        if !is_on || task.via == Via::Core || view.arg_count() > KEYS_MAX {
            return None;
        }
        let mut keys = Vec::with_capacity(view.arg_count());
        for range in view.ranges() {
            let slot = SlotId::of_key(&view.bytes()[range.0..range.1]);
            let group =
                Some(config.map.group_of_slot(slot)).filter(|&it| ctx.groups.contains(it))?;
            let (version, read_at, confirmation) = (0, LogIndex::ZERO, Confirmation::Leader);
            keys.push(ReadKey { group, slot, range, version, read_at, confirmation });
        }
        prefetch_keys(keys.iter().filter_map(|key| {
            Some((ctx.groups[key.group].store.bucket(key.slot)?, key.slot, key.bytes(task)))
        }));
        let mut replies = Vec::with_capacity(keys.len());
        let (mut lookups, mut reply_bytes) = (KeyLookups::default(), 0);
        for key in &mut keys {
            let group = &ctx.groups[key.group];
            let glance = group.glance(key.slot, key.bytes(task), &ctx.clocks)?;
            reply_bytes += glance.item.map_or(0, |item| item.value().len());
            if reply_bytes > REPLY_BYTES_MAX {
                return None;
            }
            replies.push(match glance.item {
                Some(item) => group.string_reply(item, &mut ctx.cache)?,
                None => Reply::Null,
            });
            lookups = lookups.and(glance.item.is_some());
            key.version = glance.version;
            if glance.item.is_none_or(|item| item.expires_at == 0) {
                key.read_at = group.applied();
            }
            key.confirmation = Confirmation::request(ctx, key.group)?;
        }
        let until = ctx.ticks + u64::from(follower_reads::patience_ticks(ctx));
        let bytes = task.size_bytes() + reply_bytes + keys.len() * size_of::<(ReadKey, Reply)>();
        let (task, round) = (task.clone(), ctx.read_rounds.next_round());
        Some(Self { task, replies, lookups, keys, round, until, bytes })
    }

    fn advance(&mut self, ctx: &Context) -> Progress {
        while let Some(key) = self.keys.last() {
            let Some(group) = ctx.groups.get(key.group) else { return Progress::Failed };
            let index = match key.confirmation {
                Confirmation::Known(index) => Some(index),
                Confirmation::Quorum(term, _) if !group.leads() || group.raft.term() != term => {
                    return Progress::Failed;
                }
                Confirmation::Quorum(_, index) => {
                    (ctx.read_rounds.reached(group) >= self.round).then_some(index)
                }
                Confirmation::Leader => match ctx.read_rounds.asks.index(key.group, self.round) {
                    None if !follower_reads::is_possible(ctx, key.group) => {
                        return Progress::Failed;
                    }
                    index => index,
                },
            };
            let Some(index) = index.filter(|&index| index <= group.applied()) else {
                return Progress::Waits;
            };
            if key.read_at < index && !planted(Bug::SpanningReadUnchecked) {
                let glance = group.glance(key.slot, key.bytes(&self.task), &ctx.clocks);
                if glance.is_none_or(|it| it.version != key.version) {
                    return Progress::Failed;
                }
            }
            self.keys.pop();
        }
        Progress::Confirmed
    }
}

impl ReadKey {
    fn bytes<'a>(&self, task: &'a Task) -> &'a [u8] {
        &task.command.payload().bytes()[self.range.0..self.range.1]
    }
}

impl Confirmation {
    /// Has the next round confirm a read of a group, if it can.
    fn request(ctx: &mut Context, id: GroupId) -> Option<Self> {
        let (group, now) = (&ctx.groups[id], ctx.lease_clock());
        if !group.shares_rounds() {
            follower_reads::is_possible(ctx, id).then(|| ctx.read_rounds.ask_leader(id))?;
            return Some(Self::Leader);
        }
        let commit = group.raft.commit();
        let needs_no_round = group.is_sole_voter() || ctx.read_rounds.use_lease(group, now);
        if needs_no_round || planted(Bug::SpanningReadUnconfirmed) {
            return Some(Self::Known(commit));
        }
        ctx.read_rounds.ask_voters(group);
        Some(Self::Quorum(group.raft.term(), commit))
    }
}
