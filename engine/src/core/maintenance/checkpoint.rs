//! Checkpoints: durable snapshots of buckets, which allow log compaction.
//!
//! A checkpoint is one file with a section for each bucket of the core: its index at one applied
//! entry each. The two newest files are kept, and the log is forgotten only up to the older one,
//! so that a damaged file costs nothing. Buckets that came from another replica are durable as
//! records of the log until checkpoints hold them.

use std::collections::VecDeque;

use coracle_raft::{BatchSeq, GroupId, LogIndex, LogPosition};

use crate::core::context::Context;
use crate::core::maintenance::empty_segments::{self, EmptySegments};
use crate::core::space::log_release;
use crate::group::Group;
use crate::planted::{Bug, planted};
use crate::recovery::split::CHECKPOINTS_KEPT;
use crate::snapshot::section::{About, SectionDraft};
use crate::store::{Item, Part, VIEW_PART_KEYS, ViewId};
use crate::{CheckpointWork, Recovery};

/// An estimate of a key's bytes in a section, which turns a budget into a number of keys.
const KEY_BYTES: usize = 64;

/// A checkpoint file that is being written.
#[derive(Debug)]
pub(in crate::core) struct Cycle {
    number: u64,
    /// The group and the index of its bucket that come next; `None` behind the last one.
    next: Option<(GroupId, usize)>,
    /// The oldest segment with a live value, or one that may become live, when it began: values
    /// only ever move to newer ones.
    values_from: u64,
    /// The later segments that had none.
    empty: Vec<u64>,
    /// See [`index_bytes`], when it began.
    index_bytes: u64,
    taken: Vec<(GroupId, usize, LogIndex)>,
    /// Bytes of the rows of collections in the sections that were taken.
    collection_bytes: u64,
    /// The section of the bucket that comes next, as far as it is there.
    open: Option<OpenSection>,
    stage: Stage,
    /// It was complete before a split.
    is_whole: bool,
}

/// A section that is taken from a bucket part by part.
#[derive(Debug)]
struct OpenSection {
    view: ViewId,
    draft: SectionDraft,
    /// Bytes of the rows of collections in the whole view.
    collection_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Sections,
    /// What the sections refer to must be durable first.
    Settling(BatchSeq),
    Finishing,
}

/// The checkpoints of one core.
#[derive(Debug, Default)]
pub(in crate::core) struct Checkpoints {
    /// Number of the newest file.
    pub(in crate::core) newest: u64,
    /// The oldest segments that the kept files refer to, older file first.
    pub(in crate::core) kept: VecDeque<u64>,
    /// Bytes of the rows of collections in the newest file.
    pub(in crate::core) collection_bytes: u64,
    /// See [`index_bytes`], when the newest file began; `None` for one of an earlier process.
    index_bytes: Option<u64>,
    pub(in crate::core) empty: EmptySegments,
    pub(super) cycle: Option<Cycle>,
    /// The files that are still to be written before all kept ones hold the groups of a split.
    pub(in crate::core) owed: u8,
    /// Work for the next drain.
    pub(in crate::core) work: Vec<CheckpointWork>,
    /// For the next drain: no value is needed before this segment.
    pub(in crate::core) values_from: Option<u64>,
    /// The segment before which values were last released.
    released_before: u64,
}

impl Checkpoints {
    /// The files that recovery has found.
    pub(in crate::core) fn new(recovery: &Recovery, owed: u8) -> Self {
        let (newest, kept) = recovery.checkpoints();
        let collection_bytes = recovery.collection_bytes();
        Self { newest, kept, owed, collection_bytes, ..Self::default() }
    }

    /// See [`crate::Core::checkpoint_step`].
    pub(in crate::core) fn step(&mut self, ctx: &mut Context, bytes_budget: usize) -> usize {
        if !self.work.is_empty() || ctx.groups.iter().any(|it| it.compaction.needs_old_files()) {
            return 0;
        }
        let mut cycle = match self.cycle.take() {
            Some(cycle) if cycle.stage == Stage::Sections => cycle,
            Some(cycle) => {
                self.cycle = Some(cycle);
                return 0;
            }
            None => self.begin_cycle(ctx),
        };
        let mut bytes = 0;
        while bytes < bytes_budget.max(1) && cycle.stage == Stage::Sections {
            let Some((id, bucket)) = cycle.next else {
                cycle.stage = Stage::Settling(BatchSeq::new(ctx.next_batch.get() - 1));
                break;
            };
            let group = &ctx.groups[id];
            let belongs = group.compaction.belongs_in_checkpoint(cycle.number)
                || planted(Bug::OpenCheckpointCounts);
            if !belongs || bucket == group.store.buckets().len() {
                cycle.next = ctx.groups.next_after(id).map(|id| (id, 0));
                continue;
            }
            let Some(taken) =
                self.take_part(ctx, &mut cycle, (id, bucket), bytes_budget.saturating_sub(bytes))
            else {
                break;
            };
            bytes += taken;
        }
        self.cycle = Some(cycle);
        self.settle(ctx);
        bytes
    }

    /// Whether a checkpoint is being written.
    pub(in crate::core) const fn is_open(&self) -> bool {
        self.cycle.is_some()
    }

    /// About how much longer than the newest file the next one is, without its collections.
    pub(in crate::core) fn growth_bytes(&self, ctx: &Context) -> u64 {
        self.index_bytes.map_or(0, |then| index_bytes(ctx).saturating_sub(then))
    }

    fn begin_cycle(&mut self, ctx: &mut Context) -> Cycle {
        self.newest += 1;
        let number = self.newest;
        let values_from = log_release::oldest_needed(ctx);
        self.work.push(CheckpointWork::Begin { number });
        let (taken, stage) = (Vec::new(), Stage::Sections);
        let next = ctx.groups.ids().first().map(|&id| (id, 0));
        let (empty, index_bytes) = (empty_segments::find(ctx), index_bytes(ctx));
        let (collection_bytes, open) = (0, None);
        Cycle {
            number,
            next,
            values_from,
            empty,
            index_bytes,
            taken,
            collection_bytes,
            open,
            stage,
            is_whole: false,
        }
    }

    /// Takes a part of the next section, about `bytes_max`; its bytes. `None` while the bucket
    /// lacks the bytes of a value.
    fn take_part(
        &mut self,
        ctx: &mut Context,
        cycle: &mut Cycle,
        (id, bucket): (GroupId, usize),
        bytes_max: usize,
    ) -> Option<usize> {
        let before = cycle.open.as_ref().map_or(0, |open| open.draft.bytes());
        let open = cycle.open.take().or_else(|| open_section(ctx, (id, bucket), cycle.values_from));
        let OpenSection { view, mut draft, collection_bytes } = open?;
        let lacks_expiries = planted(Bug::CheckpointLacksExpiries);
        let keys_max = (bytes_max / KEY_BYTES).clamp(1, VIEW_PART_KEYS);
        let take = &mut |item: &Item| {
            draft.push(item, if lacks_expiries { 0 } else { item.expires_at });
        };
        let part = ctx.groups.change(id, |group| {
            group.store.change(bucket, |content| content.read_view(&view, keys_max, take))
        });
        let mut bytes = draft.bytes() - before;
        match part {
            Part::More => {
                // Keys that are too new give nothing, and take time as well.
                bytes = bytes.max(keys_max * KEY_BYTES / 2);
                cycle.open = Some(OpenSection { view, draft, collection_bytes });
            }
            Part::Last => {
                // Not earlier: the pause that they cause must not keep their clones alive.
                bytes += draft.collection_bytes();
                cycle.collection_bytes += collection_bytes;
                let (number, about) = (cycle.number, *draft.about());
                cycle.taken.push((id, bucket, about.at.index));
                cycle.next = Some((id, bucket + 1));
                let section =
                    CheckpointWork::Section { number, group: id, bucket: about.bucket.0, draft };
                self.work.push(section);
            }
            // It begins again with what is there now.
            Part::Lost => self.work.push(CheckpointWork::Discard(draft)),
        }
        Some(bytes)
    }

    /// A replica is about to be deleted: the file goes on without it.
    pub(in crate::core) fn forget(&mut self, ctx: &mut Context, id: GroupId) {
        let Some(mut cycle) = self.cycle.take() else { return };
        cycle.taken.retain(|&(group, ..)| group != id);
        if cycle.next.is_some_and(|(group, _)| group == id) {
            self.discard(ctx, &mut cycle);
            cycle.next = ctx.groups.next_after(id).map(|id| (id, 0));
        }
        self.cycle = Some(cycle);
    }

    /// A whole group is about to split: the open file forgets the indexes of its buckets.
    pub(in crate::core) fn forget_open(&mut self, ctx: &mut Context) {
        let Some(mut cycle) = self.cycle.take() else { return };
        self.discard(ctx, &mut cycle);
        cycle.taken.retain(|it| it.0 == ctx.config.map.controller());
        self.cycle = Some(Cycle { is_whole: true, ..cycle });
    }

    /// After the split: no file has sections from both sides of it. `has_founded` says whether
    /// there are new replicas, whose buckets only the whole group's files hold.
    pub(in crate::core) fn begin_again(&mut self, ctx: &mut Context, has_founded: bool) {
        self.owed = if has_founded { CHECKPOINTS_KEPT } else { 0 };
        if self.cycle.as_ref().is_some_and(|it| it.stage == Stage::Sections) {
            self.cycle = Some(self.begin_cycle(ctx));
        }
    }

    /// Gives up a section that is not whole.
    fn discard(&mut self, ctx: &mut Context, cycle: &mut Cycle) {
        let Some(OpenSection { view, draft, .. }) = cycle.open.take() else { return };
        if let Some((id, bucket)) = cycle.next {
            let drops = &mut ctx.drops;
            ctx.groups.change(id, |group| {
                group.store.change(bucket, |content| content.end_view(&view, drops));
            });
        }
        self.work.push(CheckpointWork::Discard(draft));
    }

    /// Lets the file be finished once everything that it refers to is durable.
    pub(in crate::core) fn settle(&mut self, ctx: &Context) {
        let Some(cycle) = &mut self.cycle else { return };
        let Stage::Settling(batch) = cycle.stage else { return };
        let is_trusted = ctx.groups.are_eager && planted(Bug::CheckpointTrustsAppend);
        if ctx.persisted_batch >= batch || is_trusted || planted(Bug::CheckpointFinishedEarly) {
            cycle.stage = Stage::Finishing;
            let number = cycle.number;
            self.work.push(CheckpointWork::Finish { number });
        }
    }

    /// Handles the completion or failure of a checkpoint.
    pub(in crate::core) fn finished(
        &mut self,
        ctx: &mut Context,
        number: u64,
        result: Result<(), String>,
    ) {
        let Some(mut cycle) = self.cycle.take_if(|cycle| cycle.number == number) else {
            return;
        };
        if result.is_err() {
            ctx.counters.checkpoints_failed += 1;
            self.discard(ctx, &mut cycle);
            return;
        }
        (self.collection_bytes, self.index_bytes) =
            (cycle.collection_bytes, Some(cycle.index_bytes));
        self.empty.checkpointed(cycle.empty);
        ctx.counters.checkpoints += 1;
        ctx.counters.checkpointed_buckets += cycle.taken.len() as u64;
        for (id, bucket, index) in cycle.taken {
            ctx.groups[id].compaction.bucket_checkpointed(bucket, index);
        }
        self.kept.push_back(cycle.values_from);
        while self.kept.len() > CHECKPOINTS_KEPT.into() {
            self.kept.pop_front();
        }
        self.owed = self.owed.saturating_sub((!cycle.is_whole).into());
        if self.owed == 0 {
            ctx.groups.iter_mut().for_each(|group| group.compaction.set_shared(false));
        }
        for id in ctx.groups.ids() {
            ctx.groups[id].renew_state(&mut ctx.state, ctx.newest_segment);
            log_release::release_state(ctx, id);
            log_release::compact(ctx, id);
        }
        self.release_values(ctx);
    }

    /// Releases the segments of values that neither the index, nor a kept checkpoint, nor a
    /// snapshot in transfer refers to.
    pub(in crate::core) fn release_values(&mut self, ctx: &mut Context) {
        if self.kept.len() < CHECKPOINTS_KEPT.into() {
            return;
        }
        let kept = self.kept.iter().copied();
        let find = || ctx.groups.iter().filter_map(Group::oldest_sent).min();
        let sent = ctx.memos.oldest_sent.get(&ctx.groups, find);
        let now = log_release::oldest_needed(ctx);
        let mut from = kept.chain(sent).fold(now, u64::min);
        if planted(Bug::ValuesReleasedEarly) {
            from = now;
        }
        if from > self.released_before {
            self.released_before = from;
            self.values_from = Some(from);
        }
    }
}

/// An estimate of the bytes that keys and short values take in a checkpoint.
const fn index_bytes(ctx: &Context) -> u64 {
    ctx.groups.totals().checkpoint_copy_bytes() as u64
}

/// Begins the next section; `None` while its bucket lacks the bytes of a value.
fn open_section(
    ctx: &mut Context,
    (id, bucket): (GroupId, usize),
    values_from: u64,
) -> Option<OpenSection> {
    let group = &mut ctx.groups[id];
    if group.missing().are_in(bucket) {
        return None;
    }
    let content = &group.store.buckets()[bucket];
    let (mut at, mut clock) = (content.base, content.base_clock);
    // One in which commands wait for a value is as the entry before the first of them left it.
    let (index, then) = match group.blocked().waits_at(bucket) {
        Some((waits, clock)) => (waits.prev(), clock),
        None => (group.applied(), group.store.clock()),
    };
    if at.index < index {
        let term = group.raft.term_of(index).unwrap_or(group.raft.base().term);
        (at, clock) = (LogPosition { term, index }, then);
    }
    let (bucket_id, collection_bytes) = (content.id, content.totals().collections as u64);
    let view = group.store.change(bucket, |content| content.begin_view(at.index));
    if planted(Bug::CheckpointIndexTooHigh) {
        at.index = group.raft.last_index();
    }
    let about = About { group: id, bucket: bucket_id, at, clock, values_from };
    let mut draft = SectionDraft::new(about);
    let tables = group.store.buckets()[bucket].tables();
    let lacking = tables
        .without(planted(Bug::CheckpointLacksSessions), planted(Bug::CheckpointLacksTransactions));
    draft.set_tables(lacking.as_ref().unwrap_or(tables));
    Some(OpenSection { view, draft, collection_bytes })
}
