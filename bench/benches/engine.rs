//! One core's brain: slots, decoding, and commands through one core and through three.
//!
//! Disks and links cost nothing here. `one_node` is a group of one replica: propose, log, apply,
//! reply. `three_nodes` adds replication; it is measured as a whole and per role. `shards` has the
//! work that many shards add while their state stays in the cache. `commands` has the ways of
//! a client on the plain port through 64 shards, with real Lua.

use std::collections::{HashMap, VecDeque};
use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_control::{Configuration, Node};
use coracle_engine::command::{Command, Script, Selection, decode, transaction};
use coracle_engine::{
    CheckpointWork, ClientId, ClusterMap, Core, CoreAddr, CoreConfig, CoreId, Declined, Drain,
    Effects, FeatureLevel, Input, LogWriter, NodeInfo, PipelineOrder, ReadMode, Recovery, Reply,
    Request, ShortRun, ShortScripts, SlotId, Token, Via, WallMillis,
};
use coracle_raft::{BatchSeq, LogLocation, NodeId, Record};
use coracle_script::{Call, Host, Interpreter, Limits, LogLevel, Sha};
use criterion::{BenchmarkId, Criterion, Throughput};

const KEYS: usize = 1024;
/// So many that what a command touches is not in a near cache, as in a real store.
const MANY_KEYS: usize = 1 << 17;
const AT: WallMillis = WallMillis(1_700_000_000_000);

/// What a node asks for at once.
const CHECKPOINT_STEP_BYTES: usize = 16 << 10;

/// Commands given to a core before it is drained.
const TURN: usize = 64;
/// Commands between two ticks.
const TICK_COMMANDS: u64 = 1024;

fn key(number: usize) -> String {
    format!("key:{number:08}")
}

fn set_commands(keys: usize, value_bytes: usize) -> Vec<Command> {
    let value = vec![b'v'; value_bytes];
    let set = |number| decode(&[b"SET", key(number).as_bytes(), &value], AT);
    // In no order that memory has: the factor is odd, the number of keys a power of two.
    let numbers = (0..keys).map(|number| number.wrapping_mul(2_654_435_761) % keys);
    numbers.map(|number| set(number).expect("a well-formed command")).collect()
}

fn get_commands() -> Vec<Command> {
    let get = |number| decode(&[b"GET", key(number).as_bytes()], AT);
    (0..KEYS).map(|number| get(number).expect("a well-formed command")).collect()
}

/// The logs of all cores.
#[derive(Default)]
struct Log {
    records: u64,
    /// Those of the first writes, which is what is read.
    kept: HashMap<LogLocation, Record>,
    is_filling: bool,
}

impl LogWriter for Log {
    fn fits_in_one_write(&mut self, _: usize, _: usize) -> bool {
        true
    }

    fn begin_write(&mut self, _: usize, _: usize) {}

    fn append(&mut self, _: BatchSeq, record: &Record) -> LogLocation {
        self.records += 1;
        let location = LogLocation::new(self.records >> 20, (self.records & 0xF_FFFF) * 8);
        if self.is_filling {
            self.kept.insert(location, record.clone());
        }
        location
    }
}

struct Lua(Interpreter);

impl ShortScripts for Lua {
    fn run(&mut self, script: Script<'_>, keys: &mut ShortRun<'_>) -> Result<Reply, Declined> {
        let call = Call {
            body: script.body,
            keys: &script.keys,
            args: &script.args,
            started: Instant::now(),
        };
        Ok(self.0.run(Sha::of(call.body), call, &mut Keys(keys)).expect("the script is short"))
    }

    fn is_late(&mut self) -> bool {
        false
    }

    fn users_version(&self) -> u64 {
        0
    }

    fn text(&self, _: &[u8]) -> Option<Arc<[u8]>> {
        None
    }

    fn learn(&mut self, _: &[u8]) {}
}

struct Keys<'a, 'b>(&'a mut ShortRun<'b>);

impl Host for Keys<'_, '_> {
    fn call(&mut self, args: &[&[u8]]) -> Reply {
        self.0.call(args)
    }

    fn log(&mut self, _: LogLevel, _: &str) {}
}

/// Cores with instant disks and links, one per node.
struct Cluster {
    cores: Vec<Core>,
    inputs: Vec<VecDeque<Input>>,
    effects: Effects,
    replies: Vec<Reply>,
    token: u64,
    log: Log,
    lua: Lua,
    via: Via,
    leader: usize,
    /// Time each core has spent.
    spent: Vec<Duration>,
}

impl Cluster {
    /// One group on `nodes` nodes, with a leader.
    fn new(nodes: u32) -> Self {
        let node = |id| NodeInfo {
            id: NodeId::new(id),
            host: "127.0.0.1".into(),
            plain_port: 1,
            core_port: 2,
            peer_port: 3,
        };
        let map = ClusterMap::new((1..=nodes).map(node).collect(), 1, 16, 1);
        Self::with_layout(&map.expect("a possible layout"))
    }

    /// Nodes with a configuration, of which the first leads all shards.
    fn with_shards(nodes: u32, shards: u32) -> Self {
        let nodes = (1..=nodes).map(|id| (id, Node::default())).collect();
        let mut configuration = Configuration::first(nodes, 1, 1024, shards);
        configuration.leaders.fill(1);
        configuration.level = FeatureLevel::NEWEST;
        Self::with_layout(&ClusterMap::of(Arc::new(configuration)))
    }

    /// Returns when one node leads all shards.
    fn with_layout(map: &ClusterMap) -> Self {
        let core = |addr: CoreAddr| {
            let mut config = CoreConfig::new(addr, map.clone());
            config.seed = u64::from(addr.node.get());
            let mut core = Core::new(config, Recovery::new(map.clone(), addr));
            for to in map.cores().filter(|&to| to != addr && map.number() > 0) {
                core.handle(Input::PeerLinked { to, level: FeatureLevel::NEWEST });
            }
            core
        };
        let cores: Vec<Core> = map.cores().map(core).collect();
        let mut cluster = Self {
            inputs: cores.iter().map(|_| VecDeque::new()).collect(),
            spent: vec![Duration::ZERO; cores.len()],
            cores,
            effects: Effects::default(),
            replies: Vec::new(),
            token: 0,
            log: Log::default(),
            lua: Lua(Interpreter::new(
                Limits { time: Duration::from_secs(60), memory_bytes: 64 << 20 },
                Arc::default(),
            )),
            via: Via::Core,
            leader: 0,
        };
        let shards = u64::from(map.group_count());
        let leads_all = |core: &Core| core.stats().leaders == shards && core.stats().applied > 0;
        for _ in 0..10_000 {
            if let Some(leader) = cluster.cores.iter().position(leads_all) {
                cluster.leader = leader;
                return cluster;
            }
            cluster.tick();
        }
        panic!("no leader after 10,000 ticks");
    }

    fn for_plain_port(nodes: u32) -> Self {
        let mut cluster = Self { via: Via::Plain, ..Self::with_shards(nodes, 64) };
        cluster.fill(&set_commands(KEYS, 16));
        cluster.cores[cluster.leader].set_pipeline_order(ClientId(0), PipelineOrder::Connection);
        cluster
    }

    fn tick(&mut self) {
        self.inputs.iter_mut().for_each(|inputs| inputs.push_back(Input::Tick { at: AT }));
        self.settle();
    }

    /// One core takes its inputs and is drained; time is kept for this alone.
    fn turn(&mut self, at: usize) {
        let start = Instant::now();
        while let Some(input) = self.inputs[at].pop_front() {
            self.cores[at].handle(input);
        }
        self.cores[at].drain(Drain::All, &mut self.log, &mut self.lua, &mut self.effects);
        self.spent[at] += start.elapsed();
        let from = CoreAddr { node: NodeId::new(at as u32 + 1), core: CoreId(0) };
        for (to, message) in self.effects.sends.drain(..) {
            let to = to.node.get() as usize - 1;
            self.inputs[to].push_back(Input::Peer { from, message });
        }
        assert_eq!(self.effects.loads.len(), 0, "what a follower lacks is still in memory");
        for read in self.effects.reads.drain(..) {
            let record = Ok(self.log.kept[&read.location].clone());
            self.inputs[at].push_back(Input::ValueRead { id: read.id, record });
        }
        if let Some(batch) = self.effects.batch.take() {
            self.inputs[at].push_back(Input::Persisted(batch));
        }
        self.effects.proposed.clear();
        self.replies.extend(self.effects.replies.drain(..).map(|(_, reply)| reply));
    }

    /// Whether a core has something to do.
    fn is_busy(&self, at: usize) -> bool {
        !self.inputs[at].is_empty() || self.cores[at].has_pending(Drain::All)
    }

    fn settle(&mut self) {
        while (0..self.cores.len()).any(|at| self.is_busy(at)) {
            for at in 0..self.cores.len() {
                if self.is_busy(at) {
                    self.turn(at);
                }
            }
        }
    }

    /// The first writes.
    fn fill(&mut self, commands: &[Command]) {
        self.log.is_filling = true;
        commands.chunks(TURN).for_each(|commands| self.execute(commands));
        self.log.is_filling = false;
    }

    /// Has the leader execute the commands and checks that all were answered without error.
    fn execute(&mut self, commands: &[Command]) {
        self.replies.clear();
        for command in commands {
            self.token += 1;
            self.inputs[self.leader].push_back(Input::Request(Request {
                client: ClientId(0),
                token: Token(self.token),
                via: self.via,
                read_mode: ReadMode::Leader,
                at: AT,
                command: command.clone(),
            }));
        }
        self.settle();
        assert_eq!(self.replies.len(), commands.len());
        let refused = self.replies.iter().find(|reply| matches!(reply, Reply::Error(_)));
        assert!(refused.is_none(), "{refused:?}");
    }

    /// Makes a whole checkpoint; the time that its steps take.
    fn checkpoint(&mut self) -> Duration {
        let (mut spent, mut sections) = (Duration::ZERO, 0);
        loop {
            let start = Instant::now();
            self.cores[0].checkpoint_step(CHECKPOINT_STEP_BYTES);
            spent += start.elapsed();
            self.cores[0].drain(Drain::All, &mut self.log, &mut self.lua, &mut self.effects);
            let mut finished = None;
            for work in self.effects.checkpoint.drain(..) {
                match work {
                    CheckpointWork::Begin { .. } | CheckpointWork::Discard(_) => {}
                    CheckpointWork::Section { draft, .. } => sections += black_box(draft).bytes(),
                    CheckpointWork::Finish { number } => finished = Some(number),
                }
            }
            if let Some(number) = finished {
                assert!(sections > MANY_KEYS * 40, "{sections} bytes");
                self.inputs[0].push_back(Input::Checkpointed { number, result: Ok(()) });
                self.settle();
                return spent;
            }
        }
    }
}

/// Whose time counts.
#[derive(Clone, Copy)]
enum Who {
    All,
    Leader,
    OneFollower,
}

impl Who {
    fn spent(self, cluster: &Cluster) -> Duration {
        let follower = (cluster.leader + 1) % cluster.cores.len();
        match self {
            Self::All => cluster.spent.iter().sum(),
            Self::Leader => cluster.spent[cluster.leader],
            Self::OneFollower => cluster.spent[follower],
        }
    }
}

fn through(criterion: &mut Criterion, name: &str, nodes: u32, cases: &[(&str, Who)]) {
    let mut group = criterion.benchmark_group(name);
    group.throughput(Throughput::Elements(TURN as u64));
    let small = set_commands(KEYS, 16);
    let large = set_commands(KEYS, 4096);
    let many = set_commands(MANY_KEYS, 100);
    let get = get_commands();
    let loads = [
        ("set_16b", &small, &large),
        ("set_4k", &large, &large),
        ("set_100b_many_keys", &many, &many),
        ("get_4k", &get, &large),
    ];
    for &(role, who) in cases {
        for (what, commands, filling) in loads {
            // Made once: criterion calls the closure for every sample.
            let mut state = None;
            let mut turns = commands.chunks(TURN).cycle();
            group.bench_function(BenchmarkId::new(what, role), |bencher| {
                let cluster = state.get_or_insert_with(|| {
                    let mut cluster = Cluster::new(nodes);
                    cluster.fill(filling);
                    cluster
                });
                bencher.iter_custom(|count| {
                    let before = who.spent(cluster);
                    for _ in 0..count {
                        cluster.execute(turns.next().expect("a cycle does not end"));
                    }
                    who.spent(cluster) - before
                });
            });
        }
    }
    group.finish();
}

/// Batches of about the sizes that the two loads of the benchmark `shards` make.
fn shards(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("shards");
    let commands = set_commands(KEYS, 16);
    for (batch, shards) in [(16, 8), (16, 64), (64, 8), (64, 64)] {
        let mut cluster = None;
        let mut turns = commands.chunks(batch).cycle();
        group.throughput(Throughput::Elements(batch as u64));
        group.bench_function(BenchmarkId::new(format!("batch_of_{batch}"), shards), |bencher| {
            let cluster = cluster.get_or_insert_with(|| Cluster::with_shards(3, shards));
            bencher.iter(|| cluster.execute(turns.next().expect("a cycle does not end")));
        });
    }
    group.finish();
}

/// One command at a time, from its request to its reply.
fn commands(criterion: &mut Criterion) {
    const ADD_JOB: &[u8] = b"local id = redis.call('INCR', KEYS[1]) \
        redis.call('HSET', 'job:' .. id % 1000, 'data', ARGV[1]) \
        return redis.call('XADD', KEYS[2], 'MAXLEN', 100, '*', 'added', id)";
    let command = |words: &[&[u8]]| decode(words, AT).expect("a well-formed command");
    let transfer = [command(&[b"DECR", b"from"]), command(&[b"INCR", b"to"])];
    let (keys, args) = (vec![&b"ids"[..], b"events"], vec![&[b'v'; 64][..]]);
    let add_job =
        Script { body: ADD_JOB, keys, args, is_read_only: false }.command(Selection::CLUSTER, 0);
    let loads = [
        ("write", set_commands(KEYS, 16)),
        ("read", get_commands()),
        ("script", vec![add_job.expect("a well-formed call")]),
        ("transaction", vec![transaction(&[], &transfer, AT)]),
    ];
    let mut group = criterion.benchmark_group("commands");
    for (nodes, layout) in [(1, "one_node"), (3, "three_nodes")] {
        for (name, commands) in &loads {
            let (mut cluster, mut turns) = (None, commands.chunks(1).cycle());
            group.bench_function(BenchmarkId::new(*name, layout), |bencher| {
                let cluster = cluster.get_or_insert_with(|| Cluster::for_plain_port(nodes));
                bencher.iter(|| {
                    cluster.execute(turns.next().expect("a cycle does not end"));
                    // Ticks drop the decisions of transactions.
                    if cluster.token.is_multiple_of(TICK_COMMANDS) {
                        cluster.tick();
                    }
                });
            });
        }
    }
    group.finish();
}

fn slots(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("slot_of_key");
    let cases = [("plain_12", "key:00000042"), ("tag_5", "{user1}:profile:00000042")];
    for (name, key) in cases {
        group.bench_function(name, |bencher| {
            bencher.iter(|| SlotId::of_key(black_box(key.as_bytes())));
        });
    }
    group.finish();
}

/// From arguments to the encoded command, with one copy of the value and its checksum.
fn decoding(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("decode");
    let value = vec![b'v'; 4096];
    let cases: [(&str, Vec<&[u8]>); 3] = [
        ("get", vec![b"GET", b"key:00000042"]),
        ("set_16b", vec![b"SET", b"key:00000042", &value[..16]]),
        ("set_4k", vec![b"SET", b"key:00000042", &value]),
    ];
    for (name, args) in &cases {
        group.bench_function(*name, |bencher| {
            bencher.iter(|| decode(black_box(args), AT).expect("a well-formed command"));
        });
    }
    group.finish();
}

/// The sections of a checkpoint, per key: the core does nothing else meanwhile.
fn checkpoint(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("checkpoint");
    group.throughput(Throughput::Elements(MANY_KEYS as u64));
    group.sample_size(20);
    let mut cluster = None;
    group.bench_function("many_keys", |bencher| {
        let cluster = cluster.get_or_insert_with(|| {
            let mut cluster = Cluster::new(1);
            let many = set_commands(MANY_KEYS, 100);
            many.chunks(TURN).for_each(|commands| cluster.execute(commands));
            cluster
        });
        bencher.iter_custom(|count| (0..count).map(|_| cluster.checkpoint()).sum());
    });
    group.finish();
}

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    slots(&mut criterion);
    decoding(&mut criterion);
    through(&mut criterion, "one_node", 1, &[("all", Who::All)]);
    let roles = [("all", Who::All), ("leader", Who::Leader), ("follower", Who::OneFollower)];
    through(&mut criterion, "three_nodes", 3, &roles);
    commands(&mut criterion);
    shards(&mut criterion);
    checkpoint(&mut criterion);
    criterion.final_summary();
}
