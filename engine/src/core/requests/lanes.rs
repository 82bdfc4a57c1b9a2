//! Per-client pipeline state: the unanswered commands of each client, in one *lane* per bucket.
//!
//! Lanes do not wait for each other. A script or a command on several buckets has no lane: it waits
//! until they are idle, and *claims* them until it is answered. While it waits, all later commands
//! do.
//!
//! Not here: how commands begin (`pipeline`).

use std::collections::VecDeque;

use ahash::RandomState;
use coracle_raft::Term;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;

use crate::command::properties::Growth::{
    Appends, AtFields, AtOffset, Never, Replaces, ToRegisters,
};
use crate::command::{Access, Command, HYPERLOGLOG_BYTES, VALUE_BYTES_MAX};
use crate::core::requests::claims::{Claim, Claims, Turn};
use crate::core::requests::keyspace::Written;
use crate::core::requests::push_order::{self, Deferred, NO_EPOCH, PushOrder};
use crate::request::room::Room;
use crate::request::{ClientCommand, TaskOutcome};
use crate::store::SHORT_BYTES;
use crate::{BucketId, ClientId, PipelineOrder, Request, Token, Unblock};

/// Bytes of refused commands that all clients may have waiting for the next tick. They count as
/// their clients' memory, and a driver can stop only what has not arrived yet.
const RETURNED_BYTES_MAX: usize = 16 << 20;
/// Bytes of replies that the commands in flight of one lane may be expected to have. The driver
/// reserves by what keys hold when a command arrives, and earlier commands can make them larger.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// When the next command of a lane may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum Order {
    /// Now: nothing of the lane is in flight.
    Free,
    /// Now, behind others that are in the log of this core.
    Follows,
    /// When more of the lane's commands are answered.
    Waits,
}

/// A command in a lane that has not begun, or is to begin again.
#[derive(Debug)]
pub(in crate::core) struct Waiting {
    pub(in crate::core) request: Request,
    /// Its place in the lane, from 1.
    number: u64,
    /// See [`push_order`].
    epoch: u64,
    /// It was a part of a mixed run that was refused, and joins no other.
    pub(super) is_alone: bool,
}

/// The unanswered commands of a client on one bucket.
#[derive(Debug, Default)]
pub(in crate::core) struct Lane {
    /// In the order of their numbers.
    pub(super) queue: VecDeque<Waiting>,
    /// Later commands that wait outside, see [`push_order`].
    deferred: u32,
    /// Commands in flight, and the reads among them.
    count: u32,
    reads: u32,
    /// The term in which this core took them as leader, if others may follow them.
    pub(in crate::core) led: Option<Term>,
    /// The longest value that they can leave, as far as it is made of their own bytes.
    pub(super) growth: Growth,
    /// What their replies may hold, with that growth.
    pub(super) reply_bytes: usize,
    last_number: u64,
    /// The last command that was answered, and may have been executed.
    last_done: u64,
    /// Commands have come back: nothing begins before all in flight have ended, nor before this
    /// tick.
    held_until: Option<u64>,
    /// The deadline of the first command that came back since one was executed. They share it, or a
    /// long queue would wait for one deadline after the other.
    retries_until: Option<u64>,
    /// It is in the list of lanes to look at.
    is_listed: bool,
}

/// An upper bound on the length that writes can give a value.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::core) struct Growth {
    /// The longest write that replaces a value.
    replaced_bytes: usize,
    /// All writes that add to one.
    added_bytes: usize,
}

impl Growth {
    /// Counts a command.
    pub(super) fn add(&mut self, command: &Command) {
        let bytes = command.payload().len();
        match command.op().properties().growth {
            _ if command.is_transaction() => self.added_bytes += bytes,
            Appends => self.added_bytes += bytes,
            AtOffset | AtFields => self.replaced_bytes = VALUE_BYTES_MAX,
            ToRegisters => self.replaced_bytes = self.replaced_bytes.max(HYPERLOGLOG_BYTES),
            Never | Replaces => self.replaced_bytes = self.replaced_bytes.max(bytes),
        }
    }

    pub(in crate::core) const fn bytes(self) -> usize {
        self.replaced_bytes + self.added_bytes
    }
}

impl Lane {
    /// `led` is the term in which this core would take the command as leader.
    pub(super) fn order(&self, access: Access, led: Option<Term>) -> Order {
        // Reads do not go through the log: one that waits could see a later write.
        let overtakes = self.reads > 0 && access == Access::Write;
        let are_here = led.is_some() && self.led == led;
        match self.count {
            _ if self.held_until.is_some() => Order::Waits,
            0 => Order::Free,
            _ if overtakes || !are_here || self.reply_bytes >= REPLY_BYTES_MAX => Order::Waits,
            _ => Order::Follows,
        }
    }

    /// Whether a write is in flight.
    pub(super) const fn is_writing(&self) -> bool {
        self.count > self.reads
    }

    /// The number of a new command.
    pub(super) const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Records that a command is in flight.
    pub(in crate::core) fn begin(&mut self, command: &Command, led: Option<Term>) {
        if self.count == 0 {
            (self.led, self.growth, self.reply_bytes) = (led, Growth::default(), 0);
        } else if self.growth.bytes() > SHORT_BYTES && command.view().returns_data() {
            self.reply_bytes += self.growth.bytes();
        }
        self.count += 1;
        self.reads += u32::from(command.access() == Access::Read);
        self.growth.add(command);
    }

    fn end(&mut self, access: Access) {
        self.count -= 1;
        self.reads -= u32::from(access == Access::Read);
    }

    /// Lets nothing begin before its reads in flight have ended. Returns whether it has any.
    pub(super) fn recall(&mut self, now: u64) -> bool {
        self.held_until = self.held_until.max((self.reads > 0).then_some(now));
        self.reads > 0
    }

    /// Whether it waits for commands in flight, because others have come back or were recalled.
    pub(super) const fn is_draining(&self) -> bool {
        self.count > 0 && self.held_until.is_some()
    }

    /// Lets commands that came back begin again, if their time has come.
    fn release(&mut self, tick: u64) {
        if self.count == 0 {
            self.held_until.take_if(|until| *until <= tick);
        }
    }

    /// Whether the first command came back, and a later one may have been executed meanwhile.
    pub(super) fn is_overtaken(&self) -> bool {
        self.held_until.is_none() && self.queue.front().is_some_and(|it| it.number < self.last_done)
    }
}

/// The unanswered commands of one client.
#[derive(Debug)]
pub(in crate::core) struct Pipeline {
    /// Distinguishes the connections that have had this client id.
    pub(in crate::core) generation: u32,
    pub(super) order: PipelineOrder,
    /// A command that waits for a claim, or to make one, and all that came after it.
    pub(super) behind: VecDeque<Request>,
    /// Bytes of these, and of the queues of the lanes.
    pub(in crate::core) waiting_bytes: usize,
    /// Only those with commands.
    pub(in crate::core) lanes: HashMap<BucketId, Lane, RandomState>,
    /// Of the commands without a lane that are in flight.
    pub(super) claims: Claims,
    pushes: PushOrder,
    /// The first of `behind` has come back, and waits for the next tick.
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
}

impl Pipeline {
    fn new(generation: u32, hasher: RandomState) -> Self {
        let lanes = HashMap::with_hasher(hasher);
        let (behind, claims, is_delayed, is_listed) =
            (VecDeque::new(), Claims::default(), false, false);
        Self {
            generation,
            order: PipelineOrder::Bucket,
            behind,
            waiting_bytes: 0,
            lanes,
            claims,
            pushes: PushOrder::default(),
            is_delayed,
            retries_until: None,
            is_listed,
            written: Written::default(),
            is_leaving: false,
            unblock: None,
        }
    }

    /// Takes out the first command of `behind`.
    pub(super) fn next_behind(&mut self, room: &Room) -> Option<Request> {
        self.behind.pop_front_if(|it| !self.is_delayed && !room.is_gated(it.client, it.token))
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
        let epoch = self.pushes.count(bucket, request);
        ClientCommand {
            epoch,
            ..ClientCommand::new(request, self.generation, Some(bucket), number)
        }
    }

    /// When a command without a lane may begin. With `may_follow`, it can share a queue.
    pub(super) fn turn(&self, request: &Request, claim: &Claim, may_follow: bool) -> Turn {
        let is_push = push_order::is_push(request);
        let are_idle = match claim {
            Claim::All => self.lanes.is_empty(),
            Claim::Buckets(buckets) => !buckets.iter().any(|it| self.lanes.contains_key(it)),
        };
        match are_idle && (!is_push || self.pushes.is_idle()) {
            true => self.claims.turn(claim, is_push, may_follow),
            false => Turn::Later,
        }
    }

    /// A command that was taken out of `behind` is in flight from now on.
    pub(super) fn claim(&mut self, request: &Request, claim: Claim) -> ClientCommand {
        self.claims.add(request.token, claim, push_order::is_awaited(request));
        self.waiting_bytes -= request.command.payload().len();
        ClientCommand::new(request, self.generation, None, 0)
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
        let id = ClientCommand::new(&request, self.generation, Some(bucket), number);
        (ClientCommand { epoch, ..id }, request)
    }
}

impl ClientCommand {
    pub(in crate::core) const fn new(
        request: &Request,
        generation: u32,
        bucket: Option<BucketId>,
        number: u64,
    ) -> Self {
        let (client, token, access) = (request.client, request.token, request.command.access());
        Self { client, generation, token, access, bucket, number, epoch: NO_EPOCH }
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
    hasher: RandomState,
}

impl Pipelines {
    pub(in crate::core) const fn new(hasher: RandomState) -> Self {
        Self {
            list: Vec::new(),
            ready: Vec::new(),
            delayed: Vec::new(),
            returned_bytes: 0,
            stopped: Vec::new(),
            hasher,
        }
    }

    pub(in crate::core) fn of(&mut self, client: ClientId) -> &mut Pipeline {
        let index = client.0 as usize;
        if index >= self.list.len() {
            let new = || Pipeline::new(0, self.hasher.clone());
            self.list.resize_with(index + 1, new);
        }
        &mut self.list[index]
    }

    pub(super) fn lane(&self, client: ClientId, bucket: BucketId) -> Option<&Lane> {
        self.list.get(client.0 as usize)?.lanes.get(&bucket)
    }

    /// Puts a command at the end of its lane. The caller counts its bytes.
    pub(in crate::core) fn push(&mut self, bucket: BucketId, request: Request) {
        let pipeline = self.of(request.client);
        if pipeline.must_defer(bucket, &request) {
            pipeline.lanes.entry(bucket).or_default().deferred += 1;
            return pipeline.pushes.defer(bucket, request);
        }
        let epoch = pipeline.pushes.count(bucket, &request);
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

    /// Records the answer to a command. Returns whether its client still waits for it.
    pub(in crate::core) fn answered(
        &mut self,
        command: &ClientCommand,
        outcome: &TaskOutcome,
    ) -> bool {
        let pipeline = &mut self.list[command.client.0 as usize];
        if pipeline.generation != command.generation {
            return false;
        }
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
            pipeline.claims.end(command.token);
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
        true
    }

    /// Puts a command that was certainly not executed back where it waited. Returns `false` if it
    /// is to be answered instead: its time is over, its client is gone, or too much has come back.
    pub(super) fn take_back(
        &mut self,
        command: &ClientCommand,
        request: Request,
        retry: Retry,
        now: u64,
    ) -> bool {
        let pipeline = &mut self.list[command.client.0 as usize];
        if pipeline.generation != command.generation {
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
            pipeline.claims.end(command.token);
            pipeline.behind.push_front(request);
            pipeline.is_delayed = true;
            self.delayed.push((command.client, None));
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
        let hasher = self.hasher.clone();
        let pipeline = self.of(client);
        let generation = pipeline.generation;
        *pipeline = Pipeline::new(generation.wrapping_add(1), hasher);
        generation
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
