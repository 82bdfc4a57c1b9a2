//! The event loop of one core: completions in, one engine turn, operations out. It is the whole
//! data path of the core; it never blocks except to wait for the ring.
//!
//! A turn: take what has arrived (bounded) → step the engine → one log batch for all groups →
//! submit the log write, frames for peers and replies for clients together.

mod arrivals;
mod clock_warnings;
mod cluster;
mod copies;
mod effects;
mod failover;
mod held_clients;
mod mail;
mod mailbox;
mod memory;
mod shutdown;
mod slowness;
mod unknown_entries;

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_engine::{Core, CoreAddr, Drain, Effects, Input, WallMillis};
use coracle_ring::{Event, ListenerId, Ring, SocketId};
use coracle_setup::fatal::{Exit, Fatal};

use self::clock_warnings::ClockWarnings;
use self::copies::LeaseView;
use self::held_clients::HeldClients;
use self::memory::CoreMemory;
use self::shutdown::Shutdown;
use self::slowness::Slowness;
use self::unknown_entries::UnknownEntries;
use crate::clients::tracking::table::Tracking;
use crate::clients::{self, Changes, Clients, Feeds, KeyStats, Meter, Monitors, PubSub};
use crate::clock::Reading;
use crate::copies::Keeper;
use crate::peers::{self, Peers};
use crate::ring_key::{Kind, split};
use crate::scripts::on_core::CoreInterpreter;
use crate::scripts::{Done, TaskQueue};
use crate::shared::{Phase, Service, Shared};
use crate::storage::Storage;
use crate::tls::Handshaker;
use crate::write_trace::{Stage, WriteTrace};

pub(crate) use self::mailbox::{Mailbox, Mailboxes};

/// Completions taken before the engine's effects are handed out: the disk and the peers work on
/// the first part of a large turn while the second is decoded.
const EVENTS_TURN_MAX: usize = 16;
/// Results of scripts taken in one turn.
const SCRIPT_RESULTS_TURN_MAX: usize = 256;
/// Pause between turns in which nothing is to be done except dropping flushed keys: other processes
/// on the CPU get most of it.
const DROP_PAUSE: Duration = Duration::from_micros(400);

/// One core's loop and everything it owns.
pub(crate) struct EventLoop {
    me: CoreAddr,
    ring: Ring,
    core: Core,
    storage: Storage,
    clients: Clients,
    held_clients: HeldClients,
    changes: Changes,
    lease: LeaseView,
    /// Only on the core that would hold the controller.
    keeper: Option<Keeper>,
    pubsub: PubSub,
    monitors: Monitors,
    key_stats: KeyStats,
    feeds: Feeds,
    tracking: Tracking,
    peers: Peers,
    mailboxes: Mailboxes,
    handshaker: Handshaker,
    script_tasks: TaskQueue,
    interpreter: CoreInterpreter,
    listeners: Vec<ListenerId>,
    shared: Arc<Shared>,
    tick: Duration,
    ticks: u64,
    /// More work is known to wait than this turn took: do not sleep before the next.
    again: bool,
    /// Some mail of the last turn has not fitted into its mailbox.
    has_overflow: bool,
    memory: CoreMemory,
    shutdown: Shutdown,
    slowness: Slowness,
    /// As of the last tick.
    service: Service,
    clock_warnings: ClockWarnings,
    unknown_entries: UnknownEntries,
    trace: WriteTrace,
    meter: Rc<Meter>,
}

impl EventLoop {
    /// The loop of a core that has recovered and is ready to serve.
    pub(crate) fn new(
        ring: Ring,
        core: Core,
        storage: Storage,
        peers: Peers,
        mailboxes: Mailboxes,
        listeners: Vec<ListenerId>,
        shared: Arc<Shared>,
    ) -> Self {
        let config = &shared.config;
        let meter = Rc::new(Meter::new(Arc::clone(&shared.timings), core.config().addr.core));
        let offload = shared.offload.handle(ring.waker());
        Self {
            me: core.config().addr,
            handshaker: Handshaker::new(Arc::clone(&shared.handshakes), ring.waker()),
            script_tasks: shared.scripts.task_queue(ring.waker()),
            interpreter: CoreInterpreter::new(&shared.scripts, &shared.users),
            pubsub: PubSub::new(core.config().addr, &shared, &core.config().map),
            keeper: core.config().is_controller_core().then(|| Keeper::new(&core, config)),
            feeds: Feeds::new(config.values().raft_tick_ms),
            tracking: Tracking::new(config.client_memory_per_core_bytes() / 4),
            ring,
            core,
            storage,
            clients: Clients::new(
                config.client_memory_per_core_bytes(),
                Rc::clone(&meter),
                offload,
            ),
            held_clients: HeldClients::default(),
            changes: Changes::default(),
            lease: LeaseView::default(),
            monitors: Monitors::default(),
            key_stats: KeyStats::default(),
            meter,
            peers,
            mailboxes,
            listeners,
            tick: Duration::from_millis(u64::from(config.values().raft_tick_ms)),
            ticks: 0,
            shared,

            again: false,
            has_overflow: false,
            memory: CoreMemory::default(),
            shutdown: Shutdown::default(),
            slowness: Slowness::default(),
            service: Service::default(),
            clock_warnings: ClockWarnings::default(),
            unknown_entries: UnknownEntries::default(),
            trace: WriteTrace::new(Instant::now()),
        }
    }

    /// Runs until the node stops or the core cannot go on.
    pub(crate) fn run(&mut self) -> Result<(), Fatal> {
        let (mut events, mut effects) = (Vec::new(), Effects::default());
        let mut next_tick = Instant::now() + self.tick;
        loop {
            self.wait(next_tick, &mut events)?;
            let reading = self.read_clocks();
            let mut now = reading.wall();
            self.follow_layout()?;
            self.follow_copies(&reading);
            let mut count = 0;
            for event in events.drain(..) {
                if count == EVENTS_TURN_MAX {
                    self.act(now, &mut effects);
                    count = 0;
                }
                // A completed send gives the engine nothing to do.
                count += usize::from(!matches!(event, Event::Sent { .. }));
                self.event(event, now)?;
            }
            self.take_mail(&mut now)?;
            self.take_arrivals(now)?;
            self.take_script_results(now);
            self.clients.take_finished();
            self.storage.background_done(&mut self.ring, &mut self.core)?;
            self.with_peers(Peers::take_finished)?;
            let instant = Instant::now();
            if instant >= next_tick {
                // Missed ticks are not made up for: for this node that time did not pass.
                next_tick = instant + self.tick;
                self.tick_copies(now)?;
                self.with_peers(Peers::tick_conflicts)?;
                now = self.on_tick();
            }
            self.act(now, &mut effects);
            if self.shared.stop.phase() == Phase::Stopping
                && self.finish_clients()
                && self.shorten_next_start()
            {
                return self.storage.stop(&mut self.ring, &mut self.core);
            }
            if self.storage.driver.wal().is_latched() {
                return Err(Fatal::new(Exit::DiskError, "the log failed", "see the log lines", ""));
            }
        }
    }

    /// Gives the engine the time, which `TIME` is to show as well.
    fn read_clocks(&mut self) -> Reading {
        let now = Reading::now();
        self.core.read_clocks(now.boot_ms(), now.wall());
        now
    }

    #[inline]
    fn follow_layout(&mut self) -> Result<(), Fatal> {
        if self.shared.layouts.number() <= self.core.config().map.number() {
            return Ok(());
        }
        let map = self.shared.layouts.current();
        self.core.handle(Input::Layout(Arc::clone(&map)));
        self.pubsub.follow(&map);
        if map.configuration().loading.is_some() {
            self.clients.disconnect_blocked(&mut self.core);
        }
        self.with_peers(|peers, context| peers.follow(map, context))
    }

    /// Submits what is queued, and sleeps until there is something to do.
    fn wait(&mut self, next_tick: Instant, events: &mut Vec<Event>) -> Result<(), Fatal> {
        let before = Instant::now();
        let timeout = self.timeout(before, next_tick);
        self.ring.wait(Some(timeout), events).map_err(Fatal::ring)?;
        // Other cores may have taken or freed memory while this one slept.
        self.core.share_memory(self.shared.memory.data());
        let now = Instant::now();
        self.trace.begin_turn(now);
        self.meter.set_time(now);
        if events.is_empty()
            && !timeout.is_zero()
            && let Some(late) = now.checked_duration_since(before + timeout)
        {
            self.trace.samples.add(Stage::WakeUp, late);
        }
        Ok(())
    }

    fn timeout(&self, now: Instant, next_tick: Instant) -> Duration {
        if self.again || self.core.has_pending(Drain::Urgent) {
            return Duration::ZERO;
        }
        let mut deadline =
            self.storage.wake_at(&self.core).map_or(next_tick, |at| at.min(next_tick));
        if self.core.is_dropping() {
            deadline = deadline.min(now + DROP_PAUSE);
        }
        deadline.saturating_duration_since(now)
    }

    fn event(&mut self, event: Event, now: WallMillis) -> Result<(), Fatal> {
        match event {
            Event::Accepted { key, fd } => self.deal(split(key).0, fd, now)?,
            Event::AcceptFailed { key, error, .. } => {
                let kind = split(key).0;
                let core = self.me.core.0;
                tracing::warn!(target: "net", core, ?kind, %error, "accept failed");
            }
            Event::Received { socket, key, data } => match split(key) {
                (Kind::Client, index) => self.with_clients(now, |clients, _, context| {
                    clients.received(index, &data, context);
                }),
                (Kind::PeerIn, index) => self.with_peers(|peers, context| {
                    peers.received_inbound(index, socket, &data, context)
                })?,
                (Kind::PeerOut, index) => self.with_peers(|peers, context| {
                    peers.received_outbound(index, socket, &data, context)
                })?,
                _ => {}
            },
            Event::ReceiveClosed { socket, key, result } => match split(key) {
                (Kind::Client, index) => self.clients.ended(index, result.is_ok(), &mut self.core),
                _ => self.peer_ended(socket, key),
            },
            Event::SendFailed { socket, key, bytes, chunks, .. } => match split(key) {
                (Kind::Client, index) => {
                    self.clients.send_failed(
                        index,
                        (bytes, chunks),
                        &mut self.ring,
                        &mut self.core,
                    );
                }
                _ => self.peer_ended(socket, key),
            },
            Event::Sent { socket, key, chunks, .. } => match split(key) {
                (Kind::Client, index) => {
                    self.trace.sent(index);
                    self.clients.sent(index, chunks, &mut self.ring, &mut self.core);
                }
                (Kind::PeerOut, index) => self.peers.sent(index, socket, chunks, &mut self.ring),
                // The ring sends only refusals there.
                (Kind::PeerIn, _) => self.ring.close(socket),
                _ => {}
            },
            Event::Connected { key, result } => {
                self.with_peers(|peers, context| peers.connected(split(key).1, result, context));
            }
            Event::Written { key, result, buf } => {
                let (ring, core) = (&mut self.ring, &mut self.core);
                let durable = self.storage.written(key, result, buf, ring, core)?;
                self.trace.samples.add(Stage::LogWrite, self.storage.driver.last_write_time());
                self.meter.log_written(self.storage.driver.last_write_time());
                durable.into_iter().for_each(|batch| self.trace.durable(batch));
            }
            Event::Read { key, result, buf } => {
                self.storage.read_done(key, result, buf, &mut self.ring, &mut self.core);
            }
            Event::Closed { key, .. } => {
                if let (Kind::Client, index) = split(key) {
                    self.clients.closed(index);
                }
            }
            Event::Woken => {}
        }
        Ok(())
    }

    fn peer_ended(&mut self, socket: SocketId, key: u64) {
        self.with_peers(|peers, context| match split(key) {
            (Kind::PeerIn, index) => peers.inbound_ended(index, socket, context),
            (Kind::PeerOut, index) => peers.outbound_ended(index, socket, context),
            _ => {}
        });
    }

    /// Delivers the messages that have arrived, and queues the frames of the broadcast.
    fn run_pubsub(&mut self, now: WallMillis) {
        let mut concerns_lease = false;
        for (from, frame) in self.peers.take_broadcasts() {
            let keeper = self.keeper.as_mut();
            if keeper.is_some_and(|it| it.receive(from, &frame, &self.shared.copies)) {
                concerns_lease = true;
            } else if !self.monitors.receive(from, &frame) {
                self.pubsub.receive(from, frame);
            }
        }
        if concerns_lease {
            self.answer_asks();
        }
        // Before a poll is answered, because `MONITOR` may return then.
        self.interpreter.set_traced(self.monitors.recorder.is_on(), &self.shared.scripts);
        self.with_clients(now, |clients, ring, context| {
            clients.run_pubsub(ring, context);
            clients.run_key_events(ring, context);
        });
        if !self.pubsub.has_work() && !self.monitors.has_sends() {
            return;
        }
        if self.pubsub.take_pause_news() {
            self.renew_lease(false);
        }
        for (to, frame) in self.pubsub.take_sends().chain(self.monitors.take_sends()) {
            if to.node == self.me.node {
                self.mailboxes.push(to, frame);
            } else {
                self.peers.push(to, frame);
            }
        }
    }

    /// Calls `act` with the client connections and their context.
    fn with_clients<T>(
        &mut self,
        now: WallMillis,
        act: impl FnOnce(&mut Clients, &mut Ring, &mut clients::Context<'_>) -> T,
    ) -> T {
        let (core, peers, shared) = (&mut self.core, &self.peers, &*self.shared);
        let (trace, script_tasks) = (&mut self.trace, &mut self.script_tasks);
        let (me, pubsub, changes) = (self.me, &mut self.pubsub, &mut self.changes);
        let mut context = clients::Context {
            monitors: &mut self.monitors,
            key_stats: &mut self.key_stats,
            core,
            me,
            peers,
            pubsub,
            feeds: &mut self.feeds,
            tracking: &mut self.tracking,
            shared,
            trace,
            script_tasks,
            changes,
            freshness: self.lease.freshness,
            now,
        };
        act(&mut self.clients, &mut self.ring, &mut context)
    }

    /// Calls `act` with the peer links and their context.
    fn with_peers<T>(&mut self, act: impl FnOnce(&mut Peers, &mut peers::Context<'_>) -> T) -> T {
        let (ring, core, shared) = (&mut self.ring, &mut self.core, &*self.shared);
        let handshaker = &self.handshaker;
        act(&mut self.peers, &mut peers::Context { ring, core, shared, handshaker })
    }

    /// Takes the results of the script workers.
    fn take_script_results(&mut self, now: WallMillis) {
        for count in 0..SCRIPT_RESULTS_TURN_MAX {
            match self.script_tasks.pop() {
                Some(Done::Job(done)) => self.core.handle(Input::JobDone(done)),
                Some(Done::Reply(token, reply)) => self.with_clients(now, |clients, _, context| {
                    clients.script_loaded(token, reply, context);
                }),
                Some(Done::Described(token, result)) => {
                    self.with_clients(now, |clients, _, context| {
                        clients.libraries_described(token, result, context);
                    });
                }
                Some(Done::Prepared(it)) => self.interpreter.take(it, &mut self.script_tasks),
                None if count == 0 => return,
                None => return self.script_tasks.check_waiters(&mut self.core),
            }
        }
        self.again = true;
    }

    /// Returns the time that the engine has afterwards.
    fn on_tick(&mut self) -> WallMillis {
        self.ticks += 1;
        let freshness = self.lease.freshness;
        failover::tick(self.ticks, freshness, &mut self.core, &self.clients, &self.shared);
        cluster::tick(&mut self.core, &self.shared);
        // The core compares the two clocks, and the turn may have stalled since they were read.
        let reading = self.read_clocks();
        let (now, at) = (reading.wall(), reading.wall_at_boot_ms());
        self.core.handle(Input::Tick { at });
        self.shared.failover.publish_tick(&self.core);
        self.with_peers(Peers::tick);
        self.slowness.tick(&mut self.core);
        let is_slow = |it: CoreAddr| it.node != self.me.node && self.core.is_slow(it.node);
        self.pubsub.tick(|core| self.peers.reaches(core), is_slow);
        self.pubsub.tick_sharing(self.me.core.0 == 0, &self.shared);
        self.storage.tick(
            &mut self.core,
            &self.shared.config,
            self.shared.settings.maxdisk_bytes(),
        );
        self.reserve_files(now);
        self.with_clients(now, Clients::tick);
        self.script_tasks.check_waiters(&mut self.core);
        self.key_stats.tick();
        self.meter.tick(self.shared.config.values().raft_tick_ms);
        // This goes on while the node stops: other nodes may hand leaderships back meanwhile.
        if self.shared.stop.phase() != Phase::Serving {
            self.prepare_stop();
        }
        if self.me.core.0 == 0 {
            let (clocks, delay_ms) = (self.core.wall_clocks(), self.core.wall_clocks_delay_ms());
            self.clock_warnings.tick(&clocks, delay_ms, Instant::now());
        }
        self.unknown_entries.tick(&self.core);
        let (mut clients, disk) =
            (self.clients.usage(&self.pubsub), self.storage.driver.disk_use());
        clients.bytes += self.monitors.bytes() + self.core.withheld_bytes() as u64;
        clients.tracking = self.tracking.usage();
        clients.journal_bytes = self.core.journal_bytes() as u64;
        self.shared.publish(self.me.core, &self.core, self.clients.open(), clients, disk);
        self.service = self
            .shared
            .publish_service(&mut self.core, self.peers.forks(), |addr| self.peers.reaches(addr));
        let is_unfit = self.service.is_stranded || self.service.is_partitioned;
        if is_unfit && self.shared.config.sentinel_port().is_some() {
            self.with_clients(now, Clients::close_waiting);
        }
        self.shared.publish_times(self.me.core, &mut self.trace.samples);
        let client_bytes = self.clients.budget_used() + self.monitors.bytes();
        let client_bytes_max = self.memory.tick(&mut self.core, client_bytes, &self.shared);
        self.clients.set_memory_max(
            client_bytes_max
                .saturating_sub(self.monitors.bytes() as usize)
                .max(client_bytes_max / 2),
        );
        now
    }

    /// Hands over leaderships, and ends pops.
    fn prepare_stop(&mut self) {
        if self.shutdown.has_resigned(self.core.resign()) {
            self.shared.stop.resigned(self.me.core);
        }
        let have_ended =
            self.clients.end_pops(&mut self.core, self.shared.config.values().raft_tick_ms);
        self.shared.stop.note_pops(self.me.core, have_ended);
        if have_ended && is_planted!("each-core-stops-by-itself") {
            self.finish_clients();
        }
    }

    /// One turn of a graceful shutdown. Returns whether the core has finished with its clients.
    fn finish_clients(&mut self) -> bool {
        if self.shutdown.start_last_replies() {
            for listener in self.listeners.drain(..) {
                self.ring.stop_listening(listener);
            }
            self.clients.finish(&self.ring);
            self.again = true;
        }
        self.clients.open() == 0 || self.shutdown.are_replies_overdue()
    }

    /// One turn of the final checkpoint, after the clients are gone. Returns whether recovery at
    /// the next start is as short as it can be.
    fn shorten_next_start(&mut self) -> bool {
        let is_overdue = self.shutdown.are_checkpoints_overdue();
        !self.storage.driver.shortens_start() || is_overdue
    }
}
