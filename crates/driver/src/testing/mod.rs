//! A test cluster in one thread: cores joined by a simulated network, each with the [`Driver`] of
//! its log on an in-memory disk.
//!
//! Deterministic: the same options and calls give the same run. Time moves in steps; messages and
//! disk operations take a number of steps drawn from a range. Links keep their order and deliver at
//! most once; a cut link loses the messages in flight, and both ends are notified.
//!
//! Checkpoints and garbage collection run when the test says so, not on the driver's own schedule:
//! see [`Cluster::checkpoint`].
//!
//! [`Driver`]: crate::Driver

mod agreement;
mod clients;
mod clocks;
mod damage;
mod events;
mod faults;
mod machine;
mod reconfigure;
mod script_threads;
mod scripts;
mod watch;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use coracle_engine::testing::{addr, map_of};
use coracle_engine::{
    ClientId, ClusterMap, Core, CoreAddr, CoreConfig, DiskSpace, Divergence, Effects, FeatureLevel,
    Input, Reply, Token, WallMillis,
};
use coracle_raft::NodeId;
use coracle_wal::SegmentId;

pub use self::script_threads::ScriptThreads;
pub use self::watch::Watch;
use crate::testing::events::Event;
use crate::testing::machine::{Arrival, Machine, Process};

/// The duration of a step for the driver, which rate-limits some of its work by time.
const STEP: Duration = Duration::from_millis(5);

/// Bytes of an old segment that are read at once at least. Each write takes 4 KiB, however little
/// it holds.
const SCAN_BYTES_MIN: usize = 64 << 10;

/// The size of a test cluster and its simulated latencies.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// Nodes. Default: 3.
    pub nodes: u32,
    /// Cores per node. Default: 1.
    pub cores: u16,
    /// Buckets. Default: 16.
    pub buckets: u16,
    /// Groups. Default: 4.
    pub groups: u32,
    /// Seed of everything random.
    pub seed: u64,
    /// The cluster begins with a group for each core.
    pub is_whole: bool,
    /// Steps a message takes. Default: 1..=3.
    pub net_steps: RangeInclusive<u64>,
    /// Steps a disk operation takes. Default: 1..=3.
    pub disk_steps: RangeInclusive<u64>,
    /// Steps between ticks. Default: 10.
    pub tick_steps: u64,
    /// Wall time per tick. Default: 50 ms.
    pub tick_ms: u64,
    /// Length of a segment of the log. Default: 1 MiB. A quarter of it must hold a piece of a
    /// snapshot, and all of it the longest value. Each write takes 4 KiB or more.
    pub segment_bytes: u64,
    /// The feature level of the version that the nodes run. Default: the newest.
    pub level: FeatureLevel,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            nodes: 3,
            cores: 1,
            buckets: 16,
            groups: 4,
            seed: 1,
            is_whole: false,
            net_steps: 1..=3,
            disk_steps: 1..=3,
            tick_steps: 10,
            tick_ms: 50,
            segment_bytes: 1 << 20,
            level: FeatureLevel::NEWEST,
        }
    }
}

/// A deterministic cluster in one thread, for tests.
pub struct Cluster {
    options: ClusterOptions,
    map: ClusterMap,
    configure: fn(&mut CoreConfig),
    machines: BTreeMap<CoreAddr, Machine>,
    events: BTreeMap<(u64, u64), Event>,
    /// When the last event of each queue is due, so that queues keep their order.
    queue_ends: BTreeMap<(CoreAddr, CoreAddr), u64>,
    /// Counts how often each pair's link was cut.
    links: BTreeMap<(CoreAddr, CoreAddr), u64>,
    cut: BTreeSet<(NodeId, NodeId)>,
    step: u64,
    step_time: Duration,
    event: u64,
    wall_ms: u64,
    clocks: clocks::Clocks,
    random: u64,
    next_token: u64,
    disconnects: BTreeSet<Token>,
    /// Number of connections opened so far.
    connections: u32,
    /// The connection that each command came by.
    clients: BTreeMap<Token, ClientId>,
    answers: BTreeMap<Token, Option<Reply>>,
    outbox: VecDeque<CoreAddr>,
    watch: Option<Box<dyn Watch>>,
    interpreters: BTreeMap<NodeId, scripts::CoreInterpreter>,
    jobs: scripts::Jobs,
    divergences: Vec<(CoreAddr, Divergence)>,
}

impl Cluster {
    /// A cluster with empty disks. Nothing has happened yet.
    pub fn new(options: ClusterOptions) -> Self {
        Self::with_config(options, |_| {})
    }

    /// As [`Cluster::new`], with settings of every core changed by `configure`.
    pub fn with_config(options: ClusterOptions, configure: fn(&mut CoreConfig)) -> Self {
        let map = map_of(options.nodes, options.cores, options.buckets, options.groups);
        let map = if options.is_whole { map.founded_whole() } else { map };

        let mut cluster = Self {
            machines: BTreeMap::new(),
            map,
            configure,
            events: BTreeMap::new(),
            queue_ends: BTreeMap::new(),
            links: BTreeMap::new(),
            cut: BTreeSet::new(),
            step: 0,
            step_time: STEP,
            event: 0,
            wall_ms: 1_700_000_000_000,
            clocks: clocks::Clocks::default(),
            random: options.seed,
            disconnects: BTreeSet::new(),
            next_token: 1,
            connections: 0,
            clients: BTreeMap::new(),
            answers: BTreeMap::new(),
            outbox: VecDeque::new(),
            watch: None,
            interpreters: BTreeMap::new(),
            jobs: scripts::Jobs::default(),
            divergences: Vec::new(),
            options,
        };
        for node in 1..=cluster.options.nodes {
            cluster.insert_machines(node);
            cluster.start(node);
        }
        cluster
    }

    /// Restarts all nodes with the group commit of real ones, on disks that make one write at a
    /// time. A step then takes so long.
    pub fn use_group_commit(&mut self, step_time: Duration) {
        self.step_time = step_time;
        self.machines.values_mut().for_each(|machine| machine.has_group_commit = true);
        for node in 1..=self.options.nodes {
            self.kill(node);
            self.start(node);
        }
    }

    /// The number of writes that have made records of a core durable.
    pub fn syncs(&self, at: CoreAddr) -> u64 {
        self.machines[&at].syncs
    }

    /// What a core has handed out since its start for its clients' connections and for the log of
    /// its node, which this cluster does not have.
    pub fn unused_effects(&mut self, at: CoreAddr) -> &mut Effects {
        &mut self.machine(at).process.as_mut().expect("the node is up").effects
    }

    /// The number of steps so far.
    pub const fn steps(&self) -> u64 {
        self.step
    }

    /// Installs an observer, and reports every running core to it as started.
    pub fn watch(&mut self, mut watch: Box<dyn Watch>) {
        for (&at, machine) in &self.machines {
            if let Some(core) = machine.core() {
                watch.started(at, core);
            }
        }
        self.watch = Some(watch);
    }

    /// The newest layout that a node has.
    pub const fn map(&self) -> &ClusterMap {
        &self.map
    }

    /// Differences between replicas that were reported, and by whom.
    pub fn divergences(&self) -> &[(CoreAddr, Divergence)] {
        &self.divergences
    }

    /// A running core. Panics if its node is down.
    pub fn core(&self, at: CoreAddr) -> &Core {
        self.machines[&at].core().expect("the node is up")
    }

    /// A running core. Panics if its node is down.
    pub fn core_mut(&mut self, at: CoreAddr) -> &mut Core {
        &mut self.machine(at).process.as_mut().expect("the node is up").core
    }

    fn machine(&mut self, at: CoreAddr) -> &mut Machine {
        self.machines.get_mut(&at).expect("an address of this cluster")
    }

    /// The true time now.
    pub const fn wall(&self) -> WallMillis {
        WallMillis(self.wall_ms)
    }

    /// Moves all clocks forward.
    pub const fn advance_wall(&mut self, ms: u64) {
        self.wall_ms += ms;
    }

    /// The time of the drivers.
    fn now(&self) -> Duration {
        self.step_time * u32::try_from(self.step).expect("no test takes so long")
    }

    /// Advances every core's checkpoint and garbage collection by one step.
    pub fn checkpoint(&mut self, bytes_budget: usize) {
        for at in self.machines.keys().copied().collect::<Vec<_>>() {
            self.checkpoint_on(at, bytes_budget);
        }
    }

    /// As [`Cluster::checkpoint`], for one core, if it runs.
    pub fn checkpoint_on(&mut self, at: CoreAddr, bytes_budget: usize) {
        if let Some(process) = &mut self.machine(at).process {
            process.core.checkpoint_step(bytes_budget);
            self.move_values(at, bytes_budget);
        }
    }

    /// Advances the garbage collection of one core, if it runs.
    pub fn move_values(&mut self, at: CoreAddr, bytes_budget: usize) {
        if let Some(Process { core, driver, .. }) = &mut self.machine(at).process {
            // The driver's own schedule skips the segments that recovery reads. Including them here
            // relocates more values while they are being overwritten.
            let newest = driver.wal().live_segments().last().map_or(0, SegmentId::number);
            core.gc_step(newest, bytes_budget.max(SCAN_BYTES_MIN));
            self.outbox.push_back(at);
        }
    }

    /// Tells the cores of a node how full their disk is.
    pub fn set_disk_space(&mut self, node: u32, space: DiskSpace) {
        for core in self.cores_of(node) {
            self.give(addr(node, core), Input::Space(space));
        }
    }

    /// Runs for a number of steps.
    pub fn run(&mut self, steps: u64) {
        for _ in 0..steps {
            self.step();
        }
    }

    /// Runs until `done` or for at most `steps`; returns whether it was done.
    pub fn run_until(&mut self, steps: u64, mut done: impl FnMut(&Self) -> bool) -> bool {
        for _ in 0..steps {
            if done(self) {
                return true;
            }
            self.step();
        }
        done(self)
    }

    /// One step: ticks, messages, disks, then a turn of every core with work.
    pub fn step(&mut self) {
        self.step += 1;
        if self.step.is_multiple_of(self.options.tick_steps) {
            self.wall_ms += self.options.tick_ms;
            self.greet();
            for addr in self.machines.keys().copied().collect::<Vec<_>>() {
                let at = self.wall_of(addr.node.get());
                // Ticks that were slept through are not made up for.
                if !self.machines[&addr].is_paused && !self.machines[&addr].gets_no_ticks {
                    self.arrive(addr, Arrival::Tick(Input::Tick { at }));
                    self.use_saved_users(addr);
                }
            }
        }
        while let Some((&key, _)) = self.events.first_key_value().filter(|(k, _)| k.0 <= self.step)
        {
            let event = self.events.remove(&key).expect("just seen");
            self.happen(event);
        }
        let touched: BTreeSet<_> = self.outbox.drain(..).collect();
        for at in touched {
            self.settle(at);
        }
    }

    fn give(&mut self, to: CoreAddr, input: Input) {
        self.arrive(to, Arrival::Input(input));
    }

    fn arrive(&mut self, to: CoreAddr, arrival: Arrival) {
        self.tell_boot(to);
        let now = self.now();
        let machine = self.machine(to);
        if machine.is_paused {
            machine.inbox.push(arrival);
        } else if machine.process.is_some() {
            let durable = machine.take(arrival, now);
            if let Some(watch) = self.watch.as_mut().filter(|_| !durable.is_empty()) {
                watch.durable(to, &durable);
            }
            self.outbox.push_back(to);
        }
    }

    /// Drains a core until it has nothing more to hand out, and begins what its driver wants.
    fn settle(&mut self, at: CoreAddr) {
        let now = self.now();
        for turn in 0.. {
            assert!(turn < 10_000, "{at} never comes to rest");
            let machine = self.machines.get_mut(&at).expect("an address of this cluster");
            let Some(process) = machine.process.as_mut().filter(|_| !machine.is_paused) else {
                return;
            };
            let has_drained = process.drain(now, self.interpreters.entry(at.node).or_default());
            if has_drained {
                if let Some(watch) = &mut self.watch {
                    watch.drained(at, &process.core, &process.effects);
                }
                process.execute();
            }
            let (begun, generation) = (process.begin(now), machine.generation);
            for arrival in begun {
                let event = Event::Arrival { at, generation, arrival };
                self.schedule((at, at), self.options.disk_steps.clone(), event);
            }
            if !has_drained {
                // Its driver may be waiting for a time.
                self.outbox.extend(self.machines[&at].has_group_commit.then_some(at));
                return;
            }
            self.deliver(at);
        }
    }

    /// Sends and answers what a core has handed out.
    fn deliver(&mut self, at: CoreAddr) {
        let process = self.machine(at).process.as_mut().expect("it was just drained");
        let mut effects = std::mem::take(&mut process.effects);
        #[rustfmt::skip]
        let Effects {
            sends, replies, disconnects, jobs, divergences, configuration, documents, proposed,
            room_requests, node_queries,
            // The driver has taken these.
            batch: _, released: _, deleted: _, rebuilt: _, values_from: _, checkpoint: _,
            loads: _, reads: _, scan: _, repairs: _,
            // These stay for the tests.
            stopped: _, refused: _, publications: _, script_reads: _, events: _, leaders: _,
            policy_decision: _, has_failover_news: _, has_split: _,
        } = &mut effects;
        assert!(node_queries.is_empty(), "the scripts of tests ask no node");
        proposed.clear();
        room_requests.drain(..).for_each(|it| self.core_mut(at).open_gate(it.client, None));
        documents.drain(..).for_each(|it| self.save_document(at, it));
        for (to, message) in sends.drain(..) {
            let up = self.machines.get(&to).is_some_and(|machine| machine.process.is_some());
            if up && !self.cut.contains(&(at.node, to.node)) {
                let link = self.link(at, to);
                let event = Event::Message { from: at, to, link, message };
                self.schedule((at, to), self.options.net_steps.clone(), event);
            }
        }
        self.divergences.extend(divergences.drain(..).map(|found| (at, found)));
        self.disconnects.extend(disconnects.drain(..));
        for (token, reply) in replies.drain(..) {
            let slot = self.answers.get_mut(&token);
            let slot = slot.unwrap_or_else(|| panic!("{token:?} was not asked: {reply:?}"));
            assert!(slot.is_none(), "{token:?} is answered twice: {slot:?}, {reply:?}");
            *slot = Some(reply);
        }
        for job in jobs.drain(..) {
            let generation = self.machines[&at].generation;
            let done = self.run_job(at, job);
            let event =
                Event::Arrival { at, generation, arrival: Arrival::Input(Input::JobDone(done)) };
            self.schedule((at, at), self.options.disk_steps.clone(), event);
        }
        let learned = configuration.take();
        self.machine(at).process.as_mut().expect("as before").effects = effects;
        if let Some(configuration) = learned {
            self.save_configuration(at.node.get(), configuration);
        }
    }

    fn schedule(&mut self, queue: (CoreAddr, CoreAddr), steps: RangeInclusive<u64>, event: Event) {
        let span = steps.end() - steps.start() + 1;
        let due = self.step + steps.start() + self.below(span);
        let end = self.queue_ends.entry(queue).or_default();
        *end = due.max(*end);
        self.event += 1;
        self.events.insert((*end, self.event), event);
    }

    /// SplitMix64.
    const fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut x = self.random;
        x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (x ^ (x >> 31)) % bound
    }
}
