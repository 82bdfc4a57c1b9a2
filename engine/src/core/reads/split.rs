//! How the commands of a spanning read are split among its *readers*, and their replies merged.

use std::collections::{BTreeMap, VecDeque};

use coracle_raft::GroupId;

use crate::command::encoding::CommandView;
use crate::command::share_request::{ReadRequest, is_readable, list};
use crate::core::context::Context;
use crate::core::reads::follower_reads::reading_sibling;
use crate::core::reads::share::{BYTES_MAX, KEYS_MAX, can_confirm};
use crate::request::Task;
use crate::{CoreAddr, Reply};

/// How long a core gets no share of a group that it could not read.
const AVOIDED_TICKS: u64 = 20;

/// The replicas that get no shares, each with the tick at which that ends.
#[derive(Debug, Default)]
pub(super) struct Avoided(BTreeMap<(GroupId, CoreAddr), u64>);

#[derive(Debug)]
pub(super) struct Split {
    /// The commands that can still be answered: those before the first that a reader left out.
    pub(super) count: usize,
    pub(super) readers: Vec<Reader>,
    /// The index of the reader of each command, and of a list that of each key.
    sources: Vec<usize>,
}

/// A core with a share.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) core: CoreAddr,
    pub(super) request: ReadRequest,
    pub(super) stage: Stage,
    /// It was asked to confirm its share.
    pub(super) is_confirming: bool,
    /// For each of its commands the position in the read, and of a list the number of its keys.
    commands: Vec<(usize, Option<usize>)>,
    /// Those of lists key by key.
    replies: VecDeque<Reply>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Reading,
    /// It waits for the other readers.
    Read,
    Confirming,
    Over,
}

impl Split {
    /// Splits the first commands, up to one that no core can read, or that is too much.
    pub(super) fn new(ctx: &Context, avoided: &Avoided, commands: &[CommandView<'_>]) -> Self {
        let sources = Vec::with_capacity(commands.len());
        let (mut split, mut bytes) = (Self { count: 0, readers: Vec::new(), sources }, 0);
        for view in commands.iter().take_while(|it| is_readable(it, &ctx.config.map)) {
            bytes += view.bytes().len();
            if bytes > BYTES_MAX || split.add(ctx, avoided, view).is_none() {
                break;
            }
            split.count += 1;
        }
        split
    }

    fn add(&mut self, ctx: &Context, avoided: &Avoided, view: &CommandView<'_>) -> Option<()> {
        let map = &ctx.config.map;
        if !view.op.lists_strings() {
            let at = self.reader_at(avoided.reader_of(map.group_of_slot(view.slot), ctx)?);
            self.sources.push(at);
            self.readers[at].commands.push((self.count, None));
            self.readers[at].request.push(view.bytes());
            return Some(());
        }
        let first = Some(self.sources.len()).filter(|it| it + view.arg_count() <= KEYS_MAX)?;
        let cores = view.keys().map(|key| avoided.reader_of(map.group_of_key(key), ctx));
        for core in cores.collect::<Option<Vec<_>>>()? {
            let at = self.reader_at(core);
            self.sources.push(at);
        }
        let mut keys: Vec<_> = self.sources[first..].iter().zip(view.keys()).collect();
        keys.sort_by_key(|(at, _)| *at);
        for part in keys.chunk_by(|a, b| a.0 == b.0) {
            let (reader, keys) = (&mut self.readers[*part[0].0], part.iter().map(|it| it.1));
            reader.commands.push((self.count, Some(part.len())));
            reader.request.push(list(&keys.collect::<Vec<_>>(), view.at).payload().bytes());
        }
        Some(())
    }

    fn reader_at(&mut self, core: CoreAddr) -> usize {
        self.readers.iter().position(|it| it.core == core).unwrap_or_else(|| {
            let (request, is_confirming, commands, replies) = Default::default();
            let stage = Stage::Reading;
            self.readers.push(Reader { core, request, stage, is_confirming, commands, replies });
            self.readers.len() - 1
        })
    }

    /// The cores whose answers the current phase lacks.
    pub(super) fn awaited(&self) -> impl Iterator<Item = CoreAddr> {
        let is_first =
            self.readers.iter().any(|it| matches!(it.stage, Stage::Reading | Stage::Read));
        let stage = if is_first { Stage::Reading } else { Stage::Confirming };
        self.readers.iter().filter(move |it| it.stage == stage).map(|it| it.core)
    }

    /// Takes the replies of a core to its first commands.
    pub(super) fn take_replies(&mut self, from: CoreAddr, replies: Vec<Reply>) {
        let is_its = |it: &&mut Reader| it.core == from && it.stage == Stage::Reading;
        let Some(reader) = self.readers.iter_mut().find(is_its) else { return };
        reader.stage = if reader.is_confirming { Stage::Confirming } else { Stage::Read };
        reader.replies.reserve(replies.len());
        let mut replies = replies.into_iter();
        for &(position, keys) in &reader.commands {
            match (keys, replies.next()) {
                (None, Some(reply)) => reader.replies.push_back(reply),
                (Some(count), Some(Reply::Array(all))) if all.len() == count => {
                    reader.replies.extend(all);
                }
                _ => {
                    self.count = self.count.min(position);
                    return;
                }
            }
        }
    }

    /// A core has confirmed so many of its commands, and confirms no more.
    pub(super) fn end(&mut self, from: CoreAddr, count: usize) {
        let is_its = |it: &&mut Reader| it.core == from && it.stage != Stage::Over;
        let Some(reader) = self.readers.iter_mut().find(is_its) else { return };
        // Its replies may have been lost.
        let count = if reader.stage == Stage::Confirming { count } else { 0 };
        self.count = reader.commands.get(count).map_or(self.count, |it| it.0.min(self.count));
        reader.stage = Stage::Over;
    }

    /// The replies to the commands that all their readers have confirmed.
    pub(super) fn into_replies(self, tasks: &[Task]) -> impl Iterator<Item = Reply> {
        let Self { count, mut readers, sources } = self;
        let mut all = sources.into_iter().map_while(move |at| readers[at].replies.pop_front());
        tasks[..count].iter().map(move |Task { command, .. }| match command.op().lists_strings() {
            true => Reply::Array(all.by_ref().take(command.view().arg_count()).collect()),
            false => all.next().expect("a confirmed command has a reply"),
        })
    }
}

impl Reader {
    /// The number of its commands among the first `count` of the read.
    pub(super) fn count_before(&self, count: usize) -> usize {
        self.commands.partition_point(|&(position, _)| position < count)
    }
}

impl Avoided {
    pub(super) fn add(&mut self, group: GroupId, core: CoreAddr, ctx: &Context) {
        self.0.insert((group, core), ctx.ticks + AVOIDED_TICKS);
    }

    pub(super) fn add_all(&mut self, core: CoreAddr, ctx: &Context) {
        let its = ctx.shards().filter(|&group| ctx.replica_at(group, core.node) == core);
        its.for_each(|group| self.add(group, core, ctx));
    }

    pub(super) fn tick(&mut self, now: u64) {
        self.0.retain(|_, until| now < *until);
    }

    /// The core with this node's replica if that can confirm reads, and otherwise the leader.
    fn reader_of(&self, group: GroupId, ctx: &Context) -> Option<CoreAddr> {
        let me = ctx.config.addr;
        if can_confirm(ctx, group) {
            return Some(me);
        }
        let is_welcome = |core: &CoreAddr| !self.0.contains_key(&(group, *core));
        let is_linked = |&core: &CoreAddr| ctx.peers.is_linked(core);
        let leader = || ctx.leader_core(group).filter(is_linked).filter(is_welcome);
        reading_sibling(ctx, group).filter(is_welcome).or_else(leader)
    }
}
