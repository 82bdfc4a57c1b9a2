//! Failures in connection order. A write that may succeed if it is sent again *stops* its pipeline:
//! nothing that was received behind it is executed without it. Any other refusal that Redis would
//! not give stops the pipeline at its next write.

use crate::command::encoding::Op;
use crate::command::{Access, Command};
use crate::core::context::Context;
use crate::core::requests::route::Routed;
use crate::core::{Core, outages};
use crate::reply::ErrorKind;
use crate::request::{ClientCommand, Origin, Task, TaskOutcome, not_served, read_lost};
use crate::{ClientId, Effects, Reply, SlotId, Token};

impl Core {
    /// Takes the writes that have stopped their pipelines: in connection order, those
    /// that end in `TRYAGAIN`, `CLUSTERDOWN` or `UNCERTAIN`. Each is listed by the drain that
    /// answers it. The core refuses what it has behind such a write with [`Reply::stopped`], unless
    /// that is in a log already, and the driver must do the same with what it has received.
    pub fn take_stopped_pipelines(&mut self) -> Vec<Token> {
        std::mem::take(&mut self.pipelines.stopped)
    }

    /// Takes the commands whose refusals stop their pipelines at the next write: in connection
    /// order, reads that fail, commands that meet a limit, and writes that their sessions refuse.
    /// If the core has that write, it is among the
    /// [stopped pipelines](Self::take_stopped_pipelines). Otherwise the driver must refuse it.
    pub fn take_refused_commands(&mut self) -> Vec<Token> {
        std::mem::take(&mut self.pipelines.refused)
    }

    /// Answers a client's command, and all that wait behind it if it stops its pipeline.
    #[inline]
    pub(in crate::core) fn answer_client(
        &mut self,
        id: &ClientCommand,
        outcome: TaskOutcome,
        effects: &mut Effects,
    ) {
        if !self.pipelines.is_current(id) {
            return self.coordinator.discard(outcome);
        }
        self.end_command(id, &outcome);
        // Another core cannot tell whether an answer that it has withheld in vain is to a read.
        let is_lost = id.access == Access::Read && outcome.is_unknown();
        self.reply_to_client(id, if is_lost { read_lost() } else { outcome }, effects);
    }

    /// Lets the commands behind one go on.
    #[inline]
    pub(in crate::core) fn end_command(&mut self, id: &ClientCommand, outcome: &TaskOutcome) {
        self.pipelines.answered(id, outcome);
        self.note_for_hold(id, outcome);
        if id.access == Access::Write {
            self.note_taken(id, outcome);
        }
    }

    #[inline]
    pub(in crate::core) fn reply_to_client(
        &mut self,
        id: &ClientCommand,
        outcome: TaskOutcome,
        effects: &mut Effects,
    ) {
        if matches!(outcome.kind(), Some(ErrorKind::Unavailable | ErrorKind::Uncertain)) {
            self.ctx.has_stalled = true;
        }
        let (stops, stops_write) = (id.is_stopped_by(&outcome), id.stops_next_write(&outcome));
        effects.replies.push((id.token, outcome.into_reply()));
        let refused = if stops {
            self.pipelines.stopped.push(id.token);
            self.pipelines.of(id.client).stop()
        } else if stops_write {
            let refused = self.pipelines.of(id.client).stop_at_next_write(id);
            self.pipelines.refused.push(id.token);
            self.pipelines.stopped.extend(refused.first());
            refused
        } else {
            return;
        };
        effects.replies.extend(refused.into_iter().map(|token| (token, Reply::stopped())));
    }

    /// Routes commands at their leader, where each may follow earlier ones of its pipeline. Behind
    /// a write that gets no place in the log, they go back to where they came from.
    pub(in crate::core) fn route_in_order(&mut self, tasks: Vec<Task>) {
        let mut diverted: Vec<Origin> = Vec::new();
        for task in tasks {
            let origin = task.origin;
            let (is_ordered, is_stopped) = match origin {
                Origin::Client(id) => (id.is_ordered, self.is_stopped(id.client)),
                Origin::Batch { client, .. } => (false, self.is_stopped(client)),
                // A leader does not know the order of another core's client.
                _ => (matches!(origin, Origin::Step { .. }), false),
            };
            if is_stopped || diverted.iter().any(|earlier| earlier.shares_pipeline(&origin)) {
                self.ctx.answer(&task, TaskOutcome::OutOfOrder);
                continue;
            }
            let is_write = task.command.access() == Access::Write;
            let is_diverted = match self.route_in_lane(task) {
                Routed::Appended | Routed::Held => false,
                Routed::Sent | Routed::Answered => is_ordered && is_write,
                // In any order of pipelines, a large write is executed before those behind it.
                Routed::TooLarge => true,
            };
            diverted.extend(is_diverted.then_some(origin));
        }
    }

    fn is_stopped(&self, client: ClientId) -> bool {
        self.pipelines.get(client).runs.is_stopped
    }

    /// Routes a command. In connection order, nothing follows a write that gets no place here.
    #[inline]
    pub(super) fn route_in_lane(&mut self, task: Task) -> Routed {
        let origin = task.origin;
        let routed = self.route(task);
        if !matches!(routed, Routed::Appended | Routed::Held)
            && let Origin::Client(id @ ClientCommand { bucket: Some(bucket), .. }) = origin
            && id.is_ordered
            && id.access == Access::Write
            && let Some(lane) = self.pipelines.of(id.client).lanes.get_mut(&bucket)
        {
            lane.led = None;
        }
        routed
    }

    /// Keeps the next command from beginning while one of its shards has no leader, and refuses it
    /// once that is down. Returns whether it did either.
    #[cold]
    pub(super) fn awaits_leader(&mut self, client: ClientId) -> bool {
        let first = &self.pipelines.get(client).behind[0].command;
        let Some(tick) = refused_from(&self.ctx, first) else { return false };
        if self.ctx.ticks < tick {
            self.pipelines.delay(client);
        } else {
            let (id, _) = self.pipelines.of(client).begin_without_lane();
            self.ctx.out.reply(Origin::Client(id), not_served());
        }
        true
    }
}

/// The earliest tick from which a shard of a command is down, if one has no leader.
fn refused_from(ctx: &Context, command: &Command) -> Option<u64> {
    let (map, down_from) = (&ctx.config.map, |group| outages::down_from(ctx, group));
    match command.op() {
        // These wait for as long as their clients want, or can do without some shards.
        _ if command.blocks() || command.slot() == SlotId::CONTROLLER => None,
        Op::Wait | Op::Scan | Op::Backup => None,
        _ if command.is_keyspace_wide() => {
            map.groups_of_database(command.view().database()).filter_map(down_from).min()
        }
        _ => {
            let groups = command.keys().map(|key| map.group_of_key(key));
            groups.filter_map(down_from).min()
        }
    }
}
