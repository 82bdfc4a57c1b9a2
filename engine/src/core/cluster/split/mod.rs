//! The split of whole groups into one for each shard (`docs/internals/split.md`).
//!
//! The controller's leader has all cores pause ([`agreement`]), and the leader of each whole group
//! then appends its split. A core applies that when none of its commands depends on the old groups.
//! It then founds the new ones ([`handover`]), and changes its layout.

pub(in crate::core) mod agreement;
mod handover;
pub(in crate::core) mod state;

use coracle_control::Grouping;

use crate::CoreAddr;
use crate::core::Core;
use crate::core::cluster::split::state::whole_group;
use crate::core::control::message::{Control, send_control};
use crate::core::control::split::{SplitState, SplitStep};
use crate::group::Group;

/// Election timeouts for which a core stays paused behind the last step that appends. One without
/// a replica waits for the next configuration.
const APPEND_TIMEOUTS: u64 = 2;

impl Core {
    /// Once per tick.
    pub(in crate::core) fn tick_split(&mut self) {
        if !self.ctx.config.map.was_founded_whole() {
            return;
        }
        if let Some(step) = self.controller.split.tick(&self.ctx) {
            let map = self.ctx.config.map.clone();
            for to in map.cores() {
                match to == self.ctx.config.addr {
                    true => self.take_split_step(to, step),
                    false => send_control(&mut self.ctx, to, &Control::SplitStep(step)),
                }
            }
        }
        self.split.give_up_if_stuck(&mut self.ctx);
        self.delete_parent_if_removed();
        self.split.campaign(&mut self.ctx);
        self.append_split();
        self.review_pause();
        let ctx = &mut self.ctx;
        if let Some(id) = whole_group(ctx).filter(|_| ctx.is_splitting()).map(|it| it.id) {
            ctx.groups.change_reads(id, |group| group.end_chosen_reads(&mut ctx.out));
        }
    }

    /// Takes a step from the controller's leader, and answers it.
    pub(super) fn take_split_step(&mut self, from: CoreAddr, step: SplitStep) {
        let (now, config) = (self.ctx.ticks, &self.ctx.config);
        let heartbeat = u64::from(config.heartbeat_ticks);
        let timeout = u64::from(config.election_timeout_ticks);
        let pause = match step {
            SplitStep::Ask => 0,
            SplitStep::Pause => heartbeat,
            SplitStep::Append => APPEND_TIMEOUTS * timeout,
        };
        if config.pauses_for_split {
            self.split.paused_until = self.split.paused_until.max(now + pause);
        }
        if step == SplitStep::Append {
            self.split.appends_until = now + heartbeat;
            self.append_split();
        }
        self.review_pause();
        let (ctx, map) = (&self.ctx, &self.ctx.config.map);
        let parent = map.parent_on(ctx.config.addr).filter(|_| !map.is_whole());
        let is_led = |child| ctx.current_leader(child).is_some();
        let state = SplitState {
            is_quiet: !map.is_whole()
                || !ctx.config.pauses_for_split
                || (step != SplitStep::Ask && self.can_regroup() && self.pipelines.have_no_lanes()),
            is_able: map.grouping() == Grouping::Splitting
                && whole_group(ctx).is_some_and(Group::can_split),
            is_done: parent.is_some_and(|parent| map.children_of(parent).all(is_led)),
        };
        match from == ctx.config.addr {
            true => self.controller.split.answered(from, state),
            false => send_control(&mut self.ctx, from, &Control::SplitState(state)),
        }
    }

    fn append_split(&mut self) {
        let ctx = &mut self.ctx;
        if ctx.ticks < self.split.appends_until
            && ctx.config.map.grouping() == Grouping::Splitting
            && let Some(id) = whole_group(ctx).map(|group| group.id)
        {
            ctx.groups[id].propose_split();
            ctx.groups.mark(id);
        }
    }

    fn review_pause(&mut self) {
        let ctx = &mut self.ctx;
        let is_asked = ctx.config.map.is_whole() && ctx.ticks < self.split.paused_until;
        let is_due = self.split.is_due(ctx);
        ctx.split_due_until = is_due.then(|| ctx.split_due_until.unwrap_or(ctx.deadline()));
        let pause = (is_asked || is_due).then(|| ctx.split_pause.unwrap_or(ctx.deadline()));
        if std::mem::replace(&mut ctx.split_pause, pause).is_some() && pause.is_none() {
            self.pipelines.resume();
        }
    }

    /// Whether the next full drain splits.
    #[inline]
    pub(in crate::core) fn splits_now(&self) -> bool {
        self.split.is_due(&self.ctx) && self.can_regroup()
    }

    /// Whether nothing is under way that has chosen groups, and would have to choose again.
    #[cold]
    fn can_regroup(&self) -> bool {
        self.coordinator.is_idle()
            && self.keyspace.is_idle()
            && self.spanning_reads.is_idle()
            && self.shares.is_idle()
            && self.tagged.is_idle()
    }
}
