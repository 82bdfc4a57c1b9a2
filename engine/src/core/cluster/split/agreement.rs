//! The controller's side of the split: it has all cores pause, so that no command is under way
//! when their groups change. That only spares clients errors. Safety needs none of it.

use coracle_control::Grouping;

use crate::core::context::Context;
use crate::core::control::split::{SplitState, SplitStep};
use crate::sorted::{SortedMap, SortedSet};
use crate::{CoreAddr, CoreId};

/// A pause doubles so often, for cores that have long commands.
const DOUBLINGS_MAX: u32 = 4;
/// Clients get this many times as long between two pauses.
const REST_PAUSES: u64 = 4;

/// What the controller's leader knows about the split.
#[derive(Debug, Default)]
pub(in crate::core) struct Agreement {
    step: SplitStep,
    /// The tick at which the step began.
    since: u64,
    failures: u32,
    /// The newest answers during this step.
    states: SortedMap<CoreAddr, SplitState>,
    /// The cores whose groups have split, which are the same on all nodes.
    done: SortedSet<CoreId>,
}

impl Agreement {
    /// The step for all cores in this tick, if any.
    pub(super) fn tick(&mut self, ctx: &Context) -> Option<SplitStep> {
        let map = &ctx.config.map;
        if map.grouping() != Grouping::Splitting || !ctx.groups.are_led(map.controller()) {
            self.enter(SplitStep::Ask, 0);
            return None;
        }
        let usual = u64::from(ctx.config.election_timeout_ticks.div_ceil(2));
        let (pause, age) = (usual << self.failures.min(DOUBLINGS_MAX), ctx.ticks - self.since);
        let can_split = |core| {
            let is_able = |(at, it): (&CoreAddr, &SplitState)| at.core == core && it.is_able;
            self.done.contains(&core) || self.states.iter().any(is_able)
        };
        let is_quiet = |at| match self.states.get(&at) {
            Some(state) => state.is_quiet,
            None => 2 * age > pause || (at != ctx.config.addr && !ctx.peers.is_linked(at)),
        };
        // Cores on different sides of the split refuse each other's requests. So once a group has
        // split, clients gain nothing from a rest, and commands under way cannot end.
        let has_begun = !self.done.is_empty();
        let may_rest = self.failures > 0 && !has_begun;
        match self.step {
            SplitStep::Ask if may_rest && age < REST_PAUSES * pause => self.states.clear(),
            SplitStep::Ask if self.is_done(ctx) => return None,
            SplitStep::Ask if (0..map.core_count()).map(CoreId).all(can_split) => {
                self.enter(SplitStep::Pause, ctx.ticks);
            }
            SplitStep::Pause if has_begun || map.cores().all(is_quiet) => {
                self.enter(SplitStep::Append, ctx.ticks);
            }
            SplitStep::Pause | SplitStep::Append if age > pause => {
                self.failures += 1;
                self.enter(SplitStep::Ask, ctx.ticks);
            }
            _ => {}
        }
        let is_interval = ctx.ticks.is_multiple_of(ctx.config.heartbeat_ticks.into());
        Some(self.step).filter(|&step| step != SplitStep::Ask || is_interval)
    }

    pub(in crate::core) fn answered(&mut self, from: CoreAddr, state: SplitState) {
        self.states.insert(from, state);
        if state.is_done {
            self.done.insert(from.core);
        }
    }

    /// Whether all whole groups have split.
    pub(in crate::core) fn is_done(&self, ctx: &Context) -> bool {
        (0..ctx.config.map.core_count()).all(|core| self.done.contains(&CoreId(core)))
    }

    fn enter(&mut self, step: SplitStep, now: u64) {
        (self.step, self.since) = (step, now);
        self.states.clear();
    }
}
