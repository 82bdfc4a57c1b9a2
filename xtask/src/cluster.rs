//! Real nodes on free ports of this machine, for the client tests.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::thread::{CpuSet, sched_getaffinity};

use crate::context::Context;
use crate::{process, secure};

const FOUNDER_COUNT: usize = 3;

/// The exit status of a node that was removed from its cluster.
const REMOVED: i32 = 7;

const SIGKILL: i32 = 9;

/// What a cluster is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Three nodes that stay as they are.
    Fixed,
    /// Three nodes and a spare, which tell clients of replicas. Scripts may remove nodes.
    Changing,
    /// Three nodes, which scripts may kill.
    Failing,
    /// Three nodes that require TLS, and have a user with limited rights.
    Secure,
    /// Three nodes with redelivery, which run for an hour.
    Ageing,
}

/// How long the nodes may take to elect leaders for every group.
const READY_LIMIT: Duration = Duration::from_secs(60);

/// How long a node may take to stop after SIGTERM.
const STOP_LIMIT: Duration = Duration::from_secs(20);

/// Longest answer to a readiness question; `CLUSTER INFO` takes a few hundred bytes.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

struct Node {
    child: Child,
    plain_port: u16,
    log: PathBuf,
}

/// The running nodes. Dropped, it kills what still runs.
pub(crate) struct Cluster {
    nodes: Vec<Node>,
    core_ports: Vec<u16>,
    dir: PathBuf,
    kind: Kind,
}

impl Cluster {
    /// Starts the nodes on empty data directories and waits until every slot is served.
    pub(crate) fn start(context: &Context, kind: Kind) -> Result<Self> {
        let binary = context.binary("coracle");
        ensure!(binary.is_file(), "{} is missing; run the step `build`", binary.display());
        let dir = context.target().join(format!("clients-{kind:?}").to_lowercase());
        if dir.exists() {
            fs::remove_dir_all(&dir).with_context(|| format!("cannot empty {}", dir.display()))?;
        }
        fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
        if kind == Kind::Secure {
            secure::make_files(context, &dir)?;
        }
        let cpus: Vec<u16> = allowed_cpus()?.into_iter().take(2).collect();
        let cores = cpus.len();
        let ports = free_ports(FOUNDER_COUNT + usize::from(kind == Kind::Changing), cores)?;
        let mut cluster = Self { nodes: Vec::new(), core_ports: Vec::new(), dir, kind };
        for ports in &ports {
            cluster.core_ports.extend((0..cores as u16).map(|core| ports.core + core));
        }
        for number in 1..=ports.len() {
            let config = config(kind, number, &cluster.dir, &cpus, &ports);
            let node = Node::start(context, &binary, &cluster.dir, number, &config, &ports)?;
            cluster.nodes.push(node);
        }
        match kind {
            Kind::Secure => secure::make_user(context, &cluster.dir, ports[0].plain)?,
            _ => cluster.wait_until_ready()?,
        }
        Ok(cluster)
    }

    /// Client ports that forward.
    pub(crate) fn plain_ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.plain_port).collect()
    }

    /// Client ports of every core of every node, node by node.
    pub(crate) fn core_ports(&self) -> &[u16] {
        &self.core_ports
    }

    /// Where data directories and logs are.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    fn wait_until_ready(&mut self) -> Result<()> {
        let deadline = Instant::now() + READY_LIMIT;
        for node in &mut self.nodes {
            while let Err(error) = node.ask_ready() {
                if let Some(status) = node.child.try_wait().context("cannot wait for a node")? {
                    bail!("a node ended with {status} at its start:\n{}", tail(&node.log));
                }
                if Instant::now() >= deadline {
                    bail!("port {} is not ready: {error:#}\n{}", node.plain_port, tail(&node.log));
                }
                thread::sleep(Duration::from_millis(50));
            }
        }
        Ok(())
    }

    /// Asks every node to stop; an error unless each does so in time and with success.
    pub(crate) fn stop(mut self) -> Result<()> {
        for node in &self.nodes {
            let pid = node.child.id().to_string();
            process::run(Command::new("kill").args(["-TERM", &pid]), STOP_LIMIT)?;
        }
        for node in &mut self.nodes {
            match process::wait(&mut node.child, STOP_LIMIT)? {
                Some(status) if status.success() => {}
                Some(status) if self.kind == Kind::Changing && status.code() == Some(REMOVED) => {}
                Some(status) if self.kind == Kind::Failing && status.signal() == Some(SIGKILL) => {}
                Some(status) => bail!("a node stopped with {status}:\n{}", tail(&node.log)),
                None => bail!("a node did not stop on SIGTERM:\n{}", tail(&node.log)),
            }
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // Either it runs and dies, or it has ended by itself: both are fine here.
            let _ = node.child.kill();
            let _ = node.child.wait();
        }
    }
}

impl Node {
    fn start(
        context: &Context,
        binary: &Path,
        dir: &Path,
        number: usize,
        config: &str,
        ports: &[Ports],
    ) -> Result<Self> {
        let config_path = dir.join(format!("node-{number}.toml"));
        fs::write(&config_path, config)
            .with_context(|| format!("cannot write {}", config_path.display()))?;
        let log = dir.join(format!("node-{number}.log"));
        let output =
            File::create(&log).with_context(|| format!("cannot make {}", log.display()))?;
        let mut command = context.command(binary);
        command.arg("node").arg("--config").arg(&config_path);
        let errors = output.try_clone().context("cannot share a log file")?;
        command.stdin(Stdio::null()).stdout(output).stderr(errors);
        let child = command.spawn().context("cannot start a node")?;
        Ok(Self { child, plain_port: ports[number - 1].plain, log })
    }

    /// Whether it answers, and says that every slot is served.
    fn ask_ready(&self) -> Result<()> {
        let answer = ask(self.plain_port, b"PING\r\nCLUSTER INFO\r\n", b"cluster_state:ok")?;
        ensure!(answer.starts_with("+PONG\r\n"), "PING was answered {answer:?}");
        Ok(())
    }
}

/// Sends `request` and reads until `wanted` has come, at most for a second.
fn ask(port: u16, request: &[u8], wanted: &[u8]) -> Result<String> {
    let limit = Duration::from_secs(1);
    let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut stream = TcpStream::connect_timeout(&addr, limit)?;
    stream.set_read_timeout(Some(limit))?;
    stream.write_all(request)?;
    let mut answer = Vec::new();
    let mut piece = [0; 4096];
    while !answer.windows(wanted.len()).any(|window| window == wanted) {
        ensure!(answer.len() <= ANSWER_BYTES_MAX, "an answer without end");
        let seen = String::from_utf8_lossy(&answer).into_owned();
        match stream.read(&mut piece).with_context(|| format!("so far {seen:?}"))? {
            0 => bail!("closed after {seen:?}"),
            count => answer.extend_from_slice(&piece[..count]),
        }
    }
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// First ports of one node; core and peer ports go on upwards, one per core.
struct Ports {
    plain: u16,
    core: u16,
    peer: u16,
}

/// Finds free ports for `count` nodes, outside the range that Linux gives to outgoing connections:
/// the first nodes connect to each other before the last one listens.
fn free_ports(count: usize, cores: usize) -> Result<Vec<Ports>> {
    let mut candidates = 10_000..18_000;
    let mut run = |length: usize| -> Result<u16> {
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        let mut found = 0;
        for port in &mut candidates {
            found = if bind(port) { found + 1 } else { 0 };
            if found == length {
                return Ok(port + 1 - length as u16);
            }
        }
        bail!("no {length} free ports in a row")
    };
    let mut ports = Vec::new();
    for _ in 0..count {
        ports.push(Ports { plain: run(1)?, core: run(cores)?, peer: run(cores)? });
    }
    Ok(ports)
}

/// The CPUs this process may run on.
fn allowed_cpus() -> Result<Vec<u16>> {
    let allowed = sched_getaffinity(None).context("cannot tell which CPUs are allowed")?;
    Ok((0..CpuSet::MAX_CPU as u16).filter(|&cpu| allowed.is_set(cpu.into())).collect())
}

/// The configuration file of one node.
fn config(kind: Kind, number: usize, dir: &Path, cpus: &[u16], ports: &[Ports]) -> String {
    let data = dir.join(format!("node-{number}"));
    let mut text = format!(
        "id = {number}\ncluster = \"clients\"\ndata_dir = {:?}\ncores = {cpus:?}\n\
         shards = 1024\ngroups = 12\n",
        data.display().to_string()
    );
    if kind == Kind::Changing {
        text.push_str("advertise_replicas = true\n");
    }
    if kind == Kind::Ageing {
        text.push_str("redeliver = [\"redelivered*\"]\n");
    }
    let mut listed = 1..=FOUNDER_COUNT;
    if !listed.contains(&number) {
        text.push_str(&format!("join = [\"127.0.0.1:{}\"]\n", ports[0].plain));
        listed = number..=number;
    }
    if kind == Kind::Secure {
        text.push_str(&secure::settings(dir));
    }
    for id in listed {
        let Ports { plain, core, peer } = ports[id - 1];
        text.push_str(&format!(
            "\n[[nodes]]\nid = {id}\nhost = \"127.0.0.1\"\nport = {plain}\n\
             core_port = {core}\npeer_port = {peer}\n"
        ));
    }
    text
}

/// The last lines of a log.
fn tail(path: &Path) -> String {
    let text = fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let text = text.unwrap_or_else(|error| format!("{} cannot be read: {error}", path.display()));
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(30)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No port is given out twice, runs included.
    #[test]
    fn ports_are_distinct() {
        let mut all = Vec::new();
        for Ports { plain, core, peer } in free_ports(3, 2).unwrap() {
            all.extend([plain, core, core + 1, peer, peer + 1]);
        }
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count, "{all:?}");
    }
}
