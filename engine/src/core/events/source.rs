//! The leader's end of feeds: it holds their polls until there are events, and limits the journals
//! of its core.

use std::collections::BTreeMap;

use coracle_raft::{GroupId, LogIndex};

use crate::command::events::Page;
use crate::core::context::Context;
use crate::group::Group;
use crate::planted::{Bug, planted};
use crate::request::{Origin, Outbox, Task, TaskOutcome, overloaded};
use crate::{DiskSpace, EventFilter, Reply};

/// The journals of a core with ample memory.
const JOURNAL_BYTES_MAX: usize = 16 << 20;
/// Ticks after which events are dropped anyway, so that an idle node gets its memory back.
const KEPT_TICKS: u64 = 2400;
/// Ticks between two looks for those.
const AGE_CHECK_TICKS: u64 = 64;
/// Ticks between two looks for keys that are due, in a shard that is polled.
const EXPIRY_CHECK_TICKS: u64 = 2;
/// Polls of one shard. Each core of the cluster has one, and for a moment those that it has given
/// up.
const POLLS_MAX: usize = 16_384;

#[derive(Debug)]
struct Poll {
    origin: Origin,
    filter: EventFilter,
    /// The entries up to here have nothing for it.
    cursor: LogIndex,
    /// That is further than its sender knows.
    has_advanced: bool,
}

/// When a poll without events is answered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Release {
    Never,
    /// The next leader may not reach back to an old cursor.
    IfAdvanced,
    /// Before its sender gives up, or because this core does not lead any more.
    Always,
}

/// The polls that the leaders of one core hold.
#[derive(Debug)]
pub(in crate::core) struct Source {
    /// The shards that were polled lately, each with the tick of its last poll.
    shards: BTreeMap<GroupId, (u64, Vec<Poll>)>,
    bytes_max: usize,
}

impl Source {
    pub(in crate::core) const fn new() -> Self {
        Self { shards: BTreeMap::new(), bytes_max: JOURNAL_BYTES_MAX }
    }

    pub(super) fn set_bytes_max(&mut self, bytes: usize) {
        self.bytes_max = bytes.min(JOURNAL_BYTES_MAX);
    }

    /// Takes a poll for a group that this core leads.
    pub(in crate::core) fn take_poll(&mut self, ctx: &mut Context, id: GroupId, task: &Task) {
        let (polled_at, polls) = self.shards.entry(id).or_default();
        *polled_at = ctx.ticks;
        let (cursor, filter) = task.command.view().polled_events();
        let mut poll = Poll { origin: task.origin, filter, cursor, has_advanced: false };
        if polls.len() >= POLLS_MAX {
            ctx.answer(task, overloaded("polls for the events of one shard", POLLS_MAX));
        } else if !poll.answer(ctx.groups.get(id), Release::Never, &mut ctx.out) {
            polls.push(poll);
        }
    }

    /// Answers the polls for which a group's turn has made events, and then makes room for more.
    #[inline]
    pub(in crate::core) fn after_turn(&mut self, ctx: &mut Context, id: GroupId) {
        if let Some((_, polls)) = self.shards.get_mut(&id) {
            polls.retain_mut(|it| !it.answer(ctx.groups.get(id), Release::Never, &mut ctx.out));
        }
        if ctx.groups.journal_bytes() > self.bytes_max {
            self.trim_largest(ctx);
        }
    }

    pub(in crate::core) fn tick(&mut self, ctx: &mut Context) {
        let (now, period) = (ctx.ticks, u64::from(ctx.config.forward_timeout_ticks / 4).max(1));
        let release =
            if now.is_multiple_of(period) { Release::Always } else { Release::IfAdvanced };
        let expires = now.is_multiple_of(EXPIRY_CHECK_TICKS) && ctx.space < DiskSpace::Out;
        self.shards.retain(|&id, (polled_at, polls)| {
            polls.retain_mut(|it| !it.answer(ctx.groups.get(id), release, &mut ctx.out));
            // A quiescent leader would look much later.
            let is_due = |it: &Group| {
                let now = it.now(&ctx.clocks);
                it.leads() && (it.store.buckets_due(now) > 0 || it.has_hashes_due(now))
            };
            if expires && ctx.groups.get(id).is_some_and(is_due) {
                ctx.groups.mark(id);
                ctx.groups[id].propose_due_expiry(&ctx.clocks, 0);
            }
            now - *polled_at <= 2 * period
        });
        if now.is_multiple_of(AGE_CHECK_TICKS) && ctx.groups.journal_bytes() > 0 {
            let oldest = now.saturating_sub(KEPT_TICKS);
            for id in ctx.groups.ids() {
                if ctx.groups[id].journal().has_events_before(oldest) {
                    ctx.groups.change(id, |it| it.trim_journal(usize::MAX, oldest));
                }
            }
        }
    }

    /// Takes an eighth of the largest journals, so that a busy shard causes no gap in a quiet one.
    #[cold]
    fn trim_largest(&self, ctx: &mut Context) {
        while ctx.groups.journal_bytes() > self.bytes_max {
            let kept = ctx.groups.iter().map(|it| it.journal().bytes()).max().unwrap_or(0) / 8 * 7;
            for id in ctx.groups.ids() {
                if ctx.groups[id].journal().bytes() > kept {
                    ctx.groups.change(id, |it| it.trim_journal(kept, 0));
                }
            }
        }
    }
}

impl Poll {
    /// Returns whether it is answered.
    fn answer(&mut self, group: Option<&Group>, release: Release, out: &mut Outbox) -> bool {
        let Some(group) = group.filter(|it| it.leads() && it.may_serve()) else {
            out.reply(self.origin, TaskOutcome::given_up());
            return true;
        };
        let end =
            if planted(Bug::CursorFollowsApplied) { group.applied() } else { group.settled() };
        let Some(page) = group.journal().page(self.cursor, end, self.filter) else {
            out.reply(self.origin, Reply::Null);
            return true;
        };
        self.has_advanced |= std::mem::replace(&mut self.cursor, page.cursor) < page.cursor;
        let is_due = !page.events.is_empty()
            || page.has_more
            || release == Release::Always
            || (release == Release::IfAdvanced && self.has_advanced);
        if is_due {
            // A bucket that is stuck holds up the events of all others.
            let has_more = page.has_more || (!self.has_advanced && end < group.applied());
            out.reply(self.origin, Page { has_more, ..page }.into_reply());
        }
        is_due
    }
}
