//! One run: nodes, links, disks and clients on one clock, in one thread.

use std::collections::{BTreeMap, BTreeSet};

use coracle_driver::testing::ScriptThreads;
use coracle_engine::{ClusterMap, CoreAddr, CoreId, Drain, Input, Outcome, PeerMessage, testing};
use coracle_raft::{GroupId, NodeId};

use crate::arrival::{Arrival, IoStep};
use crate::certainty_samples::Certainty;
use crate::client::Client;
use crate::event::{Event, Step};
use crate::failover::jobs::Jobs;
use crate::history::Op;
use crate::host::{Host, Node, Service};
use crate::invariants::Invariants;
use crate::key_events::listener::Listener;
use crate::key_events::record::Record;
use crate::keyspace_ops::KeyspaceOp;
use crate::locks::{self, Locks};
use crate::network::Network;
use crate::network::relays::Relays;
use crate::orders::Operators;
use crate::plan::{Fault, Plan, SECOND};
use crate::pops::state::Pops;
use crate::queue::{Micros, Queue};
use crate::quorum_uptime::QuorumUptime;
use crate::report::{Activity, Counters, Failure};
use crate::rng::Rng;
use crate::session::Sessions;
use crate::trace::Trace;
use crate::transactions::Transactions;
use crate::transactions::pipelines::client::Pipelines;
use crate::waits::listers::Listers;

/// Arrivals of one turn, as in the node.
const TURN_ARRIVALS_MAX: usize = 16;
/// Simulated CPU time of a turn, and of each arrival in it.
const TURN_COST: Micros = 20;
const ARRIVAL_COST: Micros = 4;

/// The simulated cluster and everything around it.
pub(crate) struct World {
    pub(crate) plan: Plan,
    /// The layout of the first start.
    pub(crate) map: ClusterMap,
    pub(crate) now: Micros,
    pub(crate) queue: Queue<Event>,
    pub(crate) hosts: Vec<Host>,
    /// The first host of each node, and then the number of hosts.
    first_hosts: Vec<usize>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) net: Network,
    pub(crate) relays: Relays,
    pub(crate) clients: Vec<Client>,
    pub(crate) sessions: Sessions,
    pub(crate) transactions: Transactions,
    pub(crate) pipelines: Pipelines,
    pub(crate) listers: Listers,
    pub(crate) script_threads: ScriptThreads,
    pub(crate) jobs: Jobs,
    pub(crate) pops: Pops,
    /// By host.
    pub(crate) listeners: BTreeMap<usize, Listener>,
    pub(crate) key_events: Record,
    /// What every operation of every disk takes at least.
    pub(crate) least_disk_latency: Micros,
    /// By then, all peers have noticed the crashes so far.
    pub(crate) crashes_noticed_at: Micros,
    pub(crate) operators: Operators,
    pub(crate) history: Vec<Op>,
    /// Commands on all keys, that are not in the history yet.
    pub(crate) keyspace_ops: Vec<KeyspaceOp>,
    /// The group in which one replica was given a key that the others do not have.
    pub(crate) phantom_key: Option<GroupId>,
    pub(crate) invariants: Invariants,
    pub(crate) trace: Trace,
    pub(crate) counters: Counters,
    pub(crate) rng: Rng,
    /// Clients connect only here, and begin something new only while this is set.
    pub(crate) open_hosts: Vec<usize>,
    pub(crate) clients_run: bool,
    /// Since when each leader, by its host, has certainly been without a quorum.
    pub(crate) without_quorum: BTreeMap<(usize, GroupId), Micros>,
    /// When [`Fault::ReadError`] last failed a read on the core of a group's only replica.
    pub(crate) lone_read_errors: BTreeMap<GroupId, Micros>,
    pub(crate) quorum_uptime: QuorumUptime,
    pub(crate) certainty: Certainty,
    pub(crate) locks: Locks,
    /// When the faults that last for a while end, by kind and node.
    pub(crate) spells: BTreeMap<(Fault, usize), Micros>,
    pub(crate) phases: Vec<Activity>,
    /// Time that the fault-free quorum took to serve every group again.
    pub(crate) recovery: Option<Micros>,
    /// Nodes that alone have an entry which another one has lost. One node at least is none.
    pub(crate) keepers: BTreeSet<usize>,
    /// Whether new faults happen.
    pub(crate) faulty: bool,
    /// The last phase has begun, in which volumes are restored and the configuration stays.
    pub(crate) is_restoring: bool,
    /// Whether all commands of the client that probes were done.
    pub(crate) probed: bool,
    /// The last timestamp of the history; no two operations get the same one.
    pub(crate) ns: u64,
}

impl World {
    /// Creates the cluster of a plan, and starts all founders.
    pub(crate) fn new(plan: Plan, trace: Trace) -> Result<Self, Failure> {
        let map = testing::map_of(plan.nodes, plan.cores, plan.buckets, plan.groups);
        // It names the shards. Each core finds out whether it has split.
        let map = if plan.splits_at.is_some() { map.founded_whole().grouped(false) } else { map };
        let (mut hosts, mut first_hosts) = (Vec::new(), vec![0]);
        for node in 1..=plan.all_nodes() {
            for core in 0..plan.cores_of(node as usize - 1) {
                hosts.push(Host::new(CoreAddr { node: NodeId::new(node), core: CoreId(core) }));
            }
            first_hosts.push(hosts.len());
        }
        let mut rng = Rng::new(plan.seed, "world");
        let drift = i64::try_from(plan.drift_ppm).unwrap_or(0);
        let node = |(node, level)| {
            let service = if node < plan.nodes { Service::Running } else { Service::Unlisted };
            let cores = plan.cores_of(node as usize).into();
            Node::new(service, level, cores, rng.between(0, 2 * plan.drift_ppm) as i64 - drift)
        };
        let nodes =
            (0..).zip((0..plan.all_nodes()).map(|node| plan.first_level(node))).map(node).collect();
        let founders = first_hosts[plan.nodes as usize];
        let addrs: Vec<CoreAddr> = hosts.iter().map(|host| host.addr).collect();
        let net = Network::new(plan.seed, plan.net.clone(), &addrs);
        let clients = (0..plan.load.clients)
            .map(|id| {
                let host = rng.below(founders as u64) as usize;
                Client::new(u64::from(id), host, &mut rng)
            })
            .collect();
        let mut world = Self {
            invariants: Invariants::new(&map),
            open_hosts: (0..founders).collect(),
            operators: Operators::new(plan.seed, plan.nodes),
            map,
            now: 0,
            queue: Queue::default(),
            hosts,
            first_hosts,
            nodes,
            net,
            relays: Relays::new(&plan),
            clients,
            sessions: Sessions::default(),
            transactions: Transactions::default(),
            pipelines: Pipelines::default(),
            listers: Listers::default(),
            script_threads: ScriptThreads::default(),
            jobs: Jobs::default(),
            pops: Pops::default(),
            listeners: BTreeMap::new(),
            key_events: Record::default(),
            least_disk_latency: 0,
            crashes_noticed_at: 0,
            history: Vec::new(),
            keyspace_ops: Vec::new(),
            phantom_key: None,
            trace,
            counters: Counters::default(),
            rng,
            clients_run: true,
            faulty: true,
            without_quorum: BTreeMap::new(),
            lone_read_errors: BTreeMap::new(),
            quorum_uptime: QuorumUptime::default(),
            certainty: Certainty::default(),
            locks: Locks::default(),
            spells: BTreeMap::new(),
            phases: Vec::new(),
            recovery: None,
            keepers: BTreeSet::new(),
            is_restoring: false,
            probed: false,
            ns: 0,
            plan,
        };
        for node in 0..world.nodes.len() {
            world.start_node(node)?;
        }
        world.add_tellers();
        world.add_copiers();
        world.add_pipelines();
        world.add_listers();
        for client in 0..world.clients.len() {
            world.client_later(client);
        }
        if !world.plan.faults.is_empty() {
            let first = world.rng.wait(world.plan.fault_every).min(world.plan.faulty / 2);
            world.queue.push(first, Event::Fault);
        }
        world.queue.push(0, Event::Operate);
        world.queue.push(SECOND, Event::DeepCheck);
        world.queue.push(0, Event::CheckQuorum);
        Ok(world)
    }

    /// Processes events until the simulated time `end`.
    pub(crate) fn run_until(&mut self, end: Micros) -> Step {
        while let Some((at, event)) = self.queue.pop(end) {
            self.now = at;
            self.counters.events += 1;
            self.happen(event)?;
        }
        self.now = end;
        Ok(())
    }

    fn happen(&mut self, event: Event) -> Step {
        match event {
            Event::Turn { host, generation } if generation == self.hosts[host].generation => {
                self.turn(host)?;
            }
            Event::Tick { host, generation } if generation == self.hosts[host].generation => {
                self.tick(host);
            }
            Event::Arrive { host, generation, arrival }
                if generation == self.hosts[host].generation =>
            {
                self.arrive(host, arrival);
            }
            Event::Seal { host, generation } if generation == self.hosts[host].generation => {
                self.hosts[host].seal_planned = false;
                self.wake(host);
            }
            Event::DiskDone { host, generation, arrival }
                if generation == self.hosts[host].generation =>
            {
                match self.hosts[host].stuck {
                    true => self.hosts[host].held.push(arrival),
                    false => self.arrive(host, arrival),
                }
            }
            Event::Turn { .. }
            | Event::DiskDone { .. }
            | Event::Tick { .. }
            | Event::Seal { .. }
            | Event::Arrive { .. } => {}
            Event::ArriveAny { host, arrival } => self.arrive(host, arrival),
            Event::Reply { client, serial, step, bytes } => {
                self.client_reply(client, serial, step, &bytes)?;
            }
            Event::ClientNext { client, serial } if self.transactions.backs_up(client) => {
                self.backup_next(client, serial)?;
            }
            Event::ClientNext { client, serial } => self.client_next(client, serial),
            Event::ClientTimeout { client, serial } => self.client_timeout(client, serial),
            Event::Disconnected { client, serial } => self.client_disconnected(client, serial),
            Event::Start { node, generation } if generation == self.nodes[node].generation => {
                self.start_node(node)?;
            }
            Event::Start { .. } => {}
            Event::Fault => self.fault()?,
            Event::AimedFault(node) => self.aimed_fault(node),
            Event::Threat(node) => self.strike(self.transaction_plan().threat, node),
            Event::Strike(fault, node) => self.strike(fault, node),
            Event::Wave => self.wave(),
            Event::Operate => self.operate()?,
            Event::Undo(undo) => self.undo(undo)?,
            Event::CheckQuorum => {
                self.sample_quorum_uptime();
                self.check_quorums()?;
            }
            Event::DeepCheck => {
                self.deep_check()?;
                self.queue.push(self.now + SECOND, Event::DeepCheck);
            }
        }
        Ok(())
    }

    /// The node of a host.
    pub(crate) fn node_of(&self, host: usize) -> usize {
        self.hosts[host].addr.node.get() as usize - 1
    }

    /// Whether a node must have all its data at the end. Lost data can be repaired from other
    /// nodes; but a node without its own disk is refused, and so is a log that cannot be recovered.
    pub(crate) fn is_whole(&self, node: usize) -> bool {
        let state = &self.nodes[node];
        let belongs = self.is_in_service(node) && !self.is_removed(node);
        belongs && !state.amnesiac && state.refused.is_none()
    }

    /// The hosts of a node.
    pub(crate) fn hosts_of(&self, node: usize) -> std::ops::Range<usize> {
        self.first_hosts[node]..self.first_hosts[node + 1]
    }

    /// The host that would hold a group on a node.
    pub(crate) fn host_for(&self, node: usize, group: GroupId) -> usize {
        let hosts = self.hosts_of(node);
        hosts.start + group.get() as usize % hosts.len()
    }

    /// The groups that a host can hold.
    pub(crate) fn groups_for(&self, host: usize) -> Vec<GroupId> {
        let all = (0..=self.plan.groups).map(GroupId::new);
        all.filter(|&group| self.host_for(self.node_of(host), group) == host).collect()
    }

    pub(crate) fn node_of_addr(&self, addr: CoreAddr) -> usize {
        self.node_of(self.host_at(addr))
    }

    pub(crate) fn host_at(&self, addr: CoreAddr) -> usize {
        self.first_hosts[addr.node.get() as usize - 1] + usize::from(addr.core.0)
    }

    pub(crate) fn arrive(&mut self, host: usize, arrival: Arrival) {
        if self.hosts[host].core.is_some() {
            self.hosts[host].inbox.push_back(arrival);
            self.wake(host);
        }
    }

    /// Plans a turn of a core as soon as its executor is free.
    pub(crate) fn wake(&mut self, host: usize) {
        if self.hosts[host].turn_planned {
            return;
        }
        self.hosts[host].turn_planned = true;
        let node = &self.nodes[self.node_of(host)];
        let executor = usize::from(self.hosts[host].addr.core.0) % node.busy.len();
        let at = self.now.max(node.busy[executor]).max(node.paused_until);
        self.queue.push(at, Event::Turn { host, generation: self.hosts[host].generation });
    }

    fn tick(&mut self, host: usize) {
        let node = &self.nodes[self.node_of(host)];
        let generation = self.hosts[host].generation;
        let sleeps = node.paused_until > self.now;
        self.queue.push(self.now + node.tick(self.plan.tick), Event::Tick { host, generation });
        // Ticks that were slept through are not made up for.
        if !sleeps {
            self.arrive(host, Arrival::Tick);
        }
    }

    fn turn(&mut self, host: usize) -> Step {
        self.hosts[host].turn_planned = false;
        let node = self.node_of(host);
        let executor = usize::from(self.hosts[host].addr.core.0) % self.nodes[node].busy.len();
        let free = self.nodes[node].busy[executor].max(self.nodes[node].paused_until);
        if free > self.now {
            self.wake(host);
            return Ok(());
        }
        self.choose_tree_limits(node);
        let mut cost = TURN_COST;
        for _ in 0..TURN_ARRIVALS_MAX {
            let Some(arrival) = self.hosts[host].inbox.pop_front() else { break };
            cost += ARRIVAL_COST;
            let storage = self.hosts[host].storage.as_ref();
            let step = storage.and_then(|storage| IoStep::of(&arrival, storage));
            if let Err(why) = self.take(host, arrival)? {
                self.died(host, why);
                return Ok(());
            }
            if step.is_some_and(|step| self.dies_at(node, step)) {
                return Ok(());
            }
        }
        self.act(host)?;
        self.nodes[node].busy[executor] = self.now + cost * self.nodes[node].slowness;
        let Host { inbox, core, storage, .. } = &self.hosts[host];
        let (Some(core), Some(storage)) = (core, storage) else { return Ok(()) };
        let seal_at = storage.wake_at(core);
        let more = !inbox.is_empty() || core.has_pending(Drain::Urgent);
        if more || seal_at.is_some_and(|at| at <= self.now) {
            self.wake(host);
        } else if let Some(at) = seal_at
            && !std::mem::replace(&mut self.hosts[host].seal_planned, true)
        {
            self.queue.push(at, Event::Seal { host, generation: self.hosts[host].generation });
        }
        Ok(())
    }

    /// Hands one arrival to the engine. The inner error ends the process.
    fn take(&mut self, host: usize, arrival: Arrival) -> Result<Result<(), String>, Failure> {
        let node = &self.nodes[self.node_of(host)];
        let (wall, boot) = (node.wall(self.now), node.boot(self.now));
        let state = &mut self.hosts[host];
        let (Some(core), Some(storage)) = (&mut state.core, &mut state.storage) else {
            return Ok(Ok(()));
        };
        core.read_clocks(boot, wall);
        match arrival {
            Arrival::PeerSpeaks(input) => core.handle(input),
            Arrival::Tick => {
                let is_measured = locks::tick(core, wall);
                storage.tick(core, self.now);
                if is_measured {
                    self.outage_measured();
                }
                self.tick_rollback(host)?;
                self.dial_all(host);
                self.keep_sleepers(host);
                for request in std::mem::take(&mut self.hosts[host].effects.room_requests) {
                    self.running_core(host).open_gate(request.client, None);
                }
                self.tick_pipelines(host)?;
                self.tick_workers(host)?;
                self.tick_pops(host)?;
                self.tick_listener(host);
                self.grow_keys(host);
                self.check_waits(host)?;
                if let Some(late) = self.hosts[host].tick() {
                    let text = format!("{} never answers {late:?}", self.hosts[host].addr);
                    return Err(self.failure("answers", text));
                }
            }
            Arrival::Commands(commands) => {
                let client = &mut self.clients[commands.client];
                if client.serial == commands.serial {
                    client.arrived = self.now;
                }
                let may_coordinate =
                    self.transactions.has(commands.client) || self.listers.has(commands.client);
                let taken = state.take(&commands, may_coordinate, wall);
                taken.map_err(|text| self.failure("codec", text))?;
            }
            Arrival::ClientGone { client, serial } => self.client_gone(host, client, serial),
            Arrival::Pipeline { number, only_reads } => self.take_pipeline(number, only_reads),
            Arrival::Job(job) => self.run_job(host, *job),
            Arrival::Frame(frame) => return self.take_frame(host, frame).map(Ok),
            Arrival::Order(order) => self.take_order(host, order)?,
            Arrival::ConfigurationSaved(saved) => self.configuration_saved(host, saved),
            Arrival::Layout(map) => self.take_layout(host, map)?,
            Arrival::Mail(from, message) => core.handle(Input::Peer { from, message }),
            Arrival::Relayed(from, relayed) => self.take_relayed(host, from, relayed)?,
            Arrival::LinkEnded { link, epoch } => self.outbound_ended(host, link, epoch),
            Arrival::PeerEnded { link, epoch } => self.inbound_ended(host, link, epoch),
            Arrival::NotSent { to, id } => {
                let message =
                    PeerMessage::ForwardReply { id, outcome: Outcome::NotExecuted { hint: None } };
                core.handle(Input::Peer { from: to, message });
            }
            Arrival::WriteDone(job) => return Ok(self.write_done(host, job)),
            Arrival::ReadDone(job) => self.read_done(host, job),
            Arrival::CheckpointDone => storage.checkpoint_job_done(core, self.now),
            Arrival::SegmentDone => {
                if let Err(error) = storage.segment_job_done() {
                    return Ok(Err(error.to_string()));
                }
            }
            Arrival::BookSaved { version, starts } => {
                self.book_saved(host, version, starts)?;
            }
            Arrival::Evidence(target) => return self.take_evidence(host, target),
            Arrival::PeerRefused { by, why } => return self.peer_refused(host, by, why),
        }
        Ok(Ok(()))
    }

    /// Relaxes the checks of time after wall clocks have measured how long all replicas of a group
    /// were down: with wrong clocks, any result may be right.
    fn outage_measured(&mut self) {
        if self.counters.faults.contains_key(&Fault::ClockJump) {
            self.sessions.time_jumped = Some(self.now);
        }
        if self.plan.drift_ppm > 0 || self.plan.faults.contains(&Fault::ClockJump) {
            self.locks.forget(self.ns.max(self.now * 1000) + 1);
        }
    }

    /// Checks the invariants on what a turn has changed.
    pub(crate) fn observe(&mut self, host: usize) -> Step {
        let Host { addr, core: Some(core), storage: Some(storage), .. } = &self.hosts[host] else {
            return Ok(());
        };
        if self.is_amnesiac(*addr) {
            return Ok(());
        }
        let checked = self.invariants.observe(*addr, core);
        let checked = checked.and_then(|()| self.invariants.written(*addr, storage.appended()));
        checked.map_err(|violation| self.violation(&violation))
    }

    /// Runs the expensive invariant checks.
    pub(crate) fn deep_check(&mut self) -> Step {
        let is_whole = |host: &&Host| !self.nodes[host.addr.node.get() as usize - 1].amnesiac;
        let hosts = self.hosts.iter().filter(is_whole);
        let mut cores = hosts.filter_map(|host| Some((host.addr, host.core.as_ref()?)));
        let checked = self.invariants.observe_deep(&mut cores);
        checked.map_err(|violation| self.violation(&violation))
    }

    /// A random network delay between a client and a node.
    pub(crate) fn client_way(&mut self) -> Micros {
        self.rng.between(30, 1500)
    }

    /// Counters of all running cores and of those that ran before.
    pub(crate) fn totals(&self) -> Counters {
        let mut totals = self.counters.clone();
        for core in self.hosts.iter().filter_map(|host| host.core.as_ref()) {
            totals.add(core);
        }
        totals.configurations = self.invariants.configuration().number;
        totals.nodes_removed = self.invariants.configuration().removed.len() as u64;
        totals.moves_completed = self.invariants.moves_completed();
        totals.frames = self.net.frames;
        totals.frames_lost = self.net.frames_lost;
        totals
    }

    pub(crate) fn failure(&self, kind: &'static str, text: String) -> Failure {
        Failure { kind, text, at: self.now }
    }

    pub(crate) fn violation(&self, violation: &crate::invariants::Violation) -> Failure {
        self.failure(violation.invariant, violation.to_string())
    }
}
