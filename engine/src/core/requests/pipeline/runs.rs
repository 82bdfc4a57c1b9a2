//! Connection order: a pipeline has one *run* of commands in flight, which take effect in their
//! order. The next run begins when that one is answered (`docs/internals/pipelines.md`).

use crate::core::Core;
use crate::core::coordinator::batching::is_slow;
use crate::core::coordinator::queued::QueueId;
use crate::core::coordinator::queues::Place;
use crate::core::reads::spanning_reads::NoRun;
use crate::core::requests::lanes::{Followers, Lane, Order};
use crate::core::requests::pipeline::stretches::{
    Run, SERIAL_STEPS_MAX, is_colocated, is_plain_read,
};
use crate::core::requests::route::Routed;
use crate::planted::{Bug, planted};
use crate::{BucketId, ClientId};

impl Core {
    /// Begins a client's next run, or adds to the one in flight, until a command must wait.
    pub(super) fn advance_runs(&mut self, client: ClientId) {
        while self.pipelines.get(client).first_behind(&self.ctx.out.room).is_some() {
            if !self.pipelines.get(client).has_run() {
                self.begin_run(client);
            } else if !self.follow_run(client) {
                return;
            }
        }
    }

    fn begin_run(&mut self, client: ClientId) {
        let runs = &mut self.pipelines.of(client).runs;
        (runs.is_stopped, runs.followers) = (false, Followers::None);
        if self.ctx.has_stalled && self.awaits_leader(client) {
            return;
        }
        let pipeline = self.pipelines.get(client);
        let (first, is_serial) = (&pipeline.behind[0].command, pipeline.runs.serial > 0);
        match self.choose_run(pipeline) {
            Run::Lane(bucket) => {
                self.pipelines.of(client).runs.followers = Followers::Lane(bucket);
                self.add_to_lane(client, bucket);
            }
            Run::Overlapped => self.overlap(client, self.ctx.config.map.bucket_of(first.slot())),
            Run::Reads => self.begin_reads(client),
            Run::Batch => self.begin_batched_run(client),
            Run::Alone if self.may_pipeline(first) => {
                self.add_to_queue(client, if is_serial { Place::ByKeys } else { Place::Any });
            }
            Run::Alone => {
                let (id, request) = self.pipelines.of(client).begin_without_lane();
                self.begin(request, id, Order::Free);
            }
        }
    }

    /// Adds the next command to the run in flight. Returns `false` if it must wait for its end.
    fn follow_run(&mut self, client: ClientId) -> bool {
        let pipeline = self.pipelines.get(client);
        if pipeline.runs.ends_in_session && !planted(Bug::WriteFollowsSession) {
            return false;
        }
        let (next, command) = (&pipeline.behind[0], &pipeline.behind[0].command);
        let bucket = self.bucket_of(next).filter(|_| !command.needs_coordinator());
        match (pipeline.runs.followers, bucket) {
            (Followers::Lane(lane), Some(bucket)) if lane == bucket => {
                self.add_to_lane(client, bucket);
            }
            (Followers::Queue(_), Some(bucket)) if planted(Bug::RunPassesScript) => {
                self.add_to_lane(client, bucket);
            }
            (Followers::Overlapped, Some(bucket)) if self.may_overlap(command) => {
                self.overlap(client, bucket);
            }
            (Followers::Queue(queue), None)
                if !self.ctx.out.has_failure
                    && self.may_pipeline(command)
                    && self.coordinator.has_key_of(queue, command, &self.ctx) =>
            {
                self.add_to_queue(client, Place::Behind(queue));
            }
            _ => return false,
        }
        true
    }

    /// Returns whether the command was appended at once.
    #[inline]
    fn add_to_lane(&mut self, client: ClientId, bucket: BucketId) -> bool {
        let request = self.pipelines.of(client).take_first();
        let token = request.token;
        let is_appended = self.enter_lane(bucket, request) == Some(Routed::Appended);
        self.pipelines.proposed.extend(is_appended.then_some(token));
        is_appended
    }

    /// Begins a write, behind which writes to other shards may begin once it is appended.
    #[inline]
    fn overlap(&mut self, client: ClientId, bucket: BucketId) {
        let write = &self.pipelines.get(client).behind[0].command;
        let slot = write.slot();
        let is_appended = match Lane::must_count(write) {
            true => self.add_to_lane(client, bucket),
            false => self.append_without_lane(client),
        };
        let mut followers = Followers::None;
        if is_appended || planted(Bug::StretchPassesUnappended) {
            let group = self.ctx.config.map.group_of_slot(slot);
            self.ctx.eager.order.note([(group, self.ctx.groups[group].raft.last_index())]);
            followers = Followers::Overlapped;
        }
        self.pipelines.of(client).runs.followers = followers;
    }

    /// A sole replica loses no entry, and nothing follows a write that it has not appended. So no
    /// lane has to keep their order. Returns whether the write was appended at once.
    #[inline]
    fn append_without_lane(&mut self, client: ClientId) -> bool {
        let (id, request) = self.pipelines.of(client).begin_without_lane();
        let is_appended = self.route(self.task_of(request, id)) == Routed::Appended;
        if is_appended {
            self.pipelines.proposed.push(id.token);
        } else {
            self.take_back_returned();
        }
        is_appended
    }

    fn add_to_queue(&mut self, client: ClientId, place: Place) {
        let (id, request) = self.pipelines.of(client).begin_without_lane();
        let queue = self.coordinate_in(&self.task_of(request, id), place);
        self.pipelines.of(client).runs.followers = queue.map_or(Followers::None, Followers::Queue);
        self.take_back_returned();
    }

    /// Begins a read run, or a batch of reads that only a coordinator can execute.
    fn begin_reads(&mut self, client: ClientId) {
        let count_max = self.pipelines.of(client).runs.grant_reads();
        let pipeline = self.pipelines.get(client);
        let reads = self.joinable(pipeline).take_while(|it| is_plain_read(&it.command));
        let count = reads.take(count_max).count();
        let may_batch = count > SERIAL_STEPS_MAX && pipeline.runs.serial == 0;
        // A few reads here would only put a round in front of the batch.
        let count_min = if may_batch { SERIAL_STEPS_MAX + 1 } else { 2 };
        match self.read_run(client, count_min..=count) {
            Ok(()) => {}
            Err(NoRun::Unreadable) if may_batch => {
                match self.coordinator.queue_for_run(None, count, &self.ctx) {
                    Some(queue) => self.add_to_batch(client, queue, count),
                    None => self.pipelines.of(client).runs.is_next_alone = true,
                }
            }
            Err(_) => self.pipelines.of(client).runs.is_next_alone = true,
        }
    }

    fn begin_batched_run(&mut self, client: ClientId) {
        let pipeline = self.pipelines.get(client);
        let count = self.joinable(pipeline).count();
        let run = || pipeline.behind.range(..count);
        if run().all(|it| self.needs_no_sync(it)) {
            self.pipelines.of(client).runs.serial = count;
            return;
        }
        let script = run().find(|it| is_slow(&it.command));
        let host = script.or_else(|| run().find(|it| self.bucket_of(it).is_none()));
        let host = host.or_else(|| run().next().filter(|it| is_colocated(&it.command)));
        match self.coordinator.queue_for_run(host.map(|it| &it.command), count, &self.ctx) {
            Some(queue) => {
                self.add_to_batch(client, queue, count);
                self.pipelines.of(client).runs.followers = Followers::Queue(queue);
            }
            None => self.pipelines.of(client).runs.serial = count,
        }
    }

    fn add_to_batch(&mut self, client: ClientId, queue: QueueId, count: usize) {
        for _ in 0..count {
            let (id, request) = self.pipelines.of(client).begin_without_lane();
            let is_coordinated =
                self.bucket_of(&request).is_none() || request.command.needs_coordinator();
            let task = self.task_of(request, id);
            self.coordinator.add_to_run(queue, task, is_coordinated, &self.ctx);
        }
    }
}
