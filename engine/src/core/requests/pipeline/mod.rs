//! The order of a pipeline (`docs/internals/pipelines.md`).
//!
//! A client's commands wait in one queue. The [`scheduler`] decides whether the first may begin, by
//! its [`conflicts`] with those in flight, and in which way. [`begin`] does that, a [`lane`] keeps
//! the order on one bucket or group, and [`answers`] ends commands, repeats them, or stops their
//! pipeline.
//!
//! This file has the state that they share. Not here: the way of a command to its leader (`route`).

mod answers;
mod begin;
mod caution;
mod conflicts;
mod lane;
mod scheduler;
mod stretches;

use std::collections::VecDeque;
use std::mem;

use coracle_raft::BatchSeq;
use hashbrown::hash_map::Entry;

use self::caution::Caution;
use self::conflicts::{Ahead, Claim, Fences};
use self::lane::{Lane, Waiting};
use crate::core::outgoing::hand_over;
use crate::core::requests::keyspace::Written;
use crate::ids::id_map::IdMap;
use crate::request::room::Room;
use crate::request::{ClientCommand, InSession, TaskOutcome};
use crate::{BucketId, ClientId, ClusterMap, Effects, Request, Token, Unblock};

/// Bytes of refused commands that all clients may have waiting for the next tick. They count as
/// their clients' memory, and a driver can stop only what has not arrived yet.
const RETURNED_BYTES_MAX: usize = 16 << 20;

/// The unanswered commands of one client.
#[derive(Debug, Default)]
pub(in crate::core) struct Pipeline {
    /// Distinguishes the connections that have had this client id.
    generation: u32,
    /// It has [`PipelineOrder::Connection`](crate::PipelineOrder::Connection).
    is_ordered: bool,
    /// The commands that the scheduler has not let begin.
    waiting: VecDeque<Request>,
    /// Bytes of these, and of the queues of the lanes.
    waiting_bytes: usize,
    /// The number of the last command that has left `waiting`.
    last_number: u64,
    /// Only those with commands.
    lanes: IdMap<BucketId, Lane>,
    /// Commands in flight that are in no lane.
    without_lane: u32,
    /// In connection order: where the commands in flight are, if there are any.
    run: Ahead,
    /// In bucket order: the commands in flight that are in no lane.
    claims: Vec<Claim>,
    fences: Fences,
    caution: Caution,
    /// A write has stopped the pipeline, so no command in flight begins again.
    is_stopped: bool,
    /// The first of `waiting` waits for the next tick.
    is_delayed: bool,
    /// As [`Lane::retries_until`], for the commands without a lane.
    retries_until: Option<u64>,
    /// `waiting` is among the queues that are due.
    is_listed: bool,
    /// The newest batch that a withheld reply of an ended command waits for.
    pub(in crate::core) unsynced: BatchSeq,
    /// The shards that its `WAIT` asks.
    written: Written,
    /// The client has closed its side, and may be gone: `WAIT` must not block for ever.
    is_leaving: bool,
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
    /// The commands that have not begun, and are in no lane.
    pub(in crate::core) const fn waiting(&self) -> &VecDeque<Request> {
        &self.waiting
    }

    /// Lets no further command begin in connection order until those in flight have ended.
    pub(in crate::core) const fn close_run(&mut self) {
        self.run = Ahead::Barrier;
    }

    /// The first waiting command, unless it must wait for a tick or for room.
    #[inline]
    fn first(&self, room: &Room) -> Option<&Request> {
        self.waiting.front().filter(|it| !self.is_delayed && !room.is_gated(it.client, it.token))
    }

    /// Whether a command has left `waiting`, and is not answered.
    fn is_busy(&self) -> bool {
        self.without_lane > 0 || !self.lanes.is_empty()
    }

    #[inline(always)]
    fn take_first(&mut self) -> Request {
        let request = self.waiting.pop_front().expect("the scheduler has looked at it");
        self.waiting_bytes -= request.command.payload().len();
        self.caution.note_begun();
        // A stop closes the run, so all that it has stopped has ended by now.
        self.is_stopped = false;
        request
    }

    /// Gives a command the next number.
    #[inline(always)]
    fn next_id(&mut self, request: &Request, bucket: Option<BucketId>) -> ClientCommand {
        self.last_number += 1;
        ClientCommand {
            client: request.client,
            generation: self.generation,
            token: request.token,
            access: request.command.access(),
            bucket,
            number: self.last_number,
            is_ordered: self.is_ordered,
            is_awaited: !self.is_ordered && conflicts::is_awaited(request),
            session: InSession::of(&request.command),
        }
    }

    /// Takes out the first waiting command, which is in flight without a lane from now on.
    #[inline(always)]
    fn begin_without_lane(&mut self, map: &ClusterMap) -> (ClientCommand, Request) {
        let request = self.take_first();
        let id = self.next_id(&request, None);
        self.without_lane += 1;
        if !self.is_ordered {
            self.claims.push(Claim::new(&id, &request.command, map));
        }
        (id, request)
    }

    #[inline]
    fn end_without_lane(&mut self, id: &ClientCommand) {
        self.without_lane -= 1;
        if !self.is_ordered {
            self.claims.retain(|claim| claim.number != id.number);
        }
    }

    /// The lane of a bucket that has commands.
    fn lane(&mut self, bucket: BucketId) -> &mut Lane {
        self.lanes.get_mut(&bucket).expect("a lane stays until its commands are answered")
    }

    /// Takes out the commands that have not begun, from the first on for which `is_first` holds.
    #[cold]
    fn take_from(&mut self, is_first: impl Fn(&Request) -> bool) -> Vec<Token> {
        let mut taken = Vec::new();
        for Lane { queue, .. } in self.lanes.values_mut() {
            let first = queue.iter().position(|it| is_first(&it.request)).unwrap_or(queue.len());
            taken.extend(queue.drain(first..).map(|it| it.request));
        }
        let first = self.waiting.iter().position(|it| !taken.is_empty() || is_first(it));
        taken.extend(self.waiting.drain(first.unwrap_or(self.waiting.len())..));
        self.lanes.retain(|_, lane| !lane.is_empty());
        self.waiting_bytes -= taken.iter().map(|it| it.command.payload().len()).sum::<usize>();
        taken.into_iter().map(|request| request.token).collect()
    }
}

/// The queue of a client's lane, or without a bucket its [`Pipeline::waiting`].
type QueueOf = (ClientId, Option<BucketId>);

/// The queues whose first commands may begin.
#[derive(Debug, Default)]
struct Due(VecDeque<QueueOf>);

impl Due {
    /// `is_listed` belongs to the queue, and keeps it from being listed twice.
    #[inline]
    fn add(&mut self, queue: QueueOf, is_listed: &mut bool) {
        if !mem::replace(is_listed, true) {
            self.0.push_back(queue);
        }
    }
}

/// When a command that was certainly not executed begins again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retry {
    /// At once, but not together with others.
    Alone,
    /// From this tick on.
    From(u64),
}

/// The commands of all clients of one core.
#[derive(Debug, Default)]
pub(in crate::core) struct Pipelines {
    /// By the client's number.
    list: Vec<Pipeline>,
    due: Due,
    /// The queues that are due with the next tick.
    delayed: Vec<QueueOf>,
    /// Bytes of the commands that came back in this tick, and wait for the next.
    returned_bytes: usize,
    /// Writes that have stopped their pipelines, until the driver takes them.
    stopped: Vec<Token>,
    /// The same for commands that stop them at their next write.
    refused: Vec<Token>,
    /// Writes of clients that were appended since the last drain.
    proposed: Vec<Token>,
}

impl Pipelines {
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
        self.list.resize_with(len, Pipeline::default);
    }

    /// The pipeline of a client that has sent a command.
    pub(in crate::core) fn get(&self, client: ClientId) -> &Pipeline {
        &self.list[client.0 as usize]
    }

    /// Has the scheduler look at a client's waiting commands in the next drain.
    #[inline]
    fn schedule(&mut self, client: ClientId) {
        self.due.add((client, None), &mut self.list[client.0 as usize].is_listed);
    }

    /// As [`Pipelines::schedule`], but only after the next tick.
    fn delay(&mut self, client: ClientId) {
        self.of(client).is_delayed = true;
        self.delayed.push((client, None));
    }

    /// Lets a command wait in its lane, in the order of their numbers.
    fn enqueue(&mut self, bucket: BucketId, command: Waiting) {
        let ClientCommand { client, number, .. } = command.id;
        let pipeline = &mut self.list[client.0 as usize];
        pipeline.waiting_bytes += command.request.command.payload().len();
        let Lane { queue, is_listed, .. } = pipeline.lanes.entry(bucket).or_default();
        match queue.back().is_none_or(|last| last.id.number < number) {
            true => queue.push_back(command),
            false => queue.insert(queue.partition_point(|it| it.id.number < number), command),
        }
        self.due.add((client, Some(bucket)), is_listed);
    }

    /// Lists the queues of a client whose gate has moved. The time at it counts for no deadline.
    pub(super) fn review(&mut self, client: ClientId, room: &Room) {
        let Some(pipeline) = self.list.get_mut(client.0 as usize) else { return };
        for (&bucket, lane) in &mut pipeline.lanes {
            let is_open = |first: &Waiting| !room.is_gated(client, first.id.token);
            if lane.queue.front().is_some_and(is_open) && !lane.is_listed {
                lane.retries_until = None;
                self.due.add((client, Some(bucket)), &mut lane.is_listed);
            }
        }
        if !pipeline.waiting.is_empty() && !pipeline.is_listed {
            pipeline.retries_until = None;
            self.schedule(client);
        }
    }

    /// Has the reads in flight in a client's lanes come back, unless they are executed already.
    pub(super) fn recall(&mut self, client: ClientId, now: u64, room: &mut Room) {
        for (&bucket, lane) in &mut self.of(client).lanes {
            if lane.recall(now) {
                room.recalled.insert((client, bucket));
            }
        }
    }

    pub(in crate::core) fn tick(&mut self) {
        self.resume();
        self.returned_bytes = 0;
    }

    /// Lists the queues that wait for the next tick.
    pub(in crate::core) fn resume(&mut self) {
        for &(client, _) in &self.delayed {
            self.list[client.0 as usize].is_delayed = false;
        }
        self.due.0.extend(self.delayed.drain(..));
    }

    /// Whether the lanes of all clients have ended.
    pub(in crate::core) fn have_no_lanes(&self) -> bool {
        self.list.iter().all(|pipeline| pipeline.lanes.is_empty())
    }

    /// Takes up the groups after the split. A lane may have commands of several from now on.
    pub(in crate::core) fn regroup(&mut self, map: &ClusterMap) {
        for pipeline in &mut self.list {
            pipeline.close_run();
            pipeline.written.regroup(map);
            pipeline.lanes.values_mut().for_each(Lane::make_serial);
        }
    }

    #[inline]
    pub(in crate::core) fn hand_out(&mut self, effects: &mut Effects) {
        hand_over(&mut self.proposed, &mut effects.proposed);
        hand_over(&mut self.stopped, &mut effects.stopped);
        hand_over(&mut self.refused, &mut effects.refused);
    }

    /// Whether the connection of a command is still open.
    #[inline]
    pub(in crate::core) fn is_current(&self, id: &ClientCommand) -> bool {
        self.get(id.client).generation == id.generation
    }

    /// Records the answer to such a command, and lists the queues that may have waited for it.
    fn answered(&mut self, id: &ClientCommand, outcome: &TaskOutcome) {
        let (client, pipeline) = (id.client, &mut self.list[id.client.0 as usize]);
        if let Some(bucket) = id.bucket {
            let Entry::Occupied(mut entry) = pipeline.lanes.entry(bucket) else {
                unreachable!("the command has begun")
            };
            let lane = entry.get_mut();
            lane.answered(id, outcome);
            if lane.is_empty() {
                entry.remove();
            } else if !lane.queue.is_empty() {
                self.due.add((client, Some(bucket)), &mut lane.is_listed);
            }
            if id.is_awaited {
                pipeline.fences.answered(id.number);
                while let Some(bucket) = pipeline.fences.next_released() {
                    self.due.add((client, Some(bucket)), &mut pipeline.lane(bucket).is_listed);
                }
            }
        } else {
            pipeline.end_without_lane(id);
            pipeline.retries_until.take_if(|_| !outcome.is_transient());
        }
        if !pipeline.waiting.is_empty() {
            self.due.add((client, None), &mut pipeline.is_listed);
        }
    }

    /// Counts a retry after a refusal, of a command with this deadline. Returns `false` if its time
    /// is over, or if too much has come back. `delayed_bytes` are those that wait for a tick.
    fn admit_retry(
        &mut self,
        id: &ClientCommand,
        deadline: u64,
        delayed_bytes: usize,
        now: u64,
    ) -> bool {
        let pipeline = &mut self.list[id.client.0 as usize];
        let retries_until = match id.bucket {
            Some(bucket) => &mut pipeline.lane(bucket).retries_until,
            None => &mut pipeline.retries_until,
        };
        let is_admitted = now < *retries_until.get_or_insert(deadline)
            && self.returned_bytes + delayed_bytes <= RETURNED_BYTES_MAX;
        if is_admitted {
            self.returned_bytes += delayed_bytes;
        }
        is_admitted
    }

    /// Puts a command that was certainly not executed back where it waited.
    fn take_back(&mut self, id: ClientCommand, request: Request, retry: Retry) {
        let (pipeline, is_alone) = (self.of(id.client), retry == Retry::Alone);
        if let Some(bucket) = id.bucket {
            pipeline.lane(bucket).came_back(id.access, retry);
            return self.enqueue(bucket, Waiting { id, request, is_fenced: false, is_alone });
        }
        // Nothing that conflicts with it has passed it.
        pipeline.end_without_lane(&id);
        pipeline.waiting_bytes += request.command.payload().len();
        pipeline.waiting.push_front(request);
        if is_alone { self.schedule(id.client) } else { self.delay(id.client) }
    }

    /// Drops the commands of a closed connection. Returns the generation of the client id that
    /// ends.
    pub(in crate::core) fn forget(&mut self, client: ClientId) -> u32 {
        let pipeline = self.of(client);
        let generation = pipeline.generation;
        *pipeline = Pipeline { generation: generation.wrapping_add(1), ..Pipeline::default() };
        generation
    }

    /// Whether all commands of a client are answered, and no answer waits for the disk.
    #[inline]
    pub(in crate::core) fn is_idle(&self, client: ClientId, durable: BatchSeq) -> bool {
        let pipeline = self.list.get(client.0 as usize);
        pipeline.is_none_or(|it| it.waiting.is_empty() && !it.is_busy() && it.unsynced <= durable)
    }

    pub(in crate::core) fn is_leaving(&self, client: ClientId) -> bool {
        self.list.get(client.0 as usize).is_some_and(|pipeline| pipeline.is_leaving)
    }

    /// Whether commands wait that may begin.
    pub(in crate::core) fn are_ready(&self) -> bool {
        !self.due.0.is_empty()
    }

    /// Commands of a client that have not begun.
    #[cfg(any(test, feature = "testing"))]
    pub(in crate::core) fn waiting_commands(&self, client: ClientId) -> usize {
        let Some(pipeline) = self.list.get(client.0 as usize) else { return 0 };
        pipeline.waiting.len() + pipeline.lanes.values().map(|it| it.queue.len()).sum::<usize>()
    }

    /// Bytes of the commands of a client that have not begun.
    #[inline]
    pub(in crate::core) fn waiting_bytes(&self, client: ClientId) -> usize {
        self.list.get(client.0 as usize).map_or(0, |pipeline| pipeline.waiting_bytes)
    }
}
