//! *Spanning reads*: an `MGET`, or a run of one connection's reads, on several buckets
//! (`docs/internals/reads.md`). This is the side of the client's core.
//!
//! Each involved core reads its [share](super::share). When all have, one round of each shows that
//! the keys were current. What fails is left to the coordinator, or goes back to its pipeline.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use coracle_raft::{GroupId, Payload};

use crate::api::peer::PeerMessage;
use crate::command::encoding::CommandView;
use crate::command::share_request::ShareRequest;
use crate::core::Core;
use crate::core::context::Context;
use crate::core::reads::follower_reads::patience_ticks;
use crate::core::reads::open_shares::Reads;
use crate::core::reads::share::Share;
use crate::core::reads::split::{Avoided, Reader, Split, Stage};
use crate::planted::{Bug, planted};
use crate::request::{APPLIED, Task, TaskOutcome};
use crate::{ClientId, CoreAddr, Reply, Via};

/// How long a phase waits for other cores, in multiples of a follower's patience.
pub(super) const PHASE_PATIENCES: u64 = 4;
/// Reads that wait for other cores. Those bound the bytes of their replies.
const OPEN_MAX: usize = 4096;

/// The spanning reads of a core's clients that involve other cores, by their ids.
#[derive(Debug, Default)]
pub(in crate::core) struct SpanningReads {
    open: BTreeMap<u64, SpanningRead>,
    avoided: Avoided,
}

#[derive(Debug)]
struct SpanningRead {
    reads: Reads,
    split: Split,
    /// The tick in which its phase is given up.
    until: u64,
}

/// Why no read run begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum NoRun {
    /// Too few commands have a core that can read them.
    Unreadable,
    /// The first has to wait, or is too much for a share.
    FirstWaits,
}

enum Begun {
    Here(Share),
    Split(Split),
}

impl SpanningReads {
    pub(in crate::core) fn is_idle(&self) -> bool {
        self.open.is_empty()
    }
}

impl Core {
    /// Takes a client's command that lists strings of several buckets.
    pub(in crate::core) fn read_spanning(&mut self, task: Task) {
        let is_plain = task.via == Via::Plain && !task.command.needs_coordinator();
        let begun = (is_plain && self.may_read_spanning())
            .then(|| self.spanning_reads.begin(&mut self.ctx, &[task.command.view()], 1));
        match begun {
            Some(Ok(begun)) => {
                self.open_spanning(begun, Reads { tasks: vec![task], is_run: false });
            }
            _ => self.coordinate(&task),
        }
    }

    /// Begins the next commands of a pipeline as a read run, if so many of them can be in one.
    pub(in crate::core) fn read_run(
        &mut self,
        client: ClientId,
        count: RangeInclusive<usize>,
    ) -> Result<(), NoRun> {
        if !self.may_read_spanning() {
            return Err(NoRun::Unreadable);
        }
        let waiting = self.pipelines.get(client).waiting().range(..count.end());
        let commands: Vec<_> = waiting.map(|request| request.command.view()).collect();
        let begun = self.spanning_reads.begin(&mut self.ctx, &commands, *count.start())?;
        let count = match &begun {
            Begun::Here(share) => share.results.len(),
            Begun::Split(split) => split.count,
        };
        let tasks = (0..count).map(|_| self.take_task(client)).collect();
        self.open_spanning(begun, Reads { tasks, is_run: true });
        Ok(())
    }

    fn may_read_spanning(&self) -> bool {
        self.shares.have_room() && self.spanning_reads.open.len() < OPEN_MAX
    }

    fn open_spanning(&mut self, begun: Begun, reads: Reads) {
        let mut split = match begun {
            Begun::Here(share) => return self.open_only_share(share, reads),
            Begun::Split(split) => split,
        };
        let (id, me, count) = (self.forwards.new_id(), self.ctx.config.addr, split.count);
        // This core reads before any message leaves, so a single other one is the last to read.
        let is_last = split.readers.iter().filter(|it| it.core != me).count() == 1
            || planted(Bug::ConfirmedBeforeAllHaveRead);
        for reader in &mut split.readers {
            self.ask_reader(reader.core, std::mem::take(&mut reader.request).finish(id));
            if is_last && reader.core != me {
                self.ask_to_confirm(id, reader, count);
            }
        }
        let until = phase_end(&self.ctx);
        self.spanning_reads.open.insert(id, SpanningRead { reads, split, until });
    }

    fn ask_to_confirm(&mut self, id: u64, reader: &mut Reader, count: usize) {
        reader.is_confirming = true;
        self.ask_reader(reader.core, ShareRequest::confirm(id, reader.count_before(count)));
    }

    fn ask_reader(&mut self, core: CoreAddr, request: Payload) {
        match core == self.ctx.config.addr {
            true => self.share_request(core, None, &request),
            false => self.ctx.outgoing.send(core, PeerMessage::Control(request)),
        }
    }

    /// Takes an answer about a share.
    pub(in crate::core) fn share_answered(
        &mut self,
        from: CoreAddr,
        id: u64,
        outcome: TaskOutcome,
    ) {
        let SpanningReads { open, avoided } = &mut self.spanning_reads;
        let Some(read) = open.get_mut(&id) else {
            self.ctx.counters.ignored_messages += 1;
            return;
        };
        match outcome {
            TaskOutcome::Done(Reply::Array(mut replies)) => {
                if let Some(Reply::Integer(group)) = replies.pop() {
                    avoided.add(GroupId::new(group as u32), from, &self.ctx);
                }
                read.split.take_replies(from, replies);
            }
            TaskOutcome::Done(Reply::Integer(count @ 0..)) => read.split.end(from, count as usize),
            _ => read.split.end(from, 0),
        }
        if read.split.awaited().next().is_none() {
            self.end_phase(id);
        }
    }

    /// Stops waiting for a core whose link broke.
    pub(in crate::core) fn readers_lost(&mut self, core: CoreAddr) {
        let open = self.spanning_reads.open.iter();
        let its = open.filter(|(_, it)| it.split.readers.iter().any(|it| it.core == core));
        for id in its.map(|(&id, _)| id).collect::<Vec<_>>() {
            self.share_answered(core, id, TaskOutcome::given_up());
        }
    }

    /// Stops waiting for the cores and shards that take too long.
    pub(in crate::core) fn tick_spanning_reads(&mut self) {
        self.tick_shares();
        let (SpanningReads { open, avoided }, ctx) = (&mut self.spanning_reads, &self.ctx);
        avoided.tick(ctx.ticks);
        let mut late = Vec::new();
        for (&id, read) in open.iter().filter(|(_, it)| it.until <= ctx.ticks) {
            late.extend(read.split.awaited().map(|core| (core, id)));
        }
        for (core, id) in late {
            self.spanning_reads.avoided.add_all(core, &self.ctx);
            self.share_answered(core, id, TaskOutcome::given_up());
        }
    }

    fn end_phase(&mut self, id: u64) {
        let mut read = self.spanning_reads.open.remove(&id).expect("the caller has seen it");
        let count = read.split.count;
        for reader in read.split.readers.iter_mut().filter(|it| it.stage == Stage::Read) {
            self.ask_to_confirm(id, reader, count);
            reader.stage = Stage::Confirming;
        }
        if read.split.awaited().next().is_some() {
            read.until = phase_end(&self.ctx);
            self.spanning_reads.open.insert(id, read);
            return;
        }
        let (room, replies) = (&mut self.ctx.out.room, read.split.into_replies(&read.reads.tasks));
        let replies: Vec<_> = replies.take_while(|reply| room.takes(reply.bytes())).collect();
        self.end_spanning(read.reads, replies.len(), replies.into_iter(), None);
    }

    /// Answers the first `count` commands. The later ones may have seen something older than the
    /// next one will.
    #[inline]
    pub(super) fn end_spanning(
        &mut self,
        Reads { mut tasks, is_run }: Reads,
        count: usize,
        replies: impl ExactSizeIterator<Item = Reply>,
        first_unsynced: Option<usize>,
    ) {
        let keeps_suffix = planted(Bug::ReadRunKeepsSuffix) && replies.len() == tasks.len();
        if count < tasks.len() {
            if !is_run {
                return self.coordinate(&tasks[0]);
            }
            let end = if keeps_suffix { count + 1 } else { tasks.len() };
            tasks.drain(count..end).rev().for_each(|task| self.fall_back(task, 1));
        }
        let replies = replies.enumerate().filter(|(at, _)| !keeps_suffix || *at != count);
        self.ctx.tally.reads_served += tasks.len() as u64;
        for (task, (at, reply)) in tasks.into_iter().zip(replies) {
            let is_unsynced = first_unsynced.is_some_and(|it| it <= at);
            let shown = if is_unsynced { APPLIED } else { task.follows };
            self.ctx.out.reply_showing(shown, task.origin, reply.into());
        }
    }
}

impl SpanningReads {
    /// Splits the first commands among cores, or reads them if that gets no further than this one.
    fn begin(
        &self,
        ctx: &mut Context,
        commands: &[CommandView<'_>],
        count_min: usize,
    ) -> Result<Begun, NoRun> {
        let mut share = Share::default();
        let count = share.locate(ctx, commands);
        if share.unserved.is_some() {
            let split = Split::new(ctx, &self.avoided, commands);
            if split.count > count && split.count >= count_min {
                return Ok(Begun::Split(split));
            }
        }
        if count < count_min {
            return Err(NoRun::Unreadable);
        }
        share.read(ctx, commands, true);
        if share.results.is_empty() { Err(NoRun::FirstWaits) } else { Ok(Begun::Here(share)) }
    }
}

fn phase_end(ctx: &Context) -> u64 {
    ctx.ticks + PHASE_PATIENCES * u64::from(patience_ticks(ctx))
}
