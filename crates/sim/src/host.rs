//! The state of simulated nodes and of their cores (hosts).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use coracle_control::Configuration;
use coracle_engine::command::{Command, decode, transaction};
use coracle_engine::{
    ClientId, ClusterMap, Core, CoreAddr, Effects, EventReader, FeatureLevel, Input, ReadMode,
    Reply, Request, Token, Via, WallMillis,
};
use coracle_net::peers::{Start, StartHistory};
use coracle_net::resp::{self, Limits, Parsed, Protocol, RequestParser};
use coracle_net::rollback::Witness;
use coracle_raft::{GroupId, LogIndex, NodeId, Raft, Role, Term};
use coracle_wal::Identity;

use crate::acquaintances::Acquaintances;
use crate::arrival::{Arrival, Commands, Death};
use crate::disk::SimDisk;
use crate::incarnations::IncarnationModel;
use crate::leases::LeaseSetup;
use crate::network::CLUSTER_ID;
use crate::orders::OPERATOR;
use crate::queue::Micros;
use crate::storage::Storage;

/// In place of the index of a client, for a command that may block for ever.
pub(crate) const SLEEPER: usize = usize::MAX - 1;
/// The same for the clients in connection order.
pub(crate) const PIPELINED: usize = usize::MAX - 2;
/// The same for the producers and workers of a run with redelivery.
pub(crate) const WORKER: usize = usize::MAX - 3;
/// The same for the clients of a run with key events.
pub(crate) const LISTENER: usize = usize::MAX - 4;
/// The same for those of a run with growing keys.
pub(crate) const GROWER: usize = usize::MAX - 5;

/// Ticks of a core after which it must have answered a command: the time until it gives up finding
/// a leader, that until it gives up waiting for the leader's answer, and a little more.
pub(crate) const ANSWER_TICKS_MAX: u64 = 220;

/// How many times as long a command on the whole keyspace may take.
pub(crate) const ANSWER_PARTS: u64 = 10;

/// The same for a coordinated command. No attempt begins after its deadline, but the last one may
/// still fetch, prepare, decide and inquire, each with a deadline of its own.
const COORDINATED_PARTS: u64 = 5;

/// A client's connection, on the node's side.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connection {
    client: usize,
    /// The pipeline that it has sent last.
    serial: u64,
    unanswered: usize,
    /// The client has closed its side.
    is_half_closed: bool,
}

/// The client that waits for the reply to a token.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asker {
    connection: ClientId,
    pub(crate) client: usize,
    pub(crate) serial: u64,
    pub(crate) step: usize,
    pub(crate) protocol: Protocol,
    /// The tick of its core at which it came.
    pub(crate) arrived: u64,
    /// The tick of its core by which it must have been answered.
    pub(crate) due: u64,
    pub(crate) blocks: bool,
}

/// The state of a replica at its last trace event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) group: GroupId,
    pub(crate) role: Role,
    pub(crate) term: Term,
    pub(crate) commit: LogIndex,
    /// Index of its membership entry.
    pub(crate) membership: LogIndex,
}

impl Seen {
    pub(crate) fn of((group, raft): (GroupId, &Raft)) -> Self {
        let (role, term, commit) = (raft.role(), raft.term(), raft.commit());
        Self { group, role, term, commit, membership: raft.membership_index() }
    }
}

/// One core of one node.
pub(crate) struct Host {
    pub(crate) addr: CoreAddr,
    pub(crate) disk: SimDisk,
    pub(crate) acquaintances: Acquaintances,
    pub(crate) incarnations: IncarnationModel,
    pub(crate) core: Option<Core>,
    pub(crate) storage: Option<Storage>,
    /// Counts the processes of this host; events of an earlier one are dropped.
    pub(crate) generation: u64,
    pub(crate) inbox: VecDeque<Arrival>,
    pub(crate) turn_planned: bool,
    /// A turn is planned for when the next batch may be made.
    pub(crate) seal_planned: bool,
    pub(crate) effects: Effects,
    pub(crate) askers: BTreeMap<Token, Asker>,
    /// By [`ClientId`].
    pub(crate) connections: Vec<Connection>,
    pub(crate) next_token: u64,
    /// Ticks that its cores have seen.
    pub(crate) ticks: u64,
    pub(crate) seen: Vec<Seen>,
    /// The events of entries that a crash would undo, each with the generation that has made them.
    pub(crate) unsynced_events: Vec<(u64, (GroupId, LogIndex, EventReader))>,
    /// The disk is stuck: completions wait in `held`.
    pub(crate) stuck: bool,
    pub(crate) held: Vec<Arrival>,
    pub(crate) disk_slowness: u64,
    /// Its checkpoints make no progress before this time.
    pub(crate) checkpoints_from: Micros,
    pub(crate) write_fails: bool,
    /// Damage was injected into its log.
    pub(crate) damaged: bool,
    /// It has lost its log or its checkpoints. What is left is intact.
    pub(crate) has_lost_files: bool,
    /// Values or entries that other replicas have were damaged.
    pub(crate) values_damaged: bool,
    /// The only damage is to one checkpoint: recovery uses the previous one.
    pub(crate) only_checkpoint: bool,
    /// The file name of a damaged checkpoint, which must not cause any loss.
    pub(crate) bad_checkpoint: Option<String>,
}

impl Host {
    pub(crate) fn new(addr: CoreAddr) -> Self {
        Self {
            addr,
            disk: SimDisk::new(),
            acquaintances: Acquaintances::default(),
            incarnations: IncarnationModel::default(),
            core: None,
            storage: None,
            generation: 0,
            inbox: VecDeque::new(),
            turn_planned: false,
            seal_planned: false,
            effects: Effects::default(),
            askers: BTreeMap::new(),
            connections: Vec::new(),
            next_token: 0,
            ticks: 0,
            seen: Vec::new(),
            unsynced_events: Vec::new(),
            stuck: false,
            held: Vec::new(),
            disk_slowness: 1,
            checkpoints_from: 0,
            write_fails: false,
            damaged: false,
            has_lost_files: false,
            values_damaged: false,
            only_checkpoint: false,
            bad_checkpoint: None,
        }
    }

    /// The owner that its files name.
    pub(crate) fn identity(&self) -> Identity {
        Identity { cluster: CLUSTER_ID, node: self.addr.node, core: u32::from(self.addr.core.0) }
    }

    /// Parses and submits the commands of a connection. The error describes a protocol failure.
    pub(crate) fn take(
        &mut self,
        commands: &Commands,
        may_coordinate: bool,
        at: WallMillis,
    ) -> Result<(), String> {
        let mut parser = RequestParser::new(Limits::DEFAULT);
        let mut ranges = Vec::new();
        let mut input = commands.bytes.as_slice();
        let mut parsed = Vec::new();
        for _ in 0..commands.count {
            let consumed = match parser.parse(input, &mut ranges) {
                Ok(Parsed::Complete { consumed }) => consumed,
                other => return Err(format!("a client's command is parsed as {other:?}")),
            };
            let args: Vec<&[u8]> = ranges.iter().map(|range| &input[range.clone()]).collect();
            parsed.push(decode(&args, at).map_err(|reply| format!("refused: {reply:?}"))?);
            input = &input[consumed..];
        }
        if commands.as_one {
            parsed = vec![transaction(&[], &parsed, at)];
        }
        for attempt in &commands.attempts {
            parsed.push(attempt.decode(at).map_err(|reply| format!("refused: {reply:?}"))?);
        }
        let Commands { client, serial, via, read_mode, protocol, .. } = *commands;
        // A transaction on one bucket is coordinated too, if it could meet a limit.
        let may_coordinate = may_coordinate || parsed.iter().any(Command::is_transaction);
        let parts_each = if may_coordinate { COORDINATED_PARTS } else { 1 };
        self.submit((client, serial), (via, read_mode, protocol), parsed, parts_each, at);
        Ok(())
    }

    /// Takes the command of an operator.
    pub(crate) fn take_order(&mut self, serial: u64, command: Command, at: WallMillis) {
        let manner = (Via::Plain, ReadMode::Leader, Protocol::default());
        self.submit((OPERATOR, serial), manner, vec![command], 1, at);
    }

    /// Takes a command that may block for ever.
    pub(crate) fn take_sleeper(&mut self, serial: u64, command: Command, at: WallMillis) {
        let manner = (Via::Plain, ReadMode::Leader, Protocol::default());
        self.submit((SLEEPER, serial), manner, vec![command], u32::MAX.into(), at);
    }

    /// The layout that its running core follows.
    pub(crate) fn layout(&self) -> &Arc<ClusterMap> {
        &self.core.as_ref().expect("only running cores are asked").config().map
    }

    fn submit(
        &mut self,
        (client, serial): (usize, u64),
        (via, read_mode, protocol): (Via, ReadMode, Protocol),
        parsed: Vec<Command>,
        parts_each: u64,
        at: WallMillis,
    ) {
        let connection = self.connect(client, serial);
        let Some(core) = self.core.as_mut() else { return };
        let mut parts = 0;
        for (step, command) in parsed.into_iter().enumerate() {
            self.next_token += 1;
            let token = Token(self.generation << 40 | self.next_token);
            // Each may wait for those before it. What asks many groups, one after the other, asks
            // each with a deadline of its own.
            parts += if command.is_keyspace_wide() { ANSWER_PARTS } else { parts_each };
            let due = self.ticks + parts * ANSWER_TICKS_MAX;
            let (arrived, blocks) = (self.ticks, command.blocks());
            let asker = Asker { connection, client, serial, step, protocol, arrived, due, blocks };
            self.askers.insert(token, asker);
            self.connections[connection.0 as usize].unanswered += 1;
            let request = Request { client: connection, token, via, read_mode, at, command };
            submit(core, &mut self.effects, request);
        }
    }

    /// The connection by which a pipeline comes: the client's last one, unless that has answers to
    /// give that the client does not wait for any more.
    fn connect(&mut self, client: usize, serial: u64) -> ClientId {
        let is_free = |connection: &Connection| connection.unanswered == 0;
        let own = |connection: &Connection| {
            is_free(connection) && connection.client == client && !connection.is_half_closed
        };
        let new = Connection { client, serial, unanswered: 0, is_half_closed: false };
        let index = self.connections.iter().position(own).unwrap_or_else(|| {
            let index = self.connections.iter().position(is_free).unwrap_or_else(|| {
                self.connections.push(new);
                self.connections.len() - 1
            });
            self.close(index);
            index
        });
        self.connections[index] = new;
        ClientId(index as u32)
    }

    /// A token for a command that has no [`Asker`].
    pub(crate) const fn token(&mut self) -> Token {
        self.next_token += 1;
        Token(self.generation << 40 | self.next_token)
    }

    /// Opens a connection that nobody else gets before [`Host::client_gone`].
    pub(crate) fn hold_connection(&mut self, client: usize, serial: u64) -> ClientId {
        let id = self.connect(client, serial);
        self.connections[id.0 as usize].unanswered = 1;
        id
    }

    fn close(&mut self, index: usize) {
        let id = ClientId(index as u32);
        self.askers.retain(|_, asker| asker.connection != id);
        self.connections[index].unanswered = 0;
        if let Some(core) = &mut self.core {
            core.handle(Input::ClientGone(id));
        }
    }

    /// Closes the connection by which a client sent this pipeline.
    pub(crate) fn client_gone(&mut self, client: usize, serial: u64) {
        if let Some(index) = self.connection_of(client, serial) {
            self.close(index);
        }
    }

    /// As [`Host::client_gone`], but only the client's side is closed.
    pub(crate) fn client_leaves(&mut self, client: usize, serial: u64) {
        if let (Some(index), Some(core)) = (self.connection_of(client, serial), &mut self.core) {
            self.connections[index].is_half_closed = true;
            core.client_leaves(ClientId(index as u32));
        }
    }

    /// Whether this pipeline is a blocked command without a try under way.
    pub(crate) fn sleeps(&self, client: usize, serial: u64) -> bool {
        let found = self.connection_of(client, serial).zip(self.core.as_ref());
        found.is_some_and(|(index, core)| core.is_asleep(ClientId(index as u32)))
    }

    fn connection_of(&self, client: usize, serial: u64) -> Option<usize> {
        self.connections.iter().position(|open| (open.client, open.serial) == (client, serial))
    }

    /// Counts a tick. Returns a command whose reply is overdue, if any.
    pub(crate) fn tick(&mut self) -> Option<Asker> {
        self.ticks += 1;
        self.askers.values().find(|asker| self.ticks > asker.due).copied()
    }

    /// Encodes a reply, and returns it with its recipient.
    pub(crate) fn answer(&mut self, token: Token, reply: &Reply) -> Option<(Asker, Vec<u8>)> {
        let asker = self.askers.remove(&token)?;
        self.connections[asker.connection.0 as usize].unanswered -= 1;
        let mut bytes = Vec::new();
        resp::encode_reply(reply, asker.protocol, &mut bytes);
        Some((asker, bytes))
    }
}

/// A copy of everything a node has on disk.
#[derive(Clone, Debug)]
pub(crate) struct Copy {
    pub(crate) start_history: Option<StartHistory>,
    pub(crate) configuration: Option<Arc<Configuration>>,
    pub(crate) cores: Vec<CoreCopy>,
}

/// The log of a core, and what it knows of other nodes.
pub(crate) type CoreCopy = (SimDisk, Vec<(NodeId, Start)>, Witness);

/// One node.
pub(crate) struct Node {
    pub(crate) service: Service,
    pub(crate) up: bool,
    /// Counts the node's crashes, so that a start planned before the last one is ignored.
    pub(crate) generation: u64,
    pub(crate) paused_until: Micros,
    /// When it sent the newest frame that another node has taken.
    pub(crate) last_heard: Micros,
    /// How many times slower than usual its cores are.
    pub(crate) slowness: u64,
    /// The time at which each executor is free. With fewer executors than cores, one runs several.
    pub(crate) busy: Vec<Micros>,
    /// The feature level of the version that it runs.
    pub(crate) level: FeatureLevel,
    /// Offset of the wall clock from true time, and the drift of the node's clocks.
    pub(crate) clock_ms: i64,
    pub(crate) drift_ppm: i64,
    /// The lease settings of its last process, in runs with leases.
    pub(crate) leases: Option<LeaseSetup>,
    /// The starts that its disk records; `None` before the first.
    pub(crate) start_history: Option<StartHistory>,
    /// The newest configuration on its disk.
    pub(crate) configuration: Option<Arc<Configuration>>,
    /// An older state of its disk.
    pub(crate) copy: Option<Copy>,
    /// Damage was injected into its disk: into the log of one of its cores, or all of it.
    pub(crate) damaged: bool,
    /// It has another disk than before, or an old copy of it.
    pub(crate) amnesiac: bool,
    /// A peer has proven that it runs on an old copy.
    pub(crate) is_rolled_back: bool,
    /// Number of the disk that the others knew before.
    pub(crate) lost_disk: Option<u64>,
    /// How many starts of that disk the present one remembers.
    pub(crate) starts_kept: u64,
    /// Numbers of the lost disks that its new one replaces, as it knows.
    pub(crate) replaces: Vec<u64>,
    /// Nodes that refuse the running process, and how often a process gave up because of it.
    pub(crate) refused_by: BTreeSet<NodeId>,
    pub(crate) refused_starts: u32,
    /// The reason why it does not start again.
    pub(crate) refused: Option<String>,
    pub(crate) crash_loops: u32,
    /// Its next planned crash.
    pub(crate) death: Option<Death>,
}

/// Whether a node is meant to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    /// A spare that waits until a configuration lists it.
    Unlisted,
    Running,
    /// It has learned that it was removed.
    Removed,
    Destroyed,
}

impl Node {
    pub(crate) fn new(service: Service, level: FeatureLevel, cores: usize, drift_ppm: i64) -> Self {
        Self {
            service,
            up: false,
            generation: 0,
            paused_until: 0,
            last_heard: 0,
            slowness: 1,
            busy: vec![0; cores],
            level,
            clock_ms: 0,
            drift_ppm,
            leases: None,
            start_history: None,
            configuration: None,
            copy: None,
            damaged: false,
            amnesiac: false,
            is_rolled_back: false,
            lost_disk: None,
            starts_kept: 0,
            replaces: Vec::new(),
            refused_by: BTreeSet::new(),
            refused_starts: 0,
            refused: None,
            crash_loops: 0,
            death: None,
        }
    }

    /// The boot clock, in milliseconds.
    pub(crate) fn boot(&self, now: Micros) -> u64 {
        let offset = self.leases.map_or(0, |leases| leases.boot_offset_ms);
        offset + now.saturating_add_signed(self.drift(now)) / 1000
    }

    /// How far its clocks have run ahead. They jump once a second, but for leases they must not.
    fn drift(&self, now: Micros) -> i64 {
        match self.leases {
            Some(_) => now.cast_signed() * self.drift_ppm / 1_000_000,
            None => now.cast_signed() / 1_000_000 * self.drift_ppm,
        }
    }

    /// The wall clock.
    pub(crate) fn wall(&self, now: Micros) -> WallMillis {
        let drifted = now.cast_signed() + self.drift(now);
        let ms = 1_700_000_000_000 + drifted / 1000 + self.clock_ms;
        WallMillis(u64::try_from(ms).unwrap_or(0))
    }

    /// The length of one of its ticks.
    pub(crate) fn tick(&self, tick: Micros) -> Micros {
        let longer = i64::try_from(tick).unwrap_or(0) * self.drift_ppm / 1_000_000;
        tick.saturating_add_signed(-longer).max(1)
    }
}

/// Hands a command to a core as a node does. Some reads take the long way although they need not.
pub(crate) fn submit(core: &mut Core, effects: &mut Effects, mut request: Request) {
    let Request { client, token, command, .. } = &mut request;
    match (token.0 % 4 != 0).then(|| core.read_at_once(*client, command, 256)).flatten() {
        Some(read) => effects.replies.push((*token, read.reply)),
        None => core.handle(Input::Request(request)),
    }
}
