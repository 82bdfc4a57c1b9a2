//! When pipelines are sent, and what a node's server does with their connections.

use coracle_engine::command::Access;
use coracle_engine::{Core, FeatureLevel, PipelineOrder, ReadMode, Request, Token, Via};
use coracle_net::resp::Protocol;

use super::client::{Client, Connection, Sent};
use crate::arrival::{Arrival, Death, IoStep};
use crate::event::{Event, Step};
use crate::host::{ANSWER_PARTS, ANSWER_TICKS_MAX, PIPELINED};
use crate::host::{Host, submit};
use crate::plan::{Fault, MS, PipelinePlan};
use crate::queue::Micros;
use crate::session::Attempt;
use crate::transactions::Awaited;
use crate::world::World;

/// The faults that are aimed at waves, whatever the other faults of the run are.
const THREATS: &[Fault] = &[
    Fault::Kill,
    Fault::PowerLoss,
    Fault::Reset,
    Fault::Transfer,
    Fault::Transfer,
    Fault::Transfer,
    Fault::Cut,
    Fault::OneWay,
];
const SOLO_THREATS: &[Fault] = &[Fault::Kill, Fault::PowerLoss];
/// With back-pressure, longer replies need room.
const LONG_REPLY_BYTES: usize = 100;

impl World {
    pub(super) const fn pipeline_plan(&self) -> PipelinePlan {
        self.plan.pipelines.expect("the run has pipelines")
    }

    /// Adds the clients in connection order, if the run has any.
    pub(crate) fn add_pipelines(&mut self) {
        let Some(plan) = self.plan.pipelines else { return };
        self.pipelines.clients.resize_with(plan.clients, Client::default);
        self.queue.push(self.rng.below(2 * plan.every), Event::Wave);
    }

    /// Schedules the pipelines of a wave, perhaps a fault among them, and the next wave.
    pub(crate) fn wave(&mut self) {
        let plan = self.pipeline_plan();
        if !self.clients_run {
            return;
        }
        let pause = if self.faulty { plan.every } else { 2 * plan.every };
        self.queue.push(self.now + self.rng.below(2 * pause), Event::Wave);
        let is_ready = |core: &Core| core.config().map.level() == FeatureLevel::NEWEST;
        let is_starting = !self.hosts.iter().filter_map(|it| it.core.as_ref()).all(is_ready);
        if is_starting && (plan.is_calm || self.rng.chance(0.5)) {
            return;
        }
        for client in 0..plan.clients {
            for _ in 0..self.rng.between(1, 2) {
                self.schedule_pipeline(client, plan.wave, false);
            }
        }
        // Earlier threats would keep most short runs from ever having a leader.
        if self.counters.writes > 0 && self.rng.chance(plan.threatened) {
            let nodes = self.nodes_in_service();
            let fault = *self.rng.pick(if nodes.len() == 1 { SOLO_THREATS } else { THREATS });
            let at = self.now + self.rng.below(plan.wave + 3 * MS);
            self.queue.push(at, Event::Strike(fault, *self.rng.pick(&nodes)));
        }
    }

    fn schedule_pipeline(&mut self, client: usize, within: Micros, only_reads: bool) {
        let Some(Connection { host, number, .. }) = self.connect_pipeline(client) else { return };
        let (generation, arrival) =
            (self.hosts[host].generation, Arrival::Pipeline { number, only_reads });
        self.queue
            .push(self.now + self.rng.below(within), Event::Arrive { host, generation, arrival });
    }

    /// Aims the reads of another client, or the crash of a single node, at a pipeline of writes.
    fn aim_at(&mut self, client: usize) {
        let writes =
            self.pipelines.clients[client].sent.iter().take_while(|it| it.may_write).count();
        let (disk, net) = (self.plan.disk.latency.1, self.plan.net.delay.1);
        let (plan, nodes) = (self.pipeline_plan(), self.nodes_in_service());
        if let [node] = nodes[..]
            && writes >= 8
            && !plan.is_calm
            && self.rng.chance(0.5)
        {
            self.nodes[node].death =
                Some(Death { step: IoStep::Write, after: self.rng.below(3) as u32 });
        }
        let idle = self.pipelines.clients.iter().position(|it| it.sent.is_empty());
        if let Some(reader) = idle.filter(|_| writes >= 2) {
            let commit_time = if nodes.len() == 1 { disk } else { disk + 3 * net };
            self.schedule_pipeline(reader, commit_time, true);
        }
    }

    /// A client's connection, or a new one. `None` if the node that it tries is down.
    fn connect_pipeline(&mut self, client: usize) -> Option<Connection> {
        if let Some(connection) = self.pipelines.clients[client].connection {
            return Some(connection);
        }
        let (host, number) = (*self.rng.pick(&self.open_hosts), self.pipelines.connections);
        self.hosts[host].core.as_ref()?;
        self.pipelines.connections += 1;
        let id = self.hosts[host].hold_connection(PIPELINED, number);
        self.running_core(host).set_pipeline_order(id, PipelineOrder::Connection);
        Some(*self.pipelines.clients[client].connection.insert(Connection {
            number,
            host,
            id,
            read_mode: *self.rng.pick(&[ReadMode::Leader, ReadMode::Leader, ReadMode::AnyReplica]),
            protocol: *self.rng.pick(&[Protocol::Resp2, Protocol::Resp3]),
            // The highest bit keeps these tokens apart from those of other clients.
            last_token: Token(1 << 63 | number << 32),
            progress_tick: 0,
            is_gated: false,
        }))
    }

    /// Input has arrived on the connection of this number: commands, or its end.
    pub(crate) fn take_pipeline(&mut self, number: u64, only_reads: bool) {
        let Some((client, connection)) = self.connections().find(|it| it.1.number == number) else {
            return;
        };
        if self.rng.chance(0.04) {
            return self.disconnect(client);
        }
        if self.faulty && self.pipeline_plan().has_back_pressure && self.rng.chance(0.3) {
            let Connection { host, id, last_token, .. } = connection;
            let later = Token(last_token.0 + self.rng.between(1, 10));
            match self.pipelines.clients[client].sent.front().map(|sent| sent.token) {
                Some(oldest) if self.rng.chance(0.5) => {
                    self.running_core(host).recall_commands(id, oldest);
                }
                _ => self.running_core(host).close_gate(id, later),
            }
            self.connection(client).is_gated = true;
        }
        self.send_pipeline(client, only_reads);
        if !only_reads {
            self.aim_at(client);
        }
    }

    /// Gives a command to the core of a client.
    pub(super) fn submit(&mut self, client: usize, attempt: &Attempt, awaited: Awaited) {
        self.connection(client).last_token.0 += 1;
        let Connection { host, id, read_mode, last_token: token, .. } = *self.connection(client);
        if self.pipelines.clients[client].sent.is_empty() {
            self.connection(client).progress_tick = self.hosts[host].ticks;
        }
        let at = self.nodes[self.node_of(host)].wall(self.now);
        let command = attempt.decode(at).expect("clients send valid commands");
        let mut cores = self.hosts.iter().filter_map(|host| host.core.as_ref());
        self.pipelines.clients[client].sent.push_back(Sent {
            token,
            awaited,
            arrived: self.now,
            may_write: command.access() == Access::Write,
            is_early: cores.any(|core| core.config().map.number() == 0),
            behind: None,
            follows_refusal: None,
            reply: None,
        });
        let request = Request { client: id, token, via: Via::Plain, read_mode, at, command };
        let Host { core, effects, .. } = &mut self.hosts[host];
        submit(core.as_mut().expect("it runs"), effects, request);
    }

    /// Opens the gates of a core, and checks that each of its connections gets replies.
    pub(crate) fn tick_pipelines(&mut self, host: usize) -> Step {
        let Some(plan) = self.plan.pipelines else { return Ok(()) };
        if plan.has_back_pressure {
            let free = if self.faulty { *self.rng.pick(&[0, 500, usize::MAX]) } else { usize::MAX };
            self.running_core(host).set_reply_room(free, LONG_REPLY_BYTES);
        }
        for (client, connection) in self.connections_of(host) {
            if std::mem::take(&mut self.connection(client).is_gated) {
                self.running_core(host).open_gate(connection.id, None);
            }
            let due = connection.progress_tick + ANSWER_PARTS * ANSWER_TICKS_MAX;
            if let Some(oldest) = self.pipelines.clients[client].sent.front()
                && self.hosts[host].ticks > due
            {
                return Err(self.pipeline_failure("answers", client, oldest, "is never answered"));
            }
        }
        Ok(())
    }

    /// Closes a client's connection, whatever is under way on it.
    pub(super) fn disconnect(&mut self, client: usize) {
        let Connection { host, number, .. } = *self.connection(client);
        self.hosts[host].client_gone(PIPELINED, number);
        self.wake(host);
        self.connection_lost(client);
    }

    /// Ends the connections to a core that has crashed.
    pub(crate) fn pipelines_lost(&mut self, host: usize) {
        for (client, _) in self.connections_of(host) {
            self.connection_lost(client);
        }
    }

    /// The open connections, each with its client.
    pub(super) fn connections(&self) -> impl Iterator<Item = (usize, Connection)> {
        let clients = self.pipelines.clients.iter().enumerate();
        clients.filter_map(|(at, client)| Some((at, client.connection?)))
    }

    pub(super) fn connections_of(&self, host: usize) -> Vec<(usize, Connection)> {
        self.connections().filter(|(_, connection)| connection.host == host).collect()
    }

    pub(super) fn connection(&mut self, client: usize) -> &mut Connection {
        self.pipelines.clients[client].connection.as_mut().expect("the client is connected")
    }

    pub(crate) fn running_core(&mut self, host: usize) -> &mut Core {
        self.hosts[host].core.as_mut().expect("a crash ends the connections of its cores")
    }
}
