//! *Spanning reads*: an `MGET`, or a run of one connection's reads, on several buckets that all
//! have replicas on this core (`docs/internals/reads.md`).
//!
//! The keys are read at once, and one round then shows that they were current. Whatever does not
//! fit that is left to the coordinator, or goes back to its pipeline.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use coracle_raft::{GroupId, LogIndex, ReadPolicy, Term};

use crate::command::Command;
use crate::core::Core;
use crate::core::context::Context;
use crate::core::reads::follower_reads;
use crate::execute::lookups::KeyLookups;
use crate::execute::work_budget::Allowance;
use crate::planted::{Bug, planted};
use crate::request::{APPLIED, Task};
use crate::store::prefetch_keys;
use crate::{ClientId, FeatureLevel, Reply, SlotId, Via};

/// Keys of one read.
const KEYS_MAX: usize = 1024;
/// Bytes of its commands and replies.
const BYTES_MAX: usize = 1 << 20;
/// Elements that it may look at before its last command.
const WORK_MAX: u64 = 50_000;
/// Reads that wait, and their bytes. Each turn looks at all of them.
const WAITING_MAX: usize = 1024;
const WAITING_BYTES_MAX: usize = 16 << 20;

/// The spanning reads of a core that are not confirmed yet, oldest first.
#[derive(Debug, Default)]
pub(in crate::core) struct SpanningReads {
    waiting: VecDeque<SpanningRead>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct SpanningRead {
    tasks: Vec<Task>,
    /// For each of them.
    results: Vec<(Reply, KeyLookups)>,
    /// In the order of their commands.
    keys: Vec<ReadKey>,
    /// So many of them are confirmed.
    confirmed: usize,
    round: u64,
    /// The tick in which it is given up.
    until: u64,
    bytes: usize,
    work: u64,
    /// The position of the first command that has read an unsynced entry.
    first_unsynced: Option<usize>,
}

#[derive(Debug)]
struct ReadKey {
    /// That of its command.
    position: usize,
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

impl Core {
    /// Takes a client's command that lists strings of several buckets.
    pub(in crate::core) fn read_spanning(&mut self, task: Task) {
        let read = (task.via == Via::Plain && self.may_read_spanning())
            .then(|| SpanningRead::begin(&mut self.ctx, &[&task.command], 1));
        match read.flatten() {
            Some(read) => self.confirm_spanning(SpanningRead { tasks: vec![task], ..read }),
            None => self.coordinate(&task),
        }
    }

    /// Begins the next commands of a pipeline as a read run, if so many of them can be read here.
    pub(in crate::core) fn read_run(
        &mut self,
        client: ClientId,
        count: RangeInclusive<usize>,
    ) -> bool {
        let waiting = self.pipelines.get(client).behind.range(..count.end());
        let commands: Vec<_> = waiting.map(|request| &request.command).collect();
        let read = self
            .may_read_spanning()
            .then(|| SpanningRead::begin(&mut self.ctx, &commands, *count.start()));
        let Some(read) = read.flatten() else { return false };
        let take = |_| {
            let (id, request) = self.pipelines.of(client).begin_without_lane();
            self.task_of(request, id)
        };
        let tasks = read.results.iter().map(take).collect();
        self.confirm_spanning(SpanningRead { tasks, ..read });
        true
    }

    fn may_read_spanning(&self) -> bool {
        let (SpanningReads { waiting, bytes }, config) = (&self.spanning_reads, &self.ctx.config);
        let is_on = config.map.level() >= FeatureLevel::V5 && config.read == ReadPolicy::Quorum;
        is_on && waiting.len() < WAITING_MAX && *bytes < WAITING_BYTES_MAX
    }

    fn confirm_spanning(&mut self, mut read: SpanningRead) {
        if read.advance(&self.ctx) {
            return self.end_spanning(read);
        }
        self.spanning_reads.bytes += read.bytes;
        self.spanning_reads.waiting.push_back(read);
    }

    /// Answers the reads that are confirmed, after answers have arrived or entries were applied.
    pub(in crate::core) fn advance_spanning_reads(&mut self) {
        let mut position = 0;
        while let Some(read) = self.spanning_reads.waiting.get_mut(position) {
            if read.advance(&self.ctx) {
                let read = self.spanning_reads.waiting.remove(position).expect("it is there");
                self.spanning_reads.bytes -= read.bytes;
                self.end_spanning(read);
            } else {
                position += 1;
            }
        }
    }

    /// Gives up the reads that have waited for too long.
    pub(in crate::core) fn tick_spanning_reads(&mut self) {
        let now = self.ctx.ticks;
        while let Some(read) = self.spanning_reads.waiting.pop_front_if(|it| it.until <= now) {
            self.spanning_reads.bytes -= read.bytes;
            let slow = self.ctx.groups.get_mut(read.keys[read.confirmed].group);
            slow.into_iter().for_each(|group| group.pause_follower_reads(now));
            self.end_spanning(read);
        }
    }

    /// Answers the commands before the first key that is not confirmed. The later ones may have
    /// seen something older than that one will.
    fn end_spanning(&mut self, mut read: SpanningRead) {
        if let Some(&ReadKey { position, .. }) = read.keys.get(read.confirmed) {
            if let [task] = &read.tasks[..] {
                return self.coordinate(task);
            }
            let end =
                if planted(Bug::ReadRunKeepsSuffix) { position + 1 } else { read.tasks.len() };
            read.results.drain(position..end);
            read.tasks.drain(position..end).rev().for_each(|task| self.fall_back(task, 1));
        }
        for (at, (task, (reply, lookups))) in read.tasks.into_iter().zip(read.results).enumerate() {
            self.ctx.tally.reads_served += 1;
            self.ctx.tally.lookups += lookups;
            let shown =
                if read.first_unsynced.is_some_and(|it| it <= at) { APPLIED } else { task.follows };
            self.ctx.out.reply_showing(shown, task.origin, reply.into());
        }
    }
}

impl SpanningRead {
    /// Executes the first commands, if at least `count_min` can be, and has them confirmed.
    fn begin(ctx: &mut Context, commands: &[&Command], count_min: usize) -> Option<Self> {
        let mut read = Self { keys: Vec::with_capacity(commands.len()), ..Self::default() };
        let is_here =
            |&(position, command): &(usize, &&Command)| read.locate(ctx, position, command);
        let count = commands.iter().enumerate().take_while(is_here).count();
        if count < count_min {
            return None;
        }
        read.results.reserve(count);
        prefetch_keys(read.keys.iter().filter_map(|key| {
            let bucket = ctx.groups[key.group].store.bucket(key.slot)?;
            Some((bucket, key.slot, key.bytes(commands[key.position])))
        }));
        let mut first = 0;
        for (position, command) in commands[..count].iter().enumerate() {
            let end =
                first + read.keys[first..].iter().take_while(|it| it.position == position).count();
            let Some(result) = read.execute(ctx, command, first..end) else { break };
            read.results.push(result);
            first = end;
        }
        read.keys.truncate(first);
        read.until = ctx.ticks + u64::from(follower_reads::patience_ticks(ctx));
        read.round = ctx.read_rounds.next_round();
        (read.results.len() >= count_min).then_some(read)
    }

    /// Adds the keys of a command. Returns whether the replicas here can execute it.
    #[inline]
    fn locate(&mut self, ctx: &Context, position: usize, command: &Command) -> bool {
        let (view, is_list) = (command.view(), command.lists_strings());
        let mut add = |key: &[u8]| {
            let slot = if view.op.is_multi_key() { SlotId::of_key(key) } else { view.slot };
            let group = ctx.config.map.group_of_slot(slot);
            let start = key.as_ptr().addr() - view.bytes().as_ptr().addr();
            let (version, read_at, confirmation) = (0, LogIndex::ZERO, Confirmation::Leader);
            let range = (start, start + key.len());
            let fits = ctx.groups.contains(group) && self.keys.len() < KEYS_MAX;
            let key = ReadKey { position, group, slot, range, version, read_at, confirmation };
            self.keys.extend(fits.then_some(key));
            fits
        };
        match view.op.is_multi_key() {
            _ if command.needs_coordinator() => false,
            true => (is_list || !ctx.spans_buckets(command)) && view.keys().all(add),
            false => view.first_key().is_some_and(&mut add),
        }
    }

    /// `None` if the command would have to wait, or is too much for this read.
    #[inline]
    fn execute(
        &mut self,
        ctx: &mut Context,
        command: &Command,
        keys: Range<usize>,
    ) -> Option<(Reply, KeyLookups)> {
        if self.work > WORK_MAX {
            return None;
        }
        let (group, is_list) = (self.keys[keys.start].group, command.lists_strings());
        let mut strings = Vec::with_capacity(if is_list { keys.len() } else { 0 });
        let (mut lookups, mut string_bytes) = (KeyLookups::default(), 0);
        self.bytes +=
            size_of::<Task>() + command.payload().len() + keys.len() * size_of::<ReadKey>();
        for key in &mut self.keys[keys] {
            let group = &ctx.groups[key.group];
            let glance = group.glance(key.slot, key.bytes(command), &ctx.clocks)?;
            group.count_reads(1, 0);
            if is_list {
                string_bytes += glance.item.map_or(0, |item| item.value().len());
                strings.push(match glance.item {
                    Some(_) if string_bytes > BYTES_MAX => return None,
                    Some(item) => group.string_reply(item, &mut ctx.cache)?,
                    None => Reply::Null,
                });
                lookups = lookups.and(glance.item.is_some());
            }
            key.version = glance.version;
            if group.is_unsynced(key.slot, key.bytes(command)) {
                self.first_unsynced.get_or_insert(key.position);
            }
            if glance.item.is_none_or(|item| item.expires_at == 0) {
                key.read_at = group.applied();
            }
            key.confirmation = Confirmation::request(ctx, key.group)?;
        }
        let reply = if is_list {
            Reply::Array(strings)
        } else {
            ctx.tally.peeks += 1;
            let occasion = (ctx.tally.peeks, Allowance::at(ctx.config.map.level()));
            let peek = ctx.groups[group].peek(command, occasion, &mut ctx.cache, &ctx.clocks)?;
            (lookups, self.work) = (peek.lookups, self.work + peek.work);
            peek.reply
        };
        let bytes = reply.bytes();
        (self.bytes + bytes <= BYTES_MAX && ctx.out.room.takes(bytes)).then(|| {
            self.bytes += bytes;
            (reply, lookups)
        })
    }

    /// Confirms the next keys. Returns whether the read is over: all are confirmed, or the next one
    /// has changed, or cannot be confirmed.
    fn advance(&mut self, ctx: &Context) -> bool {
        while let Some(key) = self.keys.get(self.confirmed) {
            let Some(group) = ctx.groups.get(key.group) else { return true };
            let index = match key.confirmation {
                Confirmation::Known(index) => Some(index),
                Confirmation::Quorum(term, _) if !group.leads() || group.raft.term() != term => {
                    return true;
                }
                Confirmation::Quorum(_, index) => {
                    (ctx.read_rounds.reached(group) >= self.round).then_some(index)
                }
                Confirmation::Leader => match ctx.read_rounds.asks.index(key.group, self.round) {
                    None if !follower_reads::is_possible(ctx, key.group) => {
                        return true;
                    }
                    index => index,
                },
            };
            let Some(index) = index.filter(|&index| index <= group.applied()) else {
                return false;
            };
            if key.read_at < index && !planted(Bug::SpanningReadUnchecked) {
                let glance = group.glance(
                    key.slot,
                    key.bytes(&self.tasks[key.position].command),
                    &ctx.clocks,
                );
                if glance.is_none_or(|it| it.version != key.version) {
                    return true;
                }
            }
            self.confirmed += 1;
        }
        true
    }
}

impl ReadKey {
    fn bytes<'a>(&self, command: &'a Command) -> &'a [u8] {
        &command.payload().bytes()[self.range.0..self.range.1]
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
