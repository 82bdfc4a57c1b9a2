//! Commands of one client on one bucket take effect in their order, as with Redis.
//!
//! Waiting for each answer before the next command begins would be enough. Where this core leads
//! the bucket's group, commands overlap: they are in its log in their order. That ends with its
//! leadership, for then commands find their new way one by one: one that follows another is not
//! executed elsewhere, but refused. To another leader, those that wait go together, see
//! [`super::forwarded_batch`].

use std::collections::VecDeque;

use ahash::RandomState;
use coracle_raft::Term;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;

use crate::command::{Access, Command};
use crate::core::Core;
use crate::planted::{Bug, planted};
use crate::request::{ClientCommand, Origin, Task};
use crate::sorted::SortedMap;
use crate::{BucketId, ClientId, ReadMode, Request, SlotId, Via};

/// Commands on one bucket that begin together.
const TOGETHER_MAX: usize = 128;
/// Bytes of them, unless one alone has more.
const TOGETHER_BYTES_MAX: usize = 256 << 10;

/// The unanswered commands of a client on one bucket.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    count: u32,
    reads: u32,
    /// The term in which this core took them as leader, if it did.
    led: Option<Term>,
}

/// When the next command of a client may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    /// Now: no unanswered command of the client concerns its bucket.
    Free,
    /// Now, behind others that are in the log of this core.
    Follows,
    /// When more of the client's commands are answered.
    Waits,
}

/// The commands of one client that are not answered.
#[derive(Debug)]
struct Pipeline {
    /// Tells apart the connections that had this number.
    life: u32,
    /// Not begun.
    waiting: VecDeque<Request>,
    /// Bytes of them.
    waiting_bytes: usize,
    in_flight: HashMap<BucketId, InFlight, RandomState>,
    /// Those that concern all buckets.
    spanning: u32,
    /// It is in the list of pipelines to look at.
    is_listed: bool,
}

impl Pipeline {
    fn new(life: u32, hasher: RandomState) -> Self {
        Self {
            life,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            in_flight: HashMap::with_hasher(hasher),
            spanning: 0,
            is_listed: false,
        }
    }

    /// `bucket` is `None` for commands that concern all of them; `led` is the term in which this
    /// core would take the command as leader.
    fn order(&self, access: Access, bucket: Option<BucketId>, led: Option<Term>) -> Order {
        if self.spanning > 0 || (bucket.is_none() && !self.in_flight.is_empty()) {
            return Order::Waits;
        }
        let Some(before) = bucket.and_then(|bucket| self.in_flight.get(&bucket)) else {
            return Order::Free;
        };
        // Reads do not go through the log: one that waits could see a later write.
        let overtakes = before.reads > 0 && access == Access::Write;
        let are_here = led.is_some() && before.led == led;
        if overtakes || !are_here { Order::Waits } else { Order::Follows }
    }

    fn begin(&mut self, access: Access, bucket: Option<BucketId>, led: Option<Term>) {
        let Some(bucket) = bucket else {
            self.spanning += 1;
            return;
        };
        let none = InFlight { count: 0, reads: 0, led };
        let in_flight = self.in_flight.entry(bucket).or_insert(none);
        in_flight.count += 1;
        in_flight.reads += u32::from(access == Access::Read);
    }

    fn end(&mut self, access: Access, bucket: Option<BucketId>) {
        let Some(bucket) = bucket else {
            self.spanning -= 1;
            return;
        };
        let Entry::Occupied(mut entry) = self.in_flight.entry(bucket) else {
            unreachable!("the command has begun")
        };
        let in_flight = entry.get_mut();
        in_flight.count -= 1;
        in_flight.reads -= u32::from(access == Access::Read);
        if in_flight.count == 0 {
            entry.remove();
        }
    }
}

/// The commands of all clients of one core.
#[derive(Debug)]
pub(super) struct Pipelines {
    /// By the client's number.
    list: Vec<Pipeline>,
    /// Clients with commands that may begin.
    ready: Vec<ClientId>,
    hasher: RandomState,
}

impl Pipelines {
    pub(super) const fn new(hasher: RandomState) -> Self {
        Self { list: Vec::new(), ready: Vec::new(), hasher }
    }

    fn of(&mut self, client: ClientId) -> &mut Pipeline {
        let index = client.0 as usize;
        if index >= self.list.len() {
            let new = || Pipeline::new(0, self.hasher.clone());
            self.list.resize_with(index + 1, new);
        }
        &mut self.list[index]
    }

    fn push(&mut self, request: Request) {
        let client = request.client;
        let pipeline = self.of(client);
        pipeline.waiting_bytes += request.command.payload().len();
        pipeline.waiting.push_back(request);
        self.look_at(client);
    }

    fn look_at(&mut self, client: ClientId) {
        if !std::mem::replace(&mut self.of(client).is_listed, true) {
            self.ready.push(client);
        }
    }

    /// A command is answered. Returns whether its client still waits for that.
    pub(super) fn answered(&mut self, command: &ClientCommand) -> bool {
        let pipeline = self.of(command.client);
        if pipeline.life != command.life {
            return false;
        }
        pipeline.end(command.access, command.bucket);
        if !pipeline.waiting.is_empty() {
            self.look_at(command.client);
        }
        true
    }

    /// Forgets the commands of a connection that is gone. Returns which life of the number ends.
    pub(super) fn forget(&mut self, client: ClientId) -> u32 {
        let hasher = self.hasher.clone();
        let pipeline = self.of(client);
        let (life, is_listed) = (pipeline.life, pipeline.is_listed);
        *pipeline = Pipeline { is_listed, ..Pipeline::new(life.wrapping_add(1), hasher) };
        life
    }

    /// Whether commands wait that may begin.
    pub(super) fn are_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Commands of a client that have not begun.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn waiting_commands(&self, client: ClientId) -> usize {
        self.list.get(client.0 as usize).map_or(0, |pipeline| pipeline.waiting.len())
    }

    /// Bytes of the commands of a client that have not begun.
    pub(super) fn waiting_bytes(&self, client: ClientId) -> usize {
        self.list.get(client.0 as usize).map_or(0, |pipeline| pipeline.waiting_bytes)
    }
}

/// The commands on one bucket that begin together.
struct Together {
    access: Access,
    /// There is one, and must be no other.
    is_single: bool,
    count: usize,
    bytes: usize,
}

/// A command that may begin.
struct Ready {
    request: Request,
    order: Order,
    /// It goes to another node, maybe with others.
    is_forwarded: bool,
}

impl Core {
    /// A client's command: begins it, or keeps it until those before it are answered, or until it
    /// is known which of those behind it go with it.
    pub(super) fn request(&mut self, mut request: Request) {
        self.ctx.counters.commands += 1;
        if request.command.slot() == SlotId::CONTROLLER {
            // It has no slot that a client could be redirected to.
            request.via = Via::Plain;
        }
        let command = &request.command;
        let (bucket, led) = (self.bucket_of(command), self.led_term(command));
        let is_forwarded = request.via == Via::Plain && bucket.is_some() && led.is_none();
        let pipeline = self.pipelines.of(request.client);
        if !is_forwarded && pipeline.waiting.is_empty() {
            let order = pipeline.order(command.access(), bucket, led);
            if order != Order::Waits {
                return self.begin(request, order, bucket, led);
            }
        }
        self.pipelines.push(request);
    }

    /// Begins the commands that need not wait any more.
    pub(super) fn advance_clients(&mut self) {
        for client in std::mem::take(&mut self.pipelines.ready) {
            self.pipelines.of(client).is_listed = false;
            loop {
                let ready = self.take_ready(client);
                if ready.is_empty() {
                    break;
                }
                self.begin_together(ready);
            }
        }
    }

    /// Takes out the first commands that wait and may begin now, all of them together.
    fn take_ready(&mut self, client: ClientId) -> Vec<Ready> {
        let mut orders: Vec<(Order, bool)> = Vec::new();
        let mut buckets: SortedMap<BucketId, Together> = SortedMap::new();
        // Not `of`, which may change the list.
        let Some(pipeline) = self.pipelines.list.get(client.0 as usize) else {
            return Vec::new();
        };
        for Request { via, read_mode, command, .. } in &pipeline.waiting {
            let (access, led) = (command.access(), self.led_term(command));
            let Some(bucket) = self.bucket_of(command) else {
                let order = pipeline.order(access, None, led);
                if orders.is_empty() && order != Order::Waits {
                    orders.push((order, false));
                }
                break;
            };
            // Others are answered with where the leader is, or read here.
            let is_for_leader = led.is_some()
                || (*via == Via::Plain
                    && (access == Access::Write || *read_mode == ReadMode::Leader));
            let is_single = command.is_transaction()
                || command.needs_coordinator()
                || command.changes_and_shows()
                || !is_for_leader
                || self.ctx.version_refusal(command).is_some();
            let is_forwarded = *via == Via::Plain && led.is_none();
            let bytes = command.payload().len();
            if let Some(before) = buckets.get_mut(&bucket) {
                let joins = before.access == access && !before.is_single && !is_single;
                (before.count, before.bytes) = (before.count + 1, before.bytes + bytes);
                if !joins || before.count > TOGETHER_MAX || before.bytes > TOGETHER_BYTES_MAX {
                    break;
                }
                orders.push((Order::Follows, is_forwarded));
                continue;
            }
            let order = pipeline.order(access, Some(bucket), led);
            if order == Order::Waits {
                break;
            }
            buckets.insert(bucket, Together { access, is_single, count: 1, bytes });
            orders.push((order, is_forwarded));
        }
        let pipeline = self.pipelines.of(client);
        let ready = pipeline.waiting.drain(..orders.len()).zip(orders);
        let ready = ready.map(|(request, (order, is_forwarded))| {
            pipeline.waiting_bytes -= request.command.payload().len();
            Ready { request, order, is_forwarded }
        });
        ready.collect()
    }

    /// Those on one bucket that another node leads go there as one.
    fn begin_together(&mut self, commands: Vec<Ready>) {
        let is_alone = commands.len() == 1;
        let mut batches: SortedMap<BucketId, Vec<Request>> = SortedMap::new();
        for Ready { request, order, is_forwarded } in commands {
            let bucket = self.bucket_of(&request.command);
            match bucket.filter(|_| is_forwarded && !is_alone) {
                None => self.begin_one(request, order),
                Some(_) if planted(Bug::RunScattered) => self.begin_one(request, Order::Free),
                Some(bucket) => batches.get_or_default(bucket).push(request),
            }
        }
        for (bucket, mut batch) in batches {
            if batch.len() == 1 {
                self.begin_one(batch.remove(0), Order::Free);
                continue;
            }
            let at = batch[0].at;
            let steps = batch.into_iter().map(|request| {
                let led = self.led_term(&request.command);
                let origin = self.note_begun(&request, Some(bucket), led);
                (origin, request.command)
            });
            let steps = steps.collect();
            let task = self.forwarded_batches.send(at, steps, self.ctx.deadline());
            self.route(task);
        }
    }

    fn begin_one(&mut self, request: Request, order: Order) {
        let (bucket, led) = (self.bucket_of(&request.command), self.led_term(&request.command));
        self.begin(request, order, bucket, led);
    }

    fn begin(
        &mut self,
        request: Request,
        order: Order,
        bucket: Option<BucketId>,
        led: Option<Term>,
    ) {
        let origin = self.note_begun(&request, bucket, led);
        let Request { via, read_mode, at, command, .. } = request;
        if command.spans_groups() {
            let step = self.keyspace.take(&mut self.ctx, origin, via, at, &command);
            return self.go_on(step);
        }
        let mut task = Task::new(origin, command, at, self.ctx.deadline());
        (task.via, task.read_mode, task.follows) = (via, read_mode, order == Order::Follows);
        if task.command.needs_coordinator() || bucket.is_none() {
            return self.coordinate(task);
        }
        self.route(task);
    }

    /// A command begins: it is in flight until it is answered.
    fn note_begun(
        &mut self,
        request: &Request,
        bucket: Option<BucketId>,
        led: Option<Term>,
    ) -> Origin {
        let (client, token, access) = (request.client, request.token, request.command.access());
        let pipeline = self.pipelines.of(client);
        pipeline.begin(access, bucket, led);
        Origin::Client(ClientCommand { client, life: pipeline.life, token, access, bucket })
    }

    /// `None` for a command that concerns several buckets, or all.
    fn bucket_of(&self, command: &Command) -> Option<BucketId> {
        let is_in_one = !command.spans_groups() && !self.ctx.spans_buckets(command);
        is_in_one.then(|| self.ctx.config.map.bucket_of(command.slot()))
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
