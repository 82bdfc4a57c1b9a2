//! How the commands of a lane begin: alone, overlapped, as a forwarded batch, or as a mixed run.

use super::{Lane, Waiting};

use coracle_raft::Term;

use crate::command::{Access, Command};
use crate::core::Core;
use crate::core::admission;
use crate::core::context::Context;
use crate::core::reply_size::Growth;
use crate::core::requests::forwarded_batch::may_join_batch;
use crate::core::requests::mixed_run;
use crate::core::requests::pipeline::Pipeline;
use crate::core::requests::route::Routed;
use crate::planted::{Bug, planted};
use crate::reply::ErrorKind;
use crate::request::{APPLIED, ClientCommand, Origin, Task, TaskOutcome};
use crate::{BucketId, ClientId, ReadMode, Request, Via};

/// Commands of one lane that go to another node together.
const TOGETHER_MAX: usize = 1024;
/// Bytes of them, unless one alone has more.
const TOGETHER_BYTES_MAX: usize = 1 << 20;

/// What becomes of the first waiting commands of a lane.
enum Next {
    /// One is refused: it came back, and a later one was executed.
    Refuse,
    /// One begins, which this core would take as the leader of this term.
    One(Option<Term>),
    /// This many go to another node as a batch.
    Batch(usize),
    /// This many begin as a mixed run.
    MixedRun(usize),
}

impl Core {
    /// Begins a command, or lets it wait in its lane. Only one that waits there has its reply
    /// estimated again. Returns whether it was appended at once.
    #[inline]
    pub(in crate::core::requests::pipeline) fn enter_lane(
        &mut self,
        bucket: BucketId,
        request: Request,
        needs_estimate: bool,
    ) -> bool {
        let led = self.led_term(&request.command);
        let pipeline = self.pipelines.of(request.client);
        let id = pipeline.next_id(&request, Some(bucket));
        let is_fenced = !id.is_ordered && pipeline.fences.enter(&id, bucket, &request);
        let lane = pipeline.lanes.entry(bucket).or_default();
        // A forwarded batch takes all that arrives with it, and so does a mixed run: once in
        // flight, the read would hold up the next write.
        let may_join_others = (request.via == Via::Plain && led.is_none())
            || (id.access == Access::Read && lane.is_writing());
        let must_wait = is_fenced || !lane.queue.is_empty() || !lane.admits(id.access, led);
        if may_join_others || must_wait || needs_estimate {
            self.pipelines.enqueue(bucket, Waiting { id, request, is_fenced, is_alone: false });
            return false;
        }
        let is_pipelined = lane.count > 0;
        lane.begin(&request.command, led);
        self.begin_in_lane(id, request, is_pipelined)
    }

    /// Begins the waiting commands of a lane that is due, until one must wait.
    pub(in crate::core::requests::pipeline) fn advance_lane(
        &mut self,
        client: ClientId,
        bucket: BucketId,
    ) {
        let Some(lane) = self.pipelines.of(client).lanes.get_mut(&bucket) else { return };
        let is_held = |tick| tick > self.ctx.ticks || self.ctx.is_splitting();
        if lane.count == 0 && lane.held_until.is_some_and(is_held) {
            lane.is_listed = true;
            return self.pipelines.delayed.push((client, Some(bucket)));
        }
        lane.held_until.take_if(|_| lane.count == 0);
        lane.is_listed = false;
        // A long queue is searched for a mixed run only once.
        let mut may_mix = true;
        while let pipeline = self.pipelines.get(client)
            && let Some(lane) = pipeline.lanes.get(&bucket)
            && let Some(next) = self.next_in_lane(pipeline, lane, &mut may_mix)
        {
            let is_pipelined = lane.count > 0;
            let mut take = |led| self.pipelines.of(client).take_from_lane(bucket, led);
            match next {
                Next::Refuse => {
                    let text = "TRYAGAIN the command was not executed, and later commands of its \
                                pipeline have passed it";
                    let refusal = TaskOutcome::failed(ErrorKind::Unavailable, text);
                    self.ctx.out.reply(Origin::Client(take(None).0), refusal);
                }
                Next::One(led) => {
                    let (id, request) = take(led);
                    if led.is_some() {
                        let lane = self.pipelines.of(client).lane(bucket);
                        lane.reply_bytes += self.ctx.reply_bytes(&request.command);
                    }
                    self.begin_in_lane(id, request, is_pipelined);
                }
                Next::Batch(count) if planted(Bug::RunScattered) => {
                    for (id, request) in (0..count).map(|_| take(None)).collect::<Vec<_>>() {
                        self.begin_in_lane(id, request, false);
                    }
                }
                Next::Batch(count) => {
                    let steps = (0..count).map(|_| take(None)).collect();
                    let task = self.batch_of(steps, false);
                    self.route(task);
                }
                Next::MixedRun(count) => {
                    let steps = (0..count).map(|_| take(None)).collect();
                    // Nothing follows it: if it is refused, its commands begin again one by one.
                    self.pipelines.of(client).lane(bucket).led = None;
                    let task = self.batch_of(steps, true);
                    self.route(Task { is_pipelined, ..task });
                }
            }
        }
    }

    fn next_in_lane(&self, pipeline: &Pipeline, lane: &Lane, may_mix: &mut bool) -> Option<Next> {
        let (ctx, first) = (&self.ctx, lane.queue.front()?);
        if lane.held_until.is_none() && first.id.number < lane.last_done {
            return Some(Next::Refuse);
        }
        let is_free = |it: &&Waiting| {
            let is_fenced = it.is_fenced && pipeline.fences.hold(it.id.number);
            !is_fenced && !ctx.out.room.is_gated(it.id.client, it.id.token)
        };
        let (access, led) = (first.id.access, self.led_term(&first.request.command));
        if !lane.admits(access, led) || !is_free(&first) {
            return None;
        }
        if lane.queue.len() == 1 || lane.is_serial {
            return Some(Next::One(led));
        }
        let free = lane.queue.iter().take_while(is_free);
        let is_forwarded = first.request.via == Via::Plain && led.is_none();
        // At the leader, writes need no run before the first read.
        if (is_forwarded || (led.is_some() && access == Access::Read))
            && std::mem::take(may_mix)
            && lane.admits(Access::Write, led)
        {
            let growth = if lane.count == 0 { Growth::default() } else { lane.growth };
            let commands = free.clone().take_while(|it| !it.is_alone);
            let commands = commands.map(|it| &it.request.command);
            if let Some(count) = mixed_run::length(ctx, commands, growth) {
                return Some(Next::MixedRun(count));
            }
        }
        let count = if is_forwarded { batch_length(ctx, free, access) } else { 1 };
        Some(if count > 1 { Next::Batch(count) } else { Next::One(led) })
    }

    /// Sends a command of a lane on its way. Returns whether it was appended at once.
    #[inline(always)]
    fn begin_in_lane(&mut self, id: ClientCommand, request: Request, is_pipelined: bool) -> bool {
        let mut task = self.task_of(id, request);
        task.is_pipelined = is_pipelined;
        let lane = || self.pipelines.get(id.client).lanes.get(&id.bucket?);
        if is_pipelined && id.access == Access::Read && lane().is_some_and(Lane::is_writing) {
            // The batch of the write before it is not known yet.
            task.follows = APPLIED;
        }
        let is_appended = if task.command.needs_coordinator() {
            self.coordinate(&task);
            false
        } else {
            self.route_in_lane(&id, task) == Routed::Appended
        };
        self.pipelines.proposed.extend(is_appended.then_some(id.token));
        // If it was refused, the next one must not pass it.
        self.take_back_returned();
        is_appended
    }

    /// Routes a client's command. In connection order, nothing follows a write that has got no
    /// place here.
    #[inline]
    pub(in crate::core::requests::pipeline) fn route_in_lane(
        &mut self,
        id: &ClientCommand,
        task: Task,
    ) -> Routed {
        let routed = self.route(task);
        if !matches!(routed, Routed::Appended | Routed::Held)
            && id.is_ordered
            && id.access == Access::Write
            && let Some(bucket) = id.bucket
            && let Some(lane) = self.pipelines.of(id.client).lanes.get_mut(&bucket)
        {
            lane.led = None;
        }
        routed
    }

    /// Makes one task of commands of a lane: a forwarded batch, or a mixed run.
    pub(in crate::core::requests::pipeline) fn batch_of(
        &mut self,
        steps: Vec<(ClientCommand, Request)>,
        is_run: bool,
    ) -> Task {
        let follows = self.pipelines.get(steps[0].0.client).unsynced;
        Task { follows, ..self.forwarded_batches.send(steps, is_run, self.ctx.deadline()) }
    }

    /// The term in which this core would take the command as leader.
    #[inline(always)]
    fn led_term(&self, command: &Command) -> Option<Term> {
        let group = self.ctx.config.map.group_of_slot(command.slot());
        let here = self.ctx.groups.get(group)?;
        let takes =
            here.raft.accepts_proposals() && here.can_stamp() && !command.needs_coordinator();
        (takes && !self.parked.holds(group)).then(|| here.raft.term())
    }
}

impl Pipeline {
    /// Takes out the first command that waits in a lane: it is in flight from now on.
    fn take_from_lane(&mut self, bucket: BucketId, led: Option<Term>) -> (ClientCommand, Request) {
        let lane = self.lane(bucket);
        let Waiting { id, request, .. } = lane.queue.pop_front().expect("it was looked at");
        lane.begin(&request.command, led);
        self.waiting_bytes -= request.command.payload().len();
        (id, request)
    }
}

/// How many of the first commands of a lane can go to their leader as a batch.
fn batch_length<'a>(
    ctx: &Context,
    commands: impl Iterator<Item = &'a Waiting>,
    access: Access,
) -> usize {
    let mut bytes = 0;
    let joins = |waiting: &&Waiting| {
        let Request { via, read_mode, command, .. } = &waiting.request;
        bytes += command.payload().len();
        // Others are answered with where the leader is, or read here.
        let is_for_leader =
            *via == Via::Plain && (access == Access::Write || *read_mode == ReadMode::Leader);
        let is_single =
            !may_join_batch(command) || admission::version_refusal(ctx, command).is_some();
        command.access() == access && is_for_leader && !is_single && bytes <= TOGETHER_BYTES_MAX
    };
    commands.take(TOGETHER_MAX).take_while(joins).count()
}
