//! Takes the commands of clients, and begins them in the ways that the scheduler decides.

use coracle_raft::GroupId;

use crate::command::encoding::Op;
use crate::command::step::Size;
use crate::command::{Access, Command};
use crate::core::Core;
use crate::core::context::Context;
use crate::core::coordinator::batching::is_slow;
use crate::core::coordinator::placement::RunPlace;
use crate::core::coordinator::queues::Place;
use crate::core::reads::spanning_reads::NoRun;
use crate::core::requests::pipeline::caution::Caution;
use crate::core::requests::pipeline::conflicts::Ahead;
use crate::core::requests::pipeline::lane::Lane;
use crate::core::requests::pipeline::scheduler::{
    Way, bucket_of, decide, keeps_place_in_queue, lane_of,
};
use crate::core::requests::pipeline::stretches::{
    SERIAL_STEPS_MAX, is_on_eager_shard, is_plain_read, joinable,
};
use crate::core::requests::route::Routed;
use crate::planted::{Bug, planted};
use crate::request::{ClientCommand, Origin, Task, not_served};
use crate::{BucketId, ClientId, PipelineOrder, Request, SlotId, Via};

/// Commands for each that is [sampled](sample). A prime, so that it follows no pattern of a client.
const SAMPLE_INTERVAL: u64 = 251;

impl Core {
    /// A client's command: begins it, or lets it wait.
    pub(in crate::core) fn request(&mut self, mut request: Request) {
        self.ctx.counters.commands += 1;
        if self.ctx.counters.commands.is_multiple_of(SAMPLE_INTERVAL) {
            sample(&mut self.ctx, &request.command);
        }
        if request.command.is_held() {
            self.take_pop(&mut request);
        }
        request.command.measure();
        if request.command.size() != Size::Large {
            request.command.use_newest_forms();
        }
        if request.command.slot() == SlotId::CONTROLLER {
            // It has no slot that a client could be redirected to.
            request.via = Via::Plain;
        }
        let client = request.client;
        self.note_move(client, &mut request.command);
        if request.command.access() == Access::Write {
            self.ctx.writes[0] += u64::from(request.via == Via::Plain);
            self.ctx.writes[1] += 1;
            self.note_write(client, &request.command);
            self.release_with_write();
        }
        let (ctx, pipeline) = (&self.ctx, self.pipelines.of(client));
        // In connection order its way depends on all that has arrived with it.
        let is_next = !pipeline.is_ordered
            && pipeline.waiting.is_empty()
            && !ctx.out.room.is_gated(client, request.token);
        if is_next
            && ctx.split_pause.is_none()
            && let lane @ Some(_) = lane_of(pipeline, &request.command, ctx)
            && let Way::Lane(bucket) = decide(pipeline, &request, lane, ctx, &self.coordinator)
        {
            self.enter_lane(bucket, request, false);
            return;
        }
        pipeline.unblock.take_if(|_| request.command.blocks());
        pipeline.waiting_bytes += request.command.payload().len();
        pipeline.waiting.push_back(request);
        if pipeline.is_ordered {
            self.pipelines.schedule(client);
        } else if is_next {
            self.advance_pipeline(client);
        }
    }

    /// Remembers for `WAIT` which shards a client writes to.
    #[inline]
    fn note_write(&mut self, client: ClientId, command: &Command) {
        let (map, written) = (&self.ctx.config.map, &mut self.pipelines.of(client).written);
        if command.is_keyspace_wide() || command.size() == Size::Large {
            (0..map.group_count()).for_each(|group| written.insert(GroupId::new(group)));
        } else if command.op().is_multi_key() && command.slot() != SlotId::CONTROLLER {
            if written.count() < map.group_count() {
                command.view().slots().for_each(|slot| written.insert(map.group_of_slot(slot)));
            }
        } else if command.slot() != SlotId::CONTROLLER {
            written.insert(map.group_of_slot(command.slot()));
        }
    }

    /// Reports that a client has closed its side of the connection, and may be gone. Its commands
    /// are still executed, but a `WAIT` answers with what it finds, instead of blocking, and a
    /// blocked command takes nothing.
    pub fn client_leaves(&mut self, client: ClientId) {
        self.pipelines.of(client).is_leaving = true;
        self.review_waiter(client);
    }

    /// Sets the order of a client's later commands. All earlier ones must be answered. A new
    /// client has [`PipelineOrder::Bucket`].
    pub fn set_pipeline_order(&mut self, client: ClientId, order: PipelineOrder) {
        let pipeline = self.pipelines.of(client);
        pipeline.is_ordered = order == PipelineOrder::Connection;
        (pipeline.is_stopped, pipeline.caution) = (false, Caution::default());
    }

    /// Begins the commands that need not wait any more.
    pub(in crate::core) fn advance_clients(&mut self) {
        self.take_back_returned();
        self.ctx.out.room.recalled.retain(|(client, bucket)| {
            self.pipelines.get(*client).lanes.get(bucket).is_some_and(Lane::is_draining)
        });
        // Twice, for the lanes that commands enter the first time.
        for _ in 0..2 {
            for _ in 0..self.pipelines.due.0.len() {
                match self.pipelines.due.0.pop_front().expect("they were counted") {
                    (client, Some(bucket)) => self.advance_lane(client, bucket),
                    (client, None) => {
                        self.pipelines.of(client).is_listed = false;
                        self.advance_pipeline(client);
                    }
                }
            }
        }
    }

    /// Begins the waiting commands of a client, until one must wait.
    fn advance_pipeline(&mut self, client: ClientId) {
        loop {
            let (ctx, pipeline) = (&self.ctx, self.pipelines.get(client));
            let Some(first) = pipeline.first(&ctx.out.room) else { return };
            if let Some(deadline) = ctx.split_pause
                && first.command.slot() != SlotId::CONTROLLER
            {
                if ctx.ticks < deadline || pipeline.is_busy() {
                    return self.pipelines.delay(client);
                }
                let place = self.refuse_first(client);
                self.pipelines.of(client).note_place(place);
                continue;
            }
            // Only applying a write tells whether its session refuses it, and then it would be too
            // late to stop what is behind it in the log.
            let is_last = first.command.has_tag() && !planted(Bug::WriteFollowsSession);
            let lane = lane_of(pipeline, &first.command, ctx);
            let place = match decide(pipeline, first, lane, ctx, &self.coordinator) {
                Way::Later => return,
                Way::NextTick => return self.pipelines.delay(client),
                Way::Refused => self.refuse_first(client),
                Way::Lane(bucket) => {
                    self.move_to_lane(client, bucket);
                    Ahead::Lane(bucket)
                }
                Way::Overlapped(bucket) => self.begin_overlapped(client, bucket),
                Way::Queue(queue) => self.begin_in_queue(client, Place::Behind(queue)),
                Way::Alone => self.begin_alone(client),
                Way::Reads => self.begin_reads(client),
                Way::Batch => self.begin_batch(client),
            };
            self.pipelines.of(client).note_place(if is_last { Ahead::Barrier } else { place });
            // If it was refused, the next one must not pass it.
            self.take_back_returned();
        }
    }

    #[cold]
    fn refuse_first(&mut self, client: ClientId) -> Ahead {
        let task = self.take_task(client);
        self.ctx.out.reply(task.origin, not_served());
        Ahead::Barrier
    }

    /// Returns whether the command was appended at once.
    #[inline(always)]
    fn move_to_lane(&mut self, client: ClientId, bucket: BucketId) -> bool {
        let pipeline = self.pipelines.of(client);
        // In bucket order it has waited for a claim, whose command may have made its reply longer.
        let (request, needs_estimate) = (pipeline.take_first(), !pipeline.is_ordered);
        self.enter_lane(bucket, request, needs_estimate)
    }

    /// Begins a write, behind which writes to other shards may begin once it is appended.
    ///
    /// A sole replica loses no entry, so most need no lane to keep their order.
    #[inline]
    fn begin_overlapped(&mut self, client: ClientId, bucket: BucketId) -> Ahead {
        let Request { token, ref command, .. } = self.pipelines.get(client).waiting[0];
        let group = self.ctx.config.map.group_of_slot(command.slot());
        let is_appended = if Lane::must_count(command) {
            self.move_to_lane(client, bucket)
        } else {
            let task = self.take_task(client);
            let is_appended = self.route(task) == Routed::Appended;
            self.pipelines.proposed.extend(is_appended.then_some(token));
            is_appended
        };
        if !is_appended && !planted(Bug::StretchPassesUnappended) {
            return Ahead::Barrier;
        }
        self.ctx.eager.order.note([(group, self.ctx.groups[group].raft.last_index())]);
        Ahead::Log
    }

    fn begin_in_queue(&mut self, client: ClientId, place: Place) -> Ahead {
        let task = self.take_task(client);
        self.coordinate_in(&task, place).map_or(Ahead::Barrier, Ahead::Queue)
    }

    fn begin_alone(&mut self, client: ClientId) -> Ahead {
        let pipeline = self.pipelines.of(client);
        if keeps_place_in_queue(&pipeline.waiting[0].command) {
            let place = if pipeline.caution.serial > 0 { Place::ByKeys } else { Place::Any };
            return self.begin_in_queue(client, place);
        }
        let (id, request) = pipeline.begin_without_lane(&self.ctx.config.map);
        let task = self.task_of(id, request);
        let Task { origin, via, at, ref command, .. } = task;
        if command.op() == Op::Wait {
            let written = &self.pipelines.get(client).written;
            let step = self.keyspace.wait(&self.ctx, origin, command, written);
            self.advance_keyspace(step);
        } else if command.is_keyspace_wide() {
            let step = self.keyspace.take(&mut self.ctx, origin, via, at, command);
            self.advance_keyspace(step);
        } else if command.blocks() {
            self.block(id, &task);
        } else if command.lists_strings() && !command.is_long() {
            self.read_spanning(task);
        } else {
            self.coordinate(&task);
        }
        Ahead::Barrier
    }

    /// Begins a read run, or a batch of reads that only a coordinator can execute. If neither can
    /// begin, the scheduler is to choose another way.
    fn begin_reads(&mut self, client: ClientId) -> Ahead {
        let pipeline = self.pipelines.of(client);
        let count_max = pipeline.caution.grant_reads();
        let reads = joinable(pipeline, &self.ctx).take_while(|it| is_plain_read(it));
        let count = reads.take(count_max).count();
        let may_batch = count > SERIAL_STEPS_MAX && pipeline.caution.serial == 0;
        // A few reads here would only put a round in front of the batch.
        let count_min = if may_batch { SERIAL_STEPS_MAX + 1 } else { 2 };
        let queue = match self.read_run(client, count_min..=count) {
            Ok(()) => return Ahead::Barrier,
            Err(NoRun::Unreadable) if may_batch => {
                let run = self.pipelines.get(client).waiting.range(..count).map(|it| &it.command);
                self.coordinator.queue_for_run(None, run, &self.ctx)
            }
            Err(_) => None,
        };
        match queue {
            Some(queue) => self.move_to_queue(client, queue, count),
            None => self.pipelines.of(client).caution.is_next_alone = true,
        }
        Ahead::Barrier
    }

    /// Begins a batch. If that saves no sync, or finds no queue, its commands are to go serially.
    fn begin_batch(&mut self, client: ClientId) -> Ahead {
        let (ctx, pipeline) = (&self.ctx, self.pipelines.get(client));
        let count = joinable(pipeline, ctx).count();
        let run = || pipeline.waiting.range(..count).map(|it| &it.command);
        if !run().all(|it| is_on_eager_shard(ctx, it) && lane_of(pipeline, it, ctx).is_some()) {
            let script = run().find(|it| is_slow(it));
            let host = script.or_else(|| run().find(|it| bucket_of(ctx, it).is_none()));
            let host = host.or_else(|| run().next().filter(|it| ctx.is_on_one_group(it)));
            if let Some(place) = self.coordinator.queue_for_run(host, run(), ctx) {
                self.move_to_queue(client, place, count);
                return Ahead::Queue(place.queue);
            }
        }
        self.pipelines.of(client).caution.serial = count;
        Ahead::Barrier
    }

    fn move_to_queue(&mut self, client: ClientId, place: RunPlace, count: usize) {
        for _ in 0..count {
            let task = self.take_task(client);
            let is_coordinated =
                lane_of(self.pipelines.get(client), &task.command, &self.ctx).is_none();
            self.coordinator.add_to_run(place, task, is_coordinated, &self.ctx);
        }
    }

    /// Takes out the first waiting command of a client, which begins without a lane.
    #[inline(always)]
    pub(in crate::core) fn take_task(&mut self, client: ClientId) -> Task {
        let (id, request) = self.pipelines.of(client).begin_without_lane(&self.ctx.config.map);
        self.task_of(id, request)
    }

    #[inline(always)]
    pub(super) fn task_of(&self, id: ClientCommand, request: Request) -> Task {
        let Request { via, read_mode, at, command, .. } = request;
        let task = Task::new(Origin::Client(id), command, at, self.ctx.deadline());
        Task { via, read_mode, follows: self.pipelines.get(id.client).unsynced, ..task }
    }
}

/// Counts the commands that a split would turn into transactions over several groups.
#[cold]
fn sample(ctx: &mut Context, command: &Command) {
    let map = &ctx.config.map;
    if map.is_whole() {
        let mut shards = command.keys().take(64).map(|key| map.shard_of_key(key));
        let first = shards.next();
        ctx.counters.sampled_commands += 1;
        ctx.counters.sampled_cross_shard += u64::from(shards.any(|it| Some(it) != first));
    }
}
