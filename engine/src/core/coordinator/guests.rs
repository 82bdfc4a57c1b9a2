//! The guests of an attempt, see [`super::queues`]. They leave it as soon as they would fare worse
//! in it than alone.

use std::collections::BTreeSet;
use std::mem;

use coracle_raft::GroupId;

use crate::command::Access;
use crate::core::context::Context;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::batching::GUEST_BYTES_MAX;
use crate::core::coordinator::queued::Queued;
use crate::core::coordinator::queues::SHORT_RUN;
use crate::core::coordinator::stages::Stage;
use crate::planted::{Bug, planted};

/// All commands that wait in the pipeline go serially: another batch would end in the same way.
pub(super) const WHOLE_RUN: usize = usize::MAX;

/// Conflicts of independent commands after which chance is no longer the likely cause, so that
/// their queue gets a lock set. After more they lock all their keys, and in the end go serially.
const CHANCE_CONFLICTS: u32 = 2;
const UNLOCKED_CONFLICTS: u32 = 3;
const INDEPENDENT_CONFLICTS_MAX: u32 = 6;

impl Attempt {
    pub(super) fn has_guests(&self) -> bool {
        self.batch.iter().any(|command| command.is_guest)
    }

    /// Lets the guests leave when the attempt ends.
    pub(super) fn dismiss_guests(&mut self, serial: usize) {
        self.batch.iter_mut().for_each(|command| command.dismiss(serial));
    }

    /// Whether guests have waited too long for a shard. To wait in line for a lock is normal, and
    /// alone they would wait as long for the only shard of their queue. A delegation may be
    /// executed already.
    pub(super) fn is_stalled(&self, now: u64) -> bool {
        now > self.asked_at + self.patience_ticks
            && (self.is_shared || self.only_shard().is_none())
            && !matches!(
                self.stage,
                Stage::Locking | Stage::Evaluating | Stage::Listing | Stage::AskingNode
            )
            && (self.stage != Stage::Delegating || planted(Bug::SiblingTimeoutRepeatsBatch))
            && self.batch.iter().any(|it| it.leaves_on_conflict())
    }

    /// Frees the commands that do not need the shards whose answers are missing.
    pub(super) fn end_stall(&mut self, work: &mut Work<'_>) {
        let (now, sharing) = (work.ctx.ticks, &mut work.queues.sharing);
        self.awaited_shards().for_each(|group| sharing.note_slow(group, now));
        self.waited_ticks = now - mem::replace(&mut self.asked_at, now);
        sharing.note_wait(self.waited_ticks);
        if matches!(self.stage, Stage::Applying | Stage::Deciding | Stage::Inquiring) {
            return work.queues.vacate(self.queue);
        }
        self.dismiss_guests(SHORT_RUN);
        match self.needs_inquiry() {
            true => self.begin_inquiry(work),
            false => self.give_back(false, work),
        }
    }

    /// After a conflict of independent commands, which `group` was the lowest shard to report.
    pub(super) fn retry_independent(&mut self, group: Option<GroupId>, work: &mut Work<'_>) {
        let (sharing, now) = (&mut work.queues.sharing, work.ctx.ticks);
        // A batch that only reads keeps nobody from committing.
        if self.is_shared && self.stage != Stage::Verifying {
            sharing.note_conflict(work.ctx.config.map.group_count(), now);
        }
        let falls_apart = self.is_shared && sharing.is_contended(now);
        let may_lock = self.stage != Stage::Verifying && !self.is_blind();
        // The next batch of a shared queue has other keys.
        if let Some(group) = group.filter(|_| may_lock && !self.is_shared)
            && self.batch[0].conflicts + 1 >= CHANCE_CONFLICTS
        {
            self.extend_lock_set(group, &[], work);
        }
        for command in &mut self.batch {
            command.conflicts += 1;
            command.locks_all |= may_lock && command.conflicts >= UNLOCKED_CONFLICTS;
            if command.conflicts >= INDEPENDENT_CONFLICTS_MAX || self.stage == Stage::Verifying {
                command.dismiss(SHORT_RUN);
            } else if falls_apart {
                command.dismiss(0);
            }
        }
        self.give_back(false, work);
    }

    /// After a batch was too large: whether its guests get a batch each, in which they split their
    /// strings. If they left, each later batch would fetch those in vain too.
    pub(super) fn splits_one_by_one(&mut self, ctx: &Context) -> bool {
        let (is_useful, mut keys) =
            (ctx.memory_reports.splits_strings && self.batch.len() > 1, BTreeSet::new());
        for it in self.batch.iter_mut().filter(|it| is_useful && it.is_guest) {
            let view = it.task.command.view();
            if view.written_end() > GUEST_BYTES_MAX && keys.insert(view.key().to_vec()) {
                (it.is_alone, it.is_begun) = (true, false);
            }
        }
        !keys.is_empty()
    }

    /// Takes out the runs that edit a large value, from that command on, unless that splits it.
    /// Alone it would log only the edit.
    pub(super) fn cut_long_edits(&mut self, work: &mut Work<'_>) {
        let known = &self.reading.known;
        let edits_long = |it: &Queued| {
            let command = &it.task.command;
            it.is_guest
                && command.access() == Access::Write
                && !command.needs_coordinator()
                && command
                    .keys()
                    .any(|key| known.get(key).is_some_and(|it| it.value.len() > GUEST_BYTES_MAX))
        };
        if self.reading.bytes > GUEST_BYTES_MAX
            && !work.ctx.memory_reports.splits_strings
            && known.values().any(|it| it.value.len() > GUEST_BYTES_MAX)
        {
            let mut clients = BTreeSet::new();
            let leaves = |it: &mut Box<Queued>| {
                if edits_long(it) {
                    it.dismiss(WHOLE_RUN);
                    clients.insert(it.client());
                }
                clients.contains(&it.client())
            };
            let rest = self.batch.extract_if(.., leaves).collect();
            work.queues.put_back(self.queue, rest);
        }
    }
}
