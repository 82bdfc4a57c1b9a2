//! Pipelining (`docs/internals/pipelines.md`). This file orders the commands of one client on one
//! bucket. In connection order, [`runs`] hands them to it, and [`stops`] handles their failures.
//!
//! Waiting for each answer before the next command begins would be enough. Where this core leads
//! the bucket's group, commands overlap: they are in its log in their order. That ends with its
//! leadership, for then commands find their new way one by one: one that follows another is not
//! executed elsewhere, but comes back. To another leader, those that wait go together, see
//! [`super::forwarded_batch`]. Reads and writes that alternate become a [`mixed_run`].
//!
//! On the plain port, a command that comes back or meets an overloaded core begins again once
//! nothing of its lane is in flight, unless a later one may have been executed by then.

mod runs;
mod stops;
mod stretches;

use coracle_raft::{BatchSeq, GroupId, Term};

use crate::command::encoding::Op;
use crate::command::step::Size;
use crate::command::{Access, Command};
use crate::core::Core;
use crate::core::coordinator::batching::may_share_queue;
use crate::core::coordinator::queues::Place;
use crate::core::requests::claims::{Claim, Turn};
use crate::core::requests::forwarded_batch::Sent;
use crate::core::requests::lanes::{Lane, Order, Retry, Runs, Waiting};
use crate::core::requests::route::Routed;
use crate::core::requests::{admission, mixed_run};
use crate::execute::bounds;
use crate::planted::{Bug, planted};
use crate::reply::ErrorKind;
use crate::request::{APPLIED, ClientCommand, Origin, Task, TaskOutcome, stopped};
use crate::{BucketId, ClientId, PipelineOrder, ReadMode, Reply, Request, SlotId, Token, Via};

/// Commands on one bucket that go to another node together.
const TOGETHER_MAX: usize = 128;
/// Bytes of them, unless one alone has more.
const TOGETHER_BYTES_MAX: usize = 256 << 10;

/// The action for the first waiting commands of a lane.
enum Next {
    /// One is refused: it came back, and a later one was executed.
    Refuse,
    /// One begins.
    One(Order),
    /// This many go to another node as a batch.
    Batch(usize),
    /// This many begin as a mixed run.
    Run(usize, Order),
}

impl Core {
    /// A client's command: begins it, or keeps it until those before it are answered, or until it
    /// is known which of those behind it go with it.
    pub(in crate::core) fn request(&mut self, mut request: Request) {
        self.ctx.counters.commands += 1;
        request.command.measure();
        if request.command.size() != Size::Large {
            request.command.use_newest_forms();
        }
        if request.command.slot() == SlotId::CONTROLLER {
            // It has no slot that a client could be redirected to.
            request.via = Via::Plain;
        }
        self.note_move(request.client, &mut request.command);
        let (client, bytes) = (request.client, request.command.payload().len());
        if request.command.access() == Access::Write {
            self.note_write(client, &request.command);
        }
        let pipeline = self.pipelines.of(client);
        let is_next = !pipeline.is_ordered
            && pipeline.behind.is_empty()
            && !self.ctx.out.room.is_gated(client, request.token);
        let bucket = if is_next { self.bucket_of(&request) } else { None };
        let pipeline = self.pipelines.of(client);
        let Some(bucket) = bucket.filter(|&it| pipeline.may_enter(it, &request)) else {
            pipeline.unblock.take_if(|_| request.command.blocks());
            pipeline.waiting_bytes += bytes;
            pipeline.behind.push_back(request);
            if pipeline.is_ordered {
                // Its run is chosen when all that has arrived with it is known.
                self.pipelines.list(client);
            } else if is_next {
                self.advance_behind(client);
            }
            return;
        };
        self.enter_lane(bucket, request);
    }

    /// Begins a command, or keeps it in its lane.
    #[inline]
    fn enter_lane(&mut self, bucket: BucketId, request: Request) -> Option<Routed> {
        let (led, bytes) = (self.led_term(&request.command), request.command.payload().len());
        let pipeline = self.pipelines.of(request.client);
        let is_deferred = pipeline.must_defer(bucket, &request);
        let (lane, access) = (pipeline.lanes.entry(bucket).or_default(), request.command.access());
        let is_forwarded = request.via == Via::Plain && led.is_none();
        // Once in flight, the read would hold up a write that arrives with it.
        let may_begin_run = access == Access::Read && lane.is_writing();
        let order = lane.order(access, led);
        let waits = is_deferred || !lane.queue.is_empty() || order == Order::Waits;
        if is_forwarded || may_begin_run || waits {
            pipeline.waiting_bytes += bytes;
            self.pipelines.push(bucket, request);
            return None;
        }
        let number = lane.next_number();
        lane.begin(&request.command, led);
        let id = pipeline.begin_at_once(bucket, number, &request);
        self.begin(request, id, order)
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
        (pipeline.is_ordered, pipeline.runs) =
            (order == PipelineOrder::Connection, Runs::default());
    }

    /// The writes that the last drain has taken from their pipelines and appended, for tracing.
    pub fn proposed_writes(&self) -> &[Token] {
        &self.pipelines.proposed
    }

    /// Begins the commands that need not wait any more.
    pub(in crate::core) fn advance_clients(&mut self) {
        self.take_back_returned();
        let is_draining =
            |it: &(_, _)| self.pipelines.lane(it.0, it.1).is_some_and(Lane::is_draining);
        self.ctx.out.room.recalled.retain(is_draining);
        // Twice, for the lanes that commands enter from behind one without a bucket.
        for _ in 0..2 {
            for (client, bucket) in self.pipelines.take_ready() {
                match bucket {
                    Some(bucket) => self.advance_lane(client, bucket),
                    None => {
                        self.pipelines.of(client).is_listed = false;
                        self.advance_behind(client);
                    }
                }
            }
        }
    }

    /// Lets commands enter their lanes, or begin if they have none, until one must wait.
    fn advance_behind(&mut self, client: ClientId) {
        if self.pipelines.of(client).is_ordered {
            return self.advance_runs(client);
        }
        while let Some(request) = self.pipelines.of(client).next_behind(&self.ctx.out.room) {
            let Some(bucket) = self.bucket_of(&request) else {
                match self.begin_claimed(request) {
                    Ok(()) => continue,
                    Err(request) => return self.pipelines.of(client).behind.push_front(request),
                }
            };
            let pipeline = self.pipelines.of(client);
            if !pipeline.may_enter(bucket, &request) {
                return pipeline.behind.push_front(request);
            }
            self.pipelines.push(bucket, request);
        }
    }

    /// Begins a command without a lane, or gives it back if it must wait.
    fn begin_claimed(&mut self, request: Request) -> Result<(), Request> {
        let (claim, command) = (self.claim_of(&request.command), &request.command);
        let may_pipeline = self.may_pipeline(command);
        let pipeline = self.pipelines.of(request.client);
        let place = match pipeline.turn(&request, &claim, may_pipeline) {
            Turn::Now if pipeline.runs.serial > 0 => Place::ByKeys,
            Turn::Now => Place::Any,
            Turn::Behind(queue) if self.coordinator.admits(queue, command) => Place::Behind(queue),
            Turn::Behind(_) | Turn::Later => return Err(request),
        };
        let id = pipeline.claim(&request, claim);
        if !may_pipeline {
            self.begin(request, id, Order::Free);
            return Ok(());
        }
        match self.coordinate_in(&self.task_of(request, id), place) {
            Some(queue) => self.pipelines.of(id.client).claims.set_queue(queue),
            // The next one must not pass it.
            None => self.take_back_returned(),
        }
        Ok(())
    }

    /// Whether a command without a lane goes to a queue of the coordinator that keeps its order.
    fn may_pipeline(&self, command: &Command) -> bool {
        !command.is_keyspace_wide() && !command.blocks() && may_share_queue(command)
    }

    fn advance_lane(&mut self, client: ClientId, bucket: BucketId) {
        if !self.pipelines.visit(client, bucket, self.ctx.ticks) {
            return;
        }
        let mut may_run = true;
        while let Some(lane) = self.pipelines.lane(client, bucket)
            && let Some((next, led)) = self.next(lane, &mut may_run)
        {
            let mut take = |led| self.pipelines.of(client).begin_first(bucket, led);
            match next {
                Next::Refuse => {
                    let text = "TRYAGAIN the command was not executed, and later commands of its \
                                pipeline have passed it";
                    let refusal = TaskOutcome::failed(ErrorKind::Unavailable, text);
                    self.ctx.out.reply(Origin::Client(take(None).0), refusal);
                }
                Next::One(order) => {
                    let (id, request) = take(led);
                    if led.is_some() {
                        let lane = self.pipelines.of(client).lane(bucket);
                        lane.reply_bytes += self.ctx.reply_bytes(&request.command);
                    }
                    self.begin(request, id, order);
                }
                Next::Batch(count) => {
                    let steps: Vec<_> = (0..count).map(|_| take(None)).collect();
                    if planted(Bug::RunScattered) {
                        for (id, request) in steps {
                            self.begin(request, id, Order::Free);
                        }
                        continue;
                    }
                    let task = self.batch_of(steps, false);
                    self.route(task);
                }
                Next::Run(count, order) => {
                    let steps = (0..count).map(|_| take(None)).collect();
                    // Nothing follows it: if it is refused, its commands begin again one by one.
                    self.pipelines.of(client).lane(bucket).led = None;
                    let task = self.batch_of(steps, true);
                    self.route(Task { is_pipelined: order == Order::Pipelined, ..task });
                }
            }
        }
    }

    /// What may begin in a lane, and the term in which this core would take it as leader. A run is
    /// looked for only while `may_run` is set, so that a long queue is searched once.
    fn next(&self, lane: &Lane, may_run: &mut bool) -> Option<(Next, Option<Term>)> {
        let first = &lane.queue.front()?.request;
        let (access, led) = (first.command.access(), self.led_term(&first.command));
        let order = lane.order(access, led);
        if lane.is_overtaken() {
            return Some((Next::Refuse, None));
        }
        if order == Order::Waits || self.ctx.out.room.is_gated(first.client, first.token) {
            return None;
        }
        let is_forwarded = first.via == Via::Plain && led.is_none();
        // At the leader, writes need no run before the first read.
        if (is_forwarded || (led.is_some() && access == Access::Read)) && std::mem::take(may_run) {
            let order = lane.order(Access::Write, led);
            let growth = if order == Order::Free { Default::default() } else { lane.growth };
            let run =
                (order != Order::Waits).then(|| mixed_run::length(&self.ctx, &lane.queue, growth));
            if let Some(count) = run.flatten() {
                return Some((Next::Run(count, order), led));
            }
        }
        let count = if is_forwarded { self.batch_length(lane, access) } else { 1 };
        Some((if count > 1 { Next::Batch(count) } else { Next::One(order) }, led))
    }

    /// How many of the first commands of a lane can go to their leader as a batch.
    fn batch_length(&self, lane: &Lane, access: Access) -> usize {
        let mut bytes = 0;
        let joins = |waiting: &&Waiting| {
            let Request { client, token, via, read_mode, command, .. } = &waiting.request;
            bytes += command.payload().len();
            // Others are answered with where the leader is, or read here.
            let is_for_leader =
                *via == Via::Plain && (access == Access::Write || *read_mode == ReadMode::Leader);
            let is_single = command.is_transaction()
                || self.ctx.out.room.is_gated(*client, *token)
                || command.op() == Op::Backup
                || command.needs_coordinator()
                || command.changes_and_shows()
                || admission::version_refusal(&self.ctx, command).is_some();
            command.access() == access && is_for_leader && !is_single && bytes <= TOGETHER_BYTES_MAX
        };
        lane.queue.iter().take(TOGETHER_MAX).take_while(joins).count()
    }

    #[inline]
    pub(in crate::core) fn task_of(&self, request: Request, id: ClientCommand) -> Task {
        let Request { via, read_mode, at, command, .. } = request;
        let follows = self.pipelines.get(id.client).unsynced;
        Task {
            via,
            read_mode,
            follows,
            ..Task::new(Origin::Client(id), command, at, self.ctx.deadline())
        }
    }

    fn batch_of(&mut self, steps: Vec<(ClientCommand, Request)>, is_run: bool) -> Task {
        let follows = self.pipelines.get(steps[0].0.client).unsynced;
        Task { follows, ..self.forwarded_batches.send(steps, is_run, self.ctx.deadline()) }
    }

    /// Returns where the command is, if it was routed to its bucket.
    fn begin(&mut self, request: Request, id: ClientCommand, order: Order) -> Option<Routed> {
        if request.command.is_keyspace_wide() {
            let (Request { via, at, command, .. }, origin) = (request, Origin::Client(id));
            let written = &self.pipelines.of(id.client).written;
            let step = match command.op() {
                Op::Wait => self.keyspace.wait(&self.ctx, origin, &command, written),
                _ => self.keyspace.take(&mut self.ctx, origin, via, at, &command),
            };
            self.advance_keyspace(step);
            return None;
        }
        let mut task = self.task_of(request, id);
        task.is_pipelined = order == Order::Pipelined;
        let lane = || self.pipelines.lane(id.client, id.bucket?);
        if task.is_pipelined && id.access == Access::Read && lane().is_some_and(Lane::is_writing) {
            // The batch of the write before it is not known yet.
            task.follows = APPLIED;
        }
        let mut routed = None;
        if task.command.blocks() {
            self.block(id, &task);
        } else if id.bucket.is_none() && task.command.lists_strings() && !task.command.is_long() {
            self.read_spanning(task);
        } else if id.bucket.is_none() || task.command.needs_coordinator() {
            self.coordinate(&task);
        } else {
            routed = Some(self.route_in_lane(task));
        }
        // If it was refused, the next one must not pass it.
        if !self.ctx.out.returned.is_empty() {
            self.take_back_returned();
        }
        routed
    }

    /// Puts the commands that were refused for now back into their lanes.
    fn take_back_returned(&mut self) {
        for (id, task, outcome) in std::mem::take(&mut self.ctx.out.returned) {
            let deadline = task.deadline;
            self.retry_or_answer(id, request_of(&id, task), outcome, deadline);
        }
    }

    /// Gives a command of a batch or read run back to its pipeline, where `serial` commands then go
    /// one by one. Of several commands, the last must come first.
    pub(in crate::core) fn fall_back(&mut self, task: Task, serial: usize) {
        let Origin::Client(id) = task.origin else { unreachable!("only clients have pipelines") };
        if !self.pipelines.fall_back(&id, request_of(&id, task), serial) {
            self.ctx.out.reply(Origin::Client(id), stopped());
        }
    }

    /// Handles the answer to a batch or a mixed run of this core's clients.
    pub(in crate::core) fn batch_answered(
        &mut self,
        number: u64,
        outcome: TaskOutcome,
        shown: BatchSeq,
    ) {
        let Some(Sent { mut steps, is_run, deadline }) = self.forwarded_batches.take(number) else {
            return;
        };
        if is_run && mixed_run::must_split(&outcome) {
            for (id, request) in steps {
                if !self.pipelines.take_back(&id, request, Retry::Alone, self.ctx.ticks) {
                    self.ctx.out.reply(Origin::Client(id), stopped());
                }
            }
            return;
        }
        let outcomes: Vec<_> = match outcome {
            TaskOutcome::Done(Reply::Array(replies)) if !replies.is_empty() => {
                replies.into_iter().map(TaskOutcome::Done).collect()
            }
            TaskOutcome::Parts(parts) => parts,
            // The room is for the first. The others wait behind it.
            TaskOutcome::NeedsRoom(_) => {
                let others = std::iter::repeat_n(TaskOutcome::NeedsRoom(0), steps.len() - 1);
                std::iter::once(outcome).chain(others).collect()
            }
            refusal => vec![refusal; steps.len()],
        };
        let has_failure =
            outcomes.iter().any(|it| it.kind().is_some_and(|it| it != ErrorKind::Refused));
        let rest = steps.split_off(outcomes.len().min(steps.len()));
        for ((id, request), mut outcome) in steps.into_iter().zip(outcomes) {
            if is_run {
                outcome = mixed_run::outcome_of(&request.command, outcome);
            }
            match outcome.is_transient() {
                true => self.retry_or_answer(id, request, outcome, deadline),
                false => self.ctx.out.reply_showing(shown, Origin::Client(id), outcome),
            }
        }
        if rest.last().is_some_and(|(id, _)| self.ctx.out.room.is_gated(id.client, id.token)) {
            for (id, request) in rest {
                self.retry_or_answer(id, request, TaskOutcome::NeedsRoom(0), deadline);
            }
        } else if has_failure {
            // They must not pass a command that begins again, or that stops its pipeline.
            for (id, request) in rest {
                self.retry_or_answer(id, request, TaskOutcome::OutOfOrder, deadline);
            }
        } else if !rest.is_empty() {
            let task = self.batch_of(rest, false);
            self.route(task);
        }
    }

    fn retry_or_answer(
        &mut self,
        id: ClientCommand,
        mut request: Request,
        outcome: TaskOutcome,
        deadline: u64,
    ) {
        let now = self.ctx.ticks;
        if outcome.is_transient() && self.pipelines.get(id.client).runs.is_stopped {
            return self.ctx.out.reply(Origin::Client(id), stopped());
        }
        if outcome == TaskOutcome::Large {
            request.command.set_coordinated();
            self.pipelines.take_back(&id, request, Retry::Alone, now);
            return;
        }
        if let TaskOutcome::NeedsRoom(bytes) = outcome {
            // The lack may be that of another core, which needs time.
            let retry = Retry::WithRoom { tick: now + u64::from(bytes > 0) };
            let room = &mut self.ctx.out.room;
            if self.pipelines.take_back(&id, request, retry, now) && room.is_long(bytes) {
                room.request(&id, bytes);
            }
            return;
        }
        // An overloaded core needs time; a new leader is waited for on the way to it.
        let retry =
            Retry::From { tick: now + u64::from(outcome != TaskOutcome::OutOfOrder), deadline };
        // Core ports retry only what has come back for the sake of a large command.
        let is_behind_large = || self.pipelines.is_behind_large(&id);
        let may_pass_later =
            outcome.is_transient() && (request.via == Via::Plain || is_behind_large());
        if !(may_pass_later && self.pipelines.take_back(&id, request, retry, now)) {
            self.ctx.out.reply(Origin::Client(id), outcome);
        }
    }

    /// `None` for a command that concerns several buckets, or all, that blocks, that may use
    /// undeclared keys, or that may have to be undone.
    #[inline(always)]
    fn bucket_of(&self, request: &Request) -> Option<BucketId> {
        let command = &request.command;
        let is_in_one = command.size() != Size::Large
            && !command.is_keyspace_wide()
            && !command.blocks()
            && !command.has_undeclared_keys()
            && !self.ctx.spans_buckets(command)
            && !(command.is_transaction()
                && (self.may_meet_limit(command) || self.needs_no_entry(command)));
        is_in_one.then(|| self.ctx.config.map.bucket_of(command.slot()))
    }

    /// Whether a transaction needs a coordinator to be refused as a whole.
    fn may_meet_limit(&self, command: &Command) -> bool {
        command.slot() != SlotId::CONTROLLER
            && !(bounds::always_fits(&command.view()) || planted(Bug::UnboundedExecLogged))
    }

    /// Whether a transaction only reads, which a coordinator does without the log.
    fn needs_no_entry(&self, command: &Command) -> bool {
        command.slot() != SlotId::CONTROLLER && !command.has_tag() && !command.view().may_write()
    }

    /// The buckets of such a command.
    fn claim_of(&self, command: &Command) -> Claim {
        let bucket_of = |key| self.ctx.config.map.bucket_of(SlotId::of_key(key));
        // A script that declares no key has given no hint.
        let is_wide =
            command.is_keyspace_wide() || command.size() == Size::Large || command.lists_keys();
        match is_wide || command.blocks() || command.keys().next().is_none() {
            true => Claim::All,
            false => Claim::Buckets(command.view().keys().map(bucket_of).collect()),
        }
    }

    /// The term in which this core would take the command as leader.
    fn led_term(&self, command: &Command) -> Option<Term> {
        let group = self.ctx.config.map.group_of_slot(command.slot());
        let here = self.ctx.groups.get(group)?;
        let takes =
            here.raft.accepts_proposals() && here.can_stamp() && !command.needs_coordinator();
        (takes && !self.parked.holds(group)).then(|| here.raft.term())
    }
}

fn request_of(id: &ClientCommand, task: Task) -> Request {
    let Task { via, read_mode, at, command, .. } = task;
    Request { client: id.client, token: id.token, via, read_mode, at, command }
}
