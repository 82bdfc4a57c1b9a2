//! Real clusters for end-to-end tests: processes of the real binary on free loopback ports, with
//! data on a real disk.
//!
//! Contract: a [`Cluster`] kills its processes when it is dropped, and they end by themselves
//! should the test process die. When a test panics, the ends of the nodes' logs are shown and
//! their directory stays.

#![allow(unreachable_pub, reason = "everything here is for the whole test binary")]
#![allow(clippy::print_stderr, reason = "logs are shown when a test fails")]

pub mod cgroup;
pub mod client;
pub mod clock;
pub mod conda;
pub mod confine;
pub mod control;
pub mod http;
pub mod ledger;
pub mod mount;
pub mod preload;
pub mod process;
pub mod relay;
pub mod s3;
mod skip;
pub mod store;
pub mod stored;

use std::fs::{self, OpenOptions};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use coracle_engine::Reply;
use procfs::process::Task;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use client::Client;
pub(crate) use skip::skip;

/// The binary under test.
pub const CORACLE: &str = env!("CARGO_BIN_EXE_coracle");
/// How long a healthy cluster may take for anything.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// How long leaderships of a new cluster may move.
const BALANCE_MAX: Duration = Duration::from_secs(5);
/// Pause between two looks at something that changes by itself.
const POLL: Duration = Duration::from_millis(10);

/// What a cluster is made of.
#[derive(Clone, Debug)]
pub struct Options {
    /// Number of nodes.
    pub nodes: u32,
    /// Cores per node.
    pub cores: u16,
    /// Shards, each with a group; 0: the default, a group for each core.
    pub groups: u32,
    /// More flags of `coracle node`.
    pub flags: Vec<String>,
}

/// Whether a line of `INFO` counts all groups.
fn has_all_groups(client: &mut Client, line: &str) -> bool {
    let [all, counted] = ["coracle_groups", line].map(|it| client.info_line(it).ok());
    all.is_some() && all == counted
}

impl Default for Options {
    fn default() -> Self {
        Self { nodes: 3, cores: 1, groups: 4, flags: Vec::new() }
    }
}

impl Options {
    /// Adds a peer secret, without which there can be no users. The file must outlive the nodes.
    pub fn with_peer_secret(mut self) -> (Self, NamedTempFile) {
        let secret = NamedTempFile::new().expect("a file");
        fs::write(&secret, "0123456789abcdef0123456789abcdef").expect("write");
        self.flags.push(format!("--peer-secret-file={}", secret.path().display()));
        (self, secret)
    }

    /// One node, for what concerns only one.
    pub fn single() -> Self {
        Self { nodes: 1, ..Self::default() }
    }
}

/// The ports of one node.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    /// Plain client port.
    pub plain: u16,
    /// Client port of core 0.
    pub core: u16,
    /// Peer port of core 0.
    pub peer: u16,
}

impl Ports {
    /// Node `id` at these ports, as `--node` takes it.
    pub fn of(self, id: u32) -> String {
        format!("{id}=127.0.0.1:{}/{}/{}", self.plain, self.core, self.peer)
    }
}

/// One node of a cluster, running or not.
#[derive(Debug)]
pub struct Node {
    /// Its number, from 1.
    pub id: u32,
    /// Its ports.
    pub ports: Ports,
    /// Its data directory.
    pub data_dir: PathBuf,
    log: PathBuf,
    args: Vec<String>,
    child: Option<Child>,
}

impl Node {
    /// Starts its process.
    pub fn start(&mut self) {
        self.start_with(&[]);
    }

    /// Starts its process with these variables in its environment.
    pub fn start_with(&mut self, environment: &[(&str, &str)]) {
        let mut command = Command::new(CORACLE);
        command.env_clear().envs(environment.iter().copied());
        self.start_by(command);
    }

    /// Starts its process by a command that takes its arguments and becomes that process.
    pub fn start_by(&mut self, command: Command) {
        let log = OpenOptions::new().create(true).append(true).open(&self.log).expect("log file");
        self.spawn(command, log.into());
    }

    /// Starts its process with a pipe for its log that nobody reads. As under systemd, stdout goes
    /// to the same place.
    pub fn start_unheard(&mut self) {
        let mut command = Command::new("/bin/sh");
        command.env_clear().args(["-c", r#"exec "$0" "$@" >&2"#, CORACLE]);
        self.spawn(command, Stdio::piped());
    }

    fn spawn(&mut self, mut command: Command, log: Stdio) {
        assert!(self.child.is_none(), "node {} runs already", self.id);
        let child = command
            .args(&self.args)
            .env("RUST_BACKTRACE", "1")
            // So that the whole suite can run on the other back end.
            .envs(std::env::var_os("TEST_IO").map(|io| ("CORACLE_IO", io)))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("start a node");
        self.child = Some(child);
    }

    /// Kills its process at once, as `kill -9` does.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("kill a child");
            child.wait().expect("wait for a child");
        }
    }

    /// Stops its process in order (SIGTERM); its status.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_for_exit()
    }

    /// Waits until its process ends by itself.
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let mut child = self.child.take().expect("it was started");
        let mut status = None;
        wait_until("the node ends", || {
            status = child.try_wait().expect("wait for a child");
            status.is_some()
        });
        status.expect("just seen")
    }

    /// Stops it where it is, without its knowledge (SIGSTOP). Returns when all its threads stand:
    /// on a busy machine some go on for milliseconds, and execute what is sent to them.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        let stands = |task: Task| task.stat().map_or(true, |it| it.state == 'T');
        wait_until("it stands still", || {
            self.in_procfs().tasks().expect("it runs").flatten().all(stands)
        });
    }

    pub fn in_procfs(&self) -> procfs::process::Process {
        procfs::process::Process::new(self.pid().cast_signed()).expect("it runs")
    }

    /// The most resident memory that it has had.
    pub fn peak_bytes(&self) -> usize {
        (self.in_procfs().status().expect("it runs").vmhwm.expect("a peak") << 10) as usize
    }

    /// Lets it go on (SIGCONT).
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Tells it that its terminal is gone (SIGHUP).
    pub fn hang_up(&self) {
        self.signal(Signal::HUP);
    }

    fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("it runs");
        let pid = Pid::from_raw(i32::try_from(child.id()).expect("a pid")).expect("not zero");
        kill_process(pid, signal).expect("signal a child");
    }

    /// The number of its process.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    /// Whether its process runs.
    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.try_wait().expect("wait").is_none())
    }

    /// Host and plain port.
    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.ports.plain)
    }

    /// A connection to its plain port.
    pub fn client(&self) -> Client {
        Client::connect(self.ports.plain).expect("the node serves")
    }

    /// A connection to the port of its core 0.
    pub fn core_client(&self) -> Client {
        Client::connect(self.ports.core).expect("the node serves")
    }

    /// What it has logged.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// What it has logged, once that contains `text`: a running node writes its log a little later
    /// than what it tells of can be seen.
    pub fn log_with(&self, text: &str) -> String {
        wait_until(&format!("node {} logs \"{text}\"", self.id), || self.log().contains(text));
        self.log()
    }

    /// The arguments its process is started with.
    pub fn args(&self) -> &[String] {
        &self.args
    }

    /// The value of a flag that it has.
    pub fn flag(&self, flag: &str) -> &str {
        &self.args[self.args.iter().position(|arg| arg == flag).expect("it was given") + 1]
    }

    /// From its next start on a flag has another value. Flags that are not there are added.
    pub fn set(&mut self, flag: &str, value: &str) {
        match self.args.iter().position(|arg| arg == flag) {
            Some(at) => value.clone_into(&mut self.args[at + 1]),
            None => self.args.extend([flag, value].map(str::to_owned)),
        }
    }

    /// From its next start on a flag is not given, and its configuration file decides.
    pub fn unset(&mut self, flag: &str) {
        let at = self.args.iter().position(|arg| arg == flag).expect("it was given");
        self.args.drain(at..at + 2);
    }

    /// From its next start on it has this list of nodes, each as `--node` takes it.
    pub fn set_node_addresses(&mut self, nodes: &[String]) {
        let node_args = self.args.iter_mut().filter(|arg| arg.contains("=127.0.0.1:"));
        node_args.zip(nodes).for_each(|(arg, node)| arg.clone_from(node));
    }

    /// From its next start on it looks for a node of the cluster at another host.
    pub fn look_for(&mut self, node: u32, host: &str) {
        let (old, new) = (format!("{node}=127.0.0.1:"), format!("{node}={host}:"));
        self.args.iter_mut().for_each(|arg| *arg = arg.replace(&old, &new));
    }
}

/// A cluster of node processes.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes; node `n` is at `n - 1`.
    pub nodes: Vec<Node>,
    dir: PathBuf,
    options: Options,
    /// Keeps other clusters off the blocks of ports.
    reserved: Vec<TcpListener>,
}

impl Cluster {
    /// Starts a cluster and waits until every group has a leader.
    pub fn start(options: &Options) -> Self {
        Self::prepare(options).started()
    }

    /// As [`Cluster::start`], with as many buckets as a node has by default. Otherwise a colocated
    /// database has only one.
    pub fn start_with_all_buckets(options: &Options) -> Self {
        let mut cluster = Self::prepare(options);
        cluster.nodes.iter_mut().for_each(|node| node.unset("--shards"));
        cluster.started()
    }

    fn started(mut self) -> Self {
        self.nodes.iter_mut().for_each(Node::start);
        self.wait_until_ready();
        self.wait_until_balanced();
        self
    }

    /// Everything but the processes.
    pub fn prepare(options: &Options) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name =
            format!("cluster-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::SeqCst));
        // Below the build directory: a real disk, where /tmp may be memory without direct I/O.
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        // A failed test leaves its directory, and process ids are used again.
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).expect("create the cluster's directory");
        let (reserved, ports) = reserve(options);
        let mut cluster = Self { nodes: Vec::new(), dir, options: options.clone(), reserved };
        let mut layout = match options.groups {
            0 => "--shards 256".to_owned(),
            groups => format!("--groups {groups} --shards 64"),
        };
        for (id, ports) in (1..).zip(&ports) {
            layout += &format!(" --node {}", ports.of(id));
        }
        ports.into_iter().for_each(|ports| cluster.push_node(ports, &layout));
        cluster
    }

    /// Sets the number of cores of the nodes that are added from now on.
    pub const fn set_cores(&mut self, cores: u16) {
        self.options.cores = cores;
    }

    /// Prepares a node that joins through the others when it is started. Returns its index.
    pub fn add_node(&mut self) -> usize {
        let (index, ports) = (self.nodes.len(), self.free_ports());
        let others: Vec<_> = self.nodes.iter().map(Node::endpoint).collect();
        let layout = format!("--join {} --node {}", others.join(","), ports.of(index as u32 + 1));
        self.push_node(ports, &layout);
        index
    }

    /// Prepares a node that has nothing but ports and a directory. Its last core port is its admin
    /// port, so it has fewer cores than the options say.
    pub fn add_node_without_table(&mut self) {
        let ports @ Ports { plain, core, peer } = self.free_ports();
        self.push_node(ports, "");
        let node = self.nodes.last_mut().expect("just added");
        ["--id", "--cluster", "--cores"].into_iter().for_each(|flag| node.unset(flag));
        for (name, port) in [("", plain), ("core-", core), ("peer-", peer), ("admin-", peer - 1)] {
            node.set(&format!("--{name}port"), &port.to_string());
        }
    }

    /// The directory of the nodes' data and logs.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Ports for one more node.
    pub fn free_ports(&mut self) -> Ports {
        let (reserved, ports) = reserve(&Options { nodes: 1, ..self.options.clone() });
        self.reserved.extend(reserved);
        ports[0]
    }

    fn push_node(&mut self, ports: Ports, layout: &str) {
        let id = self.nodes.len() as u32 + 1;
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let cores: Vec<_> =
            (0..usize::from(self.options.cores)).map(|core| (core % cpus).to_string()).collect();
        let data_dir = self.dir.join(format!("node-{id}"));
        let mut args: Vec<String> = format!(
            "node --exit-with-parent --id {id} --cluster test --cores {} {layout} \
             --wal-segment-size 16MiB --data-dir",
            cores.join(","),
        )
        .split_whitespace()
        .map(str::to_owned)
        .collect();
        args.push(data_dir.display().to_string());
        args.extend(self.options.flags.iter().cloned());
        let log = self.dir.join(format!("node-{id}.log"));
        self.nodes.push(Node { id, ports, data_dir, log, args, child: None });
    }

    /// Waits until every running node knows a leader for every group that runs.
    pub fn wait_until_ready(&mut self) {
        for index in 0..self.nodes.len() {
            if !self.nodes[index].is_running() {
                continue;
            }
            let port = self.nodes[index].ports.plain;
            wait_until(&format!("node {} knows all leaders", index + 1), || {
                let node = &mut self.nodes[index];
                assert!(node.is_running(), "node {} ended:\n{}", node.id, node.log());
                let Ok(mut client) = Client::connect(port) else { return false };
                has_all_groups(&mut client, "coracle_groups_with_leader")
            });
        }
    }

    /// Waits until leaderships are where they will stay, as far as all nodes know, and they have
    /// the first configuration, which brings the feature level. Not for ever: on a busy machine
    /// leaderships may always move.
    pub fn wait_until_balanced(&self) {
        let settled = |node: &Node| {
            let line = "coracle_groups_with_preferred_leader";
            has_all_groups(&mut node.client(), line) && node.configuration().number > 0
        };
        let start = Instant::now();
        while start.elapsed() < BALANCE_MAX && !self.nodes.iter().all(settled) {
            std::thread::sleep(POLL);
        }
    }

    /// The nodes that run.
    pub fn running(&mut self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&index| self.nodes[index].is_running()).collect()
    }

    /// The node that leads a key's group, as node `seen_from` (an index) believes.
    pub fn leader_of(&self, key: &str, seen_from: usize) -> Option<usize> {
        let mut client = Client::connect(self.nodes[seen_from].ports.plain).ok()?;
        let slot = i64::from(coracle_engine::SlotId::of_key(key.as_bytes()).get());
        let Ok(Reply::Array(entries)) = client.call(&["CLUSTER", "SLOTS"]) else { return None };
        for entry in entries {
            let Reply::Array(entry) = entry else { continue };
            let [Reply::Integer(first), Reply::Integer(last), Reply::Array(node), ..] = &entry[..]
            else {
                continue;
            };
            if (*first..=*last).contains(&slot) {
                let Reply::Integer(port) = node[1] else { return None };
                return self.nodes.iter().position(|n| i64::from(n.ports.core) == port);
            }
        }
        None
    }

    /// Keys that cover all groups: `count` of them, named after `prefix`.
    pub fn keys(prefix: &str, count: usize) -> Vec<String> {
        (0..count).map(|n| format!("{prefix}:{n}")).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            node.kill();
        }
        if std::thread::panicking() {
            for node in &self.nodes {
                let log = node.log();
                let lines: Vec<_> = log.lines().collect();
                let tail = lines[lines.len().saturating_sub(40)..].join("\n");
                eprintln!("--- end of {}\n{tail}", node.log.display());
            }
        } else {
            fs::remove_dir_all(&self.dir).expect("remove the cluster's directory");
        }
    }
}

/// A block of free ports per node. The first port of each block is held, so that no other
/// cluster, of this or another test process, takes the block.
fn reserve(options: &Options) -> (Vec<TcpListener>, Vec<Ports>) {
    // Outside the range of ports that Linux gives to outgoing connections.
    const FIRST: u16 = 10_000;
    const END: u16 = 18_000;
    // The same for all clusters, so that blocks never overlap.
    const WIDTH: u16 = 16;
    let width = 2 + 2 * options.cores;
    assert!(width <= WIDTH, "{} cores need wider blocks", options.cores);
    let blocks = (END - FIRST) / WIDTH;
    let start = std::process::id() % u32::from(blocks);
    let (mut reserved, mut ports) = (Vec::new(), Vec::new());
    for step in 0..u32::from(blocks) {
        if ports.len() == options.nodes as usize {
            return (reserved, ports);
        }
        let block = u16::try_from((start + step) % u32::from(blocks)).expect("below END");
        let first = FIRST + block * WIDTH;
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let Ok(holder) = bind(first) else { continue };
        if (first + 1..first + width).all(|port| bind(port).is_ok()) {
            reserved.push(holder);
            let core = first + 2;
            ports.push(Ports { plain: first + 1, core, peer: core + options.cores });
        }
    }
    panic!("no free block of {width} ports between {FIRST} and {END}");
}

/// Waits until `condition` holds; panics after [`PATIENCE`].
pub fn wait_until(what: &str, condition: impl FnMut() -> bool) {
    wait_within(PATIENCE, what, condition);
}

/// Waits until `condition` holds; panics after `limit`. How long it took.
pub fn wait_within(limit: Duration, what: &str, mut condition: impl FnMut() -> bool) -> Duration {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < limit, "after {limit:?} still waiting until {what}");
        std::thread::sleep(POLL);
    }
    start.elapsed()
}

/// Keeps apart the tests that load the machine or are sensitive to load. Nextest gives each test a
/// process of its own, so there the test groups do this.
pub fn alone() -> MutexGuard<'static, ()> {
    static ONE: Mutex<()> = Mutex::new(());
    if let Ok(group) = std::env::var("NEXTEST_TEST_GROUP") {
        assert_ne!(group, "@global", "add this test to a group in .config/nextest.toml");
    }
    ONE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether something exceeded its wall-clock limit. Only `cargo xtask soak` has such limits,
/// because they need a quiet machine.
pub fn is_too_slow(took: Duration, limit: Duration) -> bool {
    took >= limit && std::env::var_os("SOAK_SEED").is_some()
}
