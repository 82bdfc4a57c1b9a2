//! Per-client pipeline state: the unanswered commands of each client, in one *lane* per bucket.
//!
//! In bucket order, lanes do not wait for each other. A script or a command on several buckets has
//! no lane: it waits until they are idle, and *claims* them until it is answered. While it waits,
//! all later commands do. In connection order, all commands wait for their run, see [`Runs`].
//!
//! Not here: how commands begin (`pipeline`).

mod lane;
mod runs;

pub(in crate::core) use self::lane::{Growth, Lane, Order, Waiting};
pub(in crate::core) use self::runs::{Followers, RUN_MAX, Runs};

use std::collections::VecDeque;

use coracle_raft::{BatchSeq, Term};

use hashbrown::hash_map::Entry;

use crate::command::Access;
use crate::command::step::Size;
use crate::core::requests::claims::{Claim, Claims, Turn};
use crate::core::requests::keyspace::Written;
use crate::core::requests::push_order::{self, Deferred, NO_EPOCH, PushOrder};
use crate::ids::id_map::IdMap;
use crate::request::room::Room;
use crate::request::{ClientCommand, DURABLE, InSession, TaskOutcome};
use crate::{BucketId, ClientId, Request, Token, Unblock};

/// Bytes of refused commands that all clients may have waiting for the next tick. They count as
/// their clients' memory, and a driver can stop only what has not arrived yet.
const RETURNED_BYTES_MAX: usize = 16 << 20;

/// The unanswered commands of one client.
#[derive(Debug)]
pub(in crate::core) struct Pipeline {
    /// Distinguishes the connections that have had this client id.
    pub(in crate::core) generation: u32,
    /// It has [`PipelineOrder::Connection`](crate::PipelineOrder::Connection).
    pub(super) is_ordered: bool,
    pub(in crate::core) runs: Runs,
    /// The newest batch that a withheld reply of an ended command waits for.
    pub(in crate::core) unsynced: BatchSeq,
    /// A command that waits for its run, for a claim or to make one, and all that came after it.
    pub(in crate::core) behind: VecDeque<Request>,
    /// Bytes of these, and of the queues of the lanes.
    pub(in crate::core) waiting_bytes: usize,
    /// Only those with commands.
    pub(in crate::core) lanes: IdMap<BucketId, Lane>,
    /// Of the commands without a lane that are in flight.
    pub(super) claims: Claims,
    pushes: PushOrder,
    /// The first of `behind` waits for the next tick.
    is_delayed: bool,
    /// As [`Lane::retries_until`], for the commands without a lane.
    retries_until: Option<u64>,
    /// `behind` is in the list of what to look at.
    pub(super) is_listed: bool,
    /// The shards that its `WAIT` asks.
    pub(in crate::core) written: Written,
    /// The client has closed its side, and may be gone: `WAIT` must not block for ever.
    pub(in crate::core) is_leaving: bool,
    /// How its latest blocking command is to end, if it is not to wait.
    pub(in crate::core) unblock: Option<Unblock>,
    /// The boot clock at its last command that removes elements.
    pub(super) removed_at_ms: Option<u64>,
    /// That command is a pop, which may block, so its reply sets the time again.
    pub(super) awaits_element: bool,
    /// The boot clock at its last script that may write.
    pub(super) scripted_at_ms: Option<u64>,
}

impl Pipeline {
    fn new(generation: u32) -> Self {
        let (behind, claims, is_delayed, is_listed) =
            (VecDeque::new(), Claims::default(), false, false);
        Self {
            generation,
            is_ordered: false,
            runs: Runs::default(),
            unsynced: DURABLE,
            behind,
            waiting_bytes: 0,
            lanes: IdMap::default(),
            claims,
            pushes: PushOrder::default(),
            is_delayed,
            retries_until: None,
            is_listed,
            written: Written::default(),
            is_leaving: false,
            unblock: None,
            removed_at_ms: None,
            awaits_element: false,
            scripted_at_ms: None,
        }
    }

    #[inline]
    fn id(&self, request: &Request, bucket: Option<BucketId>, number: u64) -> ClientCommand {
        let (client, token, access) = (request.client, request.token, request.command.access());
        let Self { generation, is_ordered, .. } = *self;
        ClientCommand {
            client,
            generation,
            token,
            access,
            bucket,
            number,
            epoch: NO_EPOCH,
            is_ordered,
            session: InSession::of(&request.command),
        }
    }

    /// The first command of `behind`, unless it must wait for a tick or for room.
    #[inline]
    pub(super) fn first_behind(&self, room: &Room) -> Option<&Request> {
        self.behind.front().filter(|it| !self.is_delayed && !room.is_gated(it.client, it.token))
    }

    /// In connection order: whether a run is in flight.
    pub(super) fn has_run(&self) -> bool {
        self.runs.without_lane > 0 || !self.lanes.is_empty()
    }

    /// In connection order: takes out the first command of `behind`, for the run in flight.
    #[inline]
    pub(super) fn take_first(&mut self) -> Request {
        let request = self.behind.pop_front().expect("it was looked at");
        self.waiting_bytes -= request.command.payload().len();
        self.runs.note_begun(&request.command);
        request
    }

    /// As [`Pipeline::take_first`], for a command that is in flight without a lane from now on.
    #[inline(always)]
    pub(in crate::core) fn begin_without_lane(&mut self) -> (ClientCommand, Request) {
        let request = self.take_first();
        self.runs.without_lane += 1;
        (self.id(&request, None, 0), request)
    }

    fn end_without_lane(&mut self, token: Token) {
        match self.is_ordered {
            true => self.runs.without_lane -= 1,
            false => self.claims.end(token),
        }
    }

    /// Takes out all commands that have not begun, and lets none of the others begin again.
    pub(super) fn stop(&mut self) -> Vec<Token> {
        (self.runs.is_stopped, self.runs.followers) = (true, Followers::None);
        (self.waiting_bytes, self.retries_until) = (0, None);
        let in_lanes = self.lanes.values_mut().flat_map(|lane| lane.queue.drain(..));
        let all = in_lanes.map(|it| it.request).chain(self.behind.drain(..));
        let tokens = all.map(|request| request.token).collect();
        self.lanes.retain(|_, lane| lane.count > 0);
        tokens
    }

    /// Takes out the first write behind a refused command, and all that follow that.
    #[cold]
    pub(super) fn stop_at_next_write(&mut self, refused: &ClientCommand) -> Vec<Token> {
        // No write is in flight behind a read. Those behind a write are coming back.
        self.runs.is_stopped |= refused.access == Access::Write;
        self.runs.followers = Followers::None;
        let (writes, mut taken) = (|it: &Request| it.command.view().may_write(), Vec::new());
        for lane in self.lanes.values_mut() {
            let first = lane.queue.iter().position(|it| writes(&it.request));
            taken
                .extend(lane.queue.drain(first.unwrap_or(lane.queue.len())..).map(|it| it.request));
        }
        let first = if taken.is_empty() { self.behind.iter().position(writes) } else { Some(0) };
        taken.extend(self.behind.drain(first.unwrap_or(self.behind.len())..));
        self.lanes.retain(|_, lane| lane.count > 0 || !lane.queue.is_empty());
        self.waiting_bytes -= taken.iter().map(|it| it.command.payload().len()).sum::<usize>();
        taken.into_iter().map(|request| request.token).collect()
    }

    /// Counts a write that later pushes wait for. In connection order they do anyway.
    #[inline]
    fn epoch(&mut self, bucket: BucketId, request: &Request) -> u64 {
        if self.is_ordered { NO_EPOCH } else { self.pushes.count(bucket, request) }
    }

    /// Takes out the first command of `behind`.
    pub(super) fn next_behind(&mut self, room: &Room) -> Option<Request> {
        self.first_behind(room)?;
        self.behind.pop_front()
    }

    /// Whether a command may leave `behind` for its lane.
    #[inline]
    pub(super) fn may_enter(&self, bucket: BucketId, request: &Request) -> bool {
        let is_held_back = self.claims.are_awaited() && push_order::is_push(request);
        !is_held_back && !self.claims.covers(bucket)
    }

    /// Whether a command must wait outside its lane: it is a push, or behind one that does.
    #[inline]
    pub(super) fn must_defer(&self, bucket: BucketId, request: &Request) -> bool {
        self.pushes.holds_back(bucket, request)
            || (self.pushes.has_deferred()
                && self.lanes.get(&bucket).is_some_and(|it| it.deferred > 0))
    }

    /// A command is in flight from now on, without having waited in its lane.
    #[inline]
    pub(super) fn begin_at_once(
        &mut self,
        bucket: BucketId,
        number: u64,
        request: &Request,
    ) -> ClientCommand {
        let epoch = self.epoch(bucket, request);
        ClientCommand { epoch, ..self.id(request, Some(bucket), number) }
    }

    /// When a command without a lane may begin. With `may_pipeline`, it can share a queue.
    pub(super) fn turn(&self, request: &Request, claim: &Claim, may_pipeline: bool) -> Turn {
        let is_push = push_order::is_push(request);
        let are_idle = match claim {
            Claim::All => self.lanes.is_empty(),
            Claim::Buckets(buckets) => !buckets.iter().any(|it| self.lanes.contains_key(it)),
        };
        match are_idle && (!is_push || self.pushes.is_idle()) {
            true => self.claims.turn(claim, is_push, may_pipeline),
            false => Turn::Later,
        }
    }

    /// A command that was taken out of `behind` is in flight from now on.
    pub(super) fn claim(&mut self, request: &Request, claim: Claim) -> ClientCommand {
        self.claims.add(request.token, claim, push_order::is_awaited(request));
        self.waiting_bytes -= request.command.payload().len();
        self.runs.note_begun(&request.command);
        self.id(request, None, 0)
    }

    /// The lane of a bucket that has commands.
    pub(super) fn lane(&mut self, bucket: BucketId) -> &mut Lane {
        self.lanes.get_mut(&bucket).expect("a lane stays until its commands are answered")
    }

    /// Takes out the first command that waits in a lane: it is in flight from now on.
    pub(super) fn begin_first(
        &mut self,
        bucket: BucketId,
        led: Option<Term>,
    ) -> (ClientCommand, Request) {
        let lane = self.lane(bucket);
        let Waiting { request, number, epoch, .. } =
            lane.queue.pop_front().expect("it was looked at");
        lane.begin(&request.command, led);
        self.waiting_bytes -= request.command.payload().len();
        let id = self.id(&request, Some(bucket), number);
        (ClientCommand { epoch, ..id }, request)
    }
}

/// The way to retry a command that was certainly not executed.
#[derive(Clone, Copy, Debug)]
pub(in crate::core) enum Retry {
    /// From this tick on, until the deadline.
    From { tick: u64, deadline: u64 },
    /// At once, but not as a part of a mixed run.
    Alone,
    /// From this tick on, once its gate is open. That has no deadline.
    WithRoom { tick: u64 },
}

/// The commands of all clients of one core.
#[derive(Debug)]
pub(in crate::core) struct Pipelines {
    /// By the client's number.
    list: Vec<Pipeline>,
    /// Lanes with commands that may begin; without a bucket, [`Pipeline::behind`].
    ready: Vec<(ClientId, Option<BucketId>)>,
    /// Those that wait for the next tick.
    delayed: Vec<(ClientId, Option<BucketId>)>,
    /// Bytes of the commands that came back in this tick, and wait for the next.
    returned_bytes: usize,
    /// Writes that have stopped their pipelines, until the driver takes them.
    pub(super) stopped: Vec<Token>,
    /// The same for commands that stop them at their next write.
    pub(super) refused: Vec<Token>,
    /// Writes that the last drain has taken from their pipelines and appended.
    pub(super) proposed: Vec<Token>,
}

impl Pipelines {
    pub(in crate::core) const fn new() -> Self {
        Self {
            list: Vec::new(),
            ready: Vec::new(),
            delayed: Vec::new(),
            returned_bytes: 0,
            stopped: Vec::new(),
            refused: Vec::new(),
            proposed: Vec::new(),
        }
    }

    #[inline]
    pub(in crate::core) fn of(&mut self, client: ClientId) -> &mut Pipeline {
        let index = client.0 as usize;
        if index >= self.list.len() {
            self.grow(index + 1);
        }
        &mut self.list[index]
    }

    #[cold]
    fn grow(&mut self, len: usize) {
        self.list.resize_with(len, || Pipeline::new(0));
    }

    /// The pipeline of a client that has sent a command.
    pub(in crate::core) fn get(&self, client: ClientId) -> &Pipeline {
        &self.list[client.0 as usize]
    }

    /// Has the next drain look at [`Pipeline::behind`].
    #[inline]
    pub(super) fn list(&mut self, client: ClientId) {
        if !std::mem::replace(&mut self.of(client).is_listed, true) {
            self.ready.push((client, None));
        }
    }

    /// Lets [`Pipeline::behind`] wait for the next tick.
    pub(super) fn delay(&mut self, client: ClientId) {
        self.of(client).is_delayed = true;
        self.delayed.push((client, None));
    }

    /// Puts a command of a batch or read run back in front of all that wait. It was not executed,
    /// and begins alone, with `serial` commands outside batches. Returns `false` if it is to be
    /// answered instead.
    pub(super) fn fall_back(
        &mut self,
        id: &ClientCommand,
        request: Request,
        serial: usize,
    ) -> bool {
        let pipeline = self.of(id.client);
        if pipeline.generation != id.generation || pipeline.runs.is_stopped {
            return false;
        }
        pipeline.end_without_lane(id.token);
        pipeline.waiting_bytes += request.command.payload().len();
        pipeline.behind.push_front(request);
        pipeline.runs.fall_back(serial.min(pipeline.behind.len()), id.access);
        self.list(id.client);
        true
    }

    pub(super) fn lane(&self, client: ClientId, bucket: BucketId) -> Option<&Lane> {
        self.list.get(client.0 as usize)?.lanes.get(&bucket)
    }

    /// Whether an earlier command of a lane waits to be coordinated for its size.
    pub(super) fn is_behind_large(&self, id: &ClientCommand) -> bool {
        let lane = id.bucket.and_then(|bucket| self.lane(id.client, bucket));
        let first = lane.and_then(|lane| lane.queue.front()).filter(|it| it.number < id.number);
        first.is_some_and(|it| it.request.command.size() != Size::Small)
    }

    /// Puts a command at the end of its lane. The caller counts its bytes.
    pub(in crate::core) fn push(&mut self, bucket: BucketId, request: Request) {
        let pipeline = self.of(request.client);
        if pipeline.must_defer(bucket, &request) {
            pipeline.lanes.entry(bucket).or_default().deferred += 1;
            return pipeline.pushes.defer(bucket, request);
        }
        let epoch = pipeline.epoch(bucket, &request);
        self.enqueue(bucket, request, epoch);
    }

    fn enqueue(&mut self, bucket: BucketId, request: Request, epoch: u64) {
        let client = request.client;
        let lane = self.of(client).lanes.entry(bucket).or_default();
        let number = lane.next_number();
        lane.queue.push_back(Waiting { request, number, epoch, is_alone: false });
        if !std::mem::replace(&mut lane.is_listed, true) {
            self.ready.push((client, Some(bucket)));
        }
    }

    /// Lists the lanes of a client whose gate has moved. The time at it counts for no deadline.
    pub(super) fn review(&mut self, client: ClientId, room: &Room) {
        let Some(pipeline) = self.list.get_mut(client.0 as usize) else { return };
        for (&bucket, lane) in &mut pipeline.lanes {
            let is_open = |first: &Waiting| !room.is_gated(client, first.request.token);
            if lane.queue.front().is_some_and(is_open) && !lane.is_listed {
                (lane.is_listed, lane.retries_until) = (true, None);
                self.ready.push((client, Some(bucket)));
            }
        }
        if !pipeline.behind.is_empty() && !std::mem::replace(&mut pipeline.is_listed, true) {
            pipeline.retries_until = None;
            self.ready.push((client, None));
        }
    }

    /// Takes the list of lanes that may advance.
    pub(super) fn take_ready(&mut self) -> Vec<(ClientId, Option<BucketId>)> {
        std::mem::take(&mut self.ready)
    }

    /// Takes a lane off that list. Returns whether it still exists.
    pub(in crate::core) fn visit(&mut self, client: ClientId, bucket: BucketId, tick: u64) -> bool {
        let Some(lane) = self.of(client).lanes.get_mut(&bucket) else { return false };
        lane.release(tick);
        lane.is_listed = lane.count == 0 && lane.held_until.is_some();
        if lane.is_listed {
            self.delayed.push((client, Some(bucket)));
        }
        true
    }

    pub(in crate::core) fn tick(&mut self) {
        for &(client, _) in &self.delayed {
            self.list[client.0 as usize].is_delayed = false;
        }
        self.ready.append(&mut self.delayed);
        self.returned_bytes = 0;
    }

    pub(in crate::core) fn begin_drain(&mut self) {
        self.proposed.clear();
    }

    /// Whether the connection of a command is still open.
    #[inline]
    pub(in crate::core) fn is_current(&self, command: &ClientCommand) -> bool {
        self.get(command.client).generation == command.generation
    }

    /// Records the answer to such a command.
    pub(in crate::core) fn answered(&mut self, command: &ClientCommand, outcome: &TaskOutcome) {
        let pipeline = &mut self.list[command.client.0 as usize];
        if let Some(bucket) = command.bucket {
            let Entry::Occupied(mut entry) = pipeline.lanes.entry(bucket) else {
                unreachable!("the command has begun")
            };
            let lane = entry.get_mut();
            lane.end(command.access);
            if !outcome.is_transient() {
                (lane.last_done, lane.retries_until) = (lane.last_done.max(command.number), None);
            }
            if lane.queue.is_empty() && lane.count == 0 && lane.deferred == 0 {
                entry.remove();
            } else if !lane.queue.is_empty() && !std::mem::replace(&mut lane.is_listed, true) {
                self.ready.push((command.client, Some(bucket)));
            }
        } else {
            pipeline.end_without_lane(command.token);
            pipeline.retries_until.take_if(|_| !outcome.is_transient());
        }
        if !pipeline.behind.is_empty() && !std::mem::replace(&mut pipeline.is_listed, true) {
            self.ready.push((command.client, None));
        }
        pipeline.pushes.answered(command.epoch);
        while let Some(Deferred { bucket, request, epoch, .. }) =
            self.of(command.client).pushes.next_released()
        {
            self.of(command.client).lane(bucket).deferred -= 1;
            self.enqueue(bucket, request, epoch);
        }
    }

    /// Puts a command that was certainly not executed back where it waited. Returns `false` if it
    /// is to be answered instead: its time is over, its client is gone or stopped, or too much has
    /// come back.
    pub(super) fn take_back(
        &mut self,
        command: &ClientCommand,
        request: Request,
        retry: Retry,
        now: u64,
    ) -> bool {
        let pipeline = &mut self.list[command.client.0 as usize];
        if pipeline.generation != command.generation || pipeline.runs.is_stopped {
            return false;
        }
        let retries_until = match command.bucket {
            Some(bucket) => &mut pipeline.lane(bucket).retries_until,
            None => &mut pipeline.retries_until,
        };
        let (from, is_alone) = match retry {
            Retry::From { deadline, .. } if *retries_until.get_or_insert(deadline) <= now => {
                return false;
            }
            Retry::From { tick, .. } | Retry::WithRoom { tick } => (tick, false),
            Retry::Alone => (now, true),
        };
        let bytes = request.command.payload().len();
        if from > now && matches!(retry, Retry::From { .. }) {
            if self.returned_bytes + bytes > RETURNED_BYTES_MAX {
                return false;
            }
            self.returned_bytes += bytes;
        }
        pipeline.waiting_bytes += bytes;
        let Some(bucket) = command.bucket else {
            // Nothing on its buckets has passed its claim.
            pipeline.end_without_lane(command.token);
            pipeline.behind.push_front(request);
            if is_alone {
                self.list(command.client);
            } else {
                self.delay(command.client);
            }
            return true;
        };
        let lane = pipeline.lane(bucket);
        lane.end(command.access);
        lane.held_until = lane.held_until.max(Some(from));
        let place = lane.queue.partition_point(|other| other.number < command.number);
        let ClientCommand { number, epoch, .. } = *command;
        lane.queue.insert(place, Waiting { request, number, epoch, is_alone });
        if !std::mem::replace(&mut lane.is_listed, true) {
            self.ready.push((command.client, Some(bucket)));
        }
        true
    }

    /// Drops the commands of a closed connection. Returns the generation of the client id that
    /// ends.
    pub(in crate::core) fn forget(&mut self, client: ClientId) -> u32 {
        let pipeline = self.of(client);
        let generation = pipeline.generation;
        *pipeline = Pipeline::new(generation.wrapping_add(1));
        generation
    }

    /// Whether all commands of a client are answered, and no answer waits for the disk.
    #[inline]
    pub(in crate::core) fn is_idle(&self, client: ClientId, durable: BatchSeq) -> bool {
        self.list.get(client.0 as usize).is_none_or(|it| {
            it.behind.is_empty() && !it.has_run() && it.claims.is_empty() && it.unsynced <= durable
        })
    }

    pub(in crate::core) fn is_leaving(&self, client: ClientId) -> bool {
        self.list.get(client.0 as usize).is_some_and(|pipeline| pipeline.is_leaving)
    }

    /// Whether commands wait that may begin.
    pub(in crate::core) fn are_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Commands of a client that have not begun.
    #[cfg(any(test, feature = "testing"))]
    pub(in crate::core) fn waiting_commands(&self, client: ClientId) -> usize {
        let Some(pipeline) = self.list.get(client.0 as usize) else { return 0 };
        let in_lanes =
            pipeline.lanes.values().map(|lane| lane.queue.len() + lane.deferred as usize);
        pipeline.behind.len() + in_lanes.sum::<usize>()
    }

    /// Bytes of the commands of a client that have not begun.
    pub(in crate::core) fn waiting_bytes(&self, client: ClientId) -> usize {
        self.list.get(client.0 as usize).map_or(0, |pipeline| pipeline.waiting_bytes)
    }
}
