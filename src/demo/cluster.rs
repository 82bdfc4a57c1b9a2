//! The node processes of a demo.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

use comfy_table::{Table, presets};
use coracle_dial::{Access, Client, Dialer, Info, Resend, Timeouts};
use coracle_setup::config::default_maxmemory_bytes;
use coracle_setup::fatal::Fatal;

use super::files::DemoDir;
use super::node::Node;
use super::ports::Ports;
use super::security::Security;
use super::{Plan, screen};
use crate::text::line;

/// How long nodes may take until every shard has a leader.
const READY_MAX: Duration = Duration::from_secs(60);
/// How long the leaderships may take to move to the preferred nodes.
const PLACED_MAX: Duration = Duration::from_secs(3);
/// How long nodes may take to stop before they are killed...
const STOP_MAX: Duration = Duration::from_secs(10);
/// ... if their data are removed afterwards: no next start has to be prepared.
const LAST_STOP_MAX: Duration = Duration::from_secs(1);
/// Pause between two checks.
const POLL: Duration = Duration::from_millis(20);

type Nodes = BTreeMap<u32, Node>;

/// A running cluster. Stopped when dropped; the directory goes unless it is kept.
#[derive(Debug)]
pub(super) struct Cluster {
    /// Those of the first start, which stay in each other's files even when they are removed.
    founders: BTreeMap<u32, Ports>,
    nodes: Mutex<Nodes>,
    plan: Plan,
    common: Common,
    dialer: Dialer,
    ready: AtomicBool,
    ended: Once,
    dir: DemoDir,
}

/// Memory and log files that nodes preallocate before they serve.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Supplies {
    /// Memory of a node.
    pub(super) memory_bytes: u64,
    /// Log files of a core.
    pub(super) log_bytes: u64,
}

/// The settings that all nodes share.
#[derive(Debug)]
pub(super) struct Common {
    /// Log levels.
    pub(super) log: String,
    /// Whether node 1 is to lead every group, or each node as many.
    pub(super) one_leads: bool,
    pub(super) has_sentinels: bool,
    /// The setting of that name.
    pub(super) redeliver: Vec<String>,
    /// What the nodes preallocate.
    pub(super) supplies: Supplies,
    /// Without it, nodes have neither TLS nor a password.
    pub(super) security: Option<Security>,
}

impl Cluster {
    /// Starts all nodes. Those of kept data get the ports that they had, if these are free.
    pub(super) fn start(dir: DemoDir, plan: Plan, common: Common) -> Result<Self, Fatal> {
        let (fixed, kept) = (dir.fixed(), dir.ports()?);
        let (founders, nodes, ready) = Default::default();
        let ended = Once::new();
        let dialer =
            Dialer::new(&common.security.as_ref().map(Security::access).unwrap_or_default())?;
        let mut cluster = Self { founders, nodes, plan, common, dialer, ready, ended, dir };
        let ids: BTreeSet<u32> = (1..=fixed.nodes).chain(kept.keys().copied()).collect();
        let mut nodes = Nodes::new();
        for id in ids {
            let ports = Ports::choose(fixed.cores, kept.get(&id).copied())?
                .with_sentinel(cluster.common.has_sentinels);
            nodes.insert(id, Node::new(id, ports, cluster.dir.path()));
        }
        cluster.founders =
            nodes.range(..=fixed.nodes).map(|(&id, it)| (id, it.ports.clone())).collect();
        nodes.retain(|id, _| kept.is_empty() || kept.contains_key(id));
        cluster.nodes = Mutex::new(nodes);
        for id in cluster.ids() {
            cluster.spawn(id)?;
        }
        Ok(cluster)
    }

    /// Waits until every node knows a leader for every group.
    pub(super) fn wait_until_ready(&self, stop: &AtomicBool) -> Result<(), Fatal> {
        for id in self.ids() {
            self.wait_for(id, |client| {
                if stop.load(Ordering::SeqCst) {
                    return Err(Fatal::failed("interrupted", "", ""));
                }
                self.lock().values_mut().try_for_each(Node::check)?;
                Ok(every_group(client, "coracle_groups_with_leader"))
            })?;
            // Moving leaderships during the load would slow it down. The demo also works without
            // this.
            let placed_by = Instant::now() + PLACED_MAX;
            self.wait_for(id, |client| {
                let is_placed = every_group(client, "coracle_groups_with_preferred_leader");
                Ok(is_placed || Instant::now() >= placed_by || stop.load(Ordering::SeqCst))
            })?;
        }
        self.ready.store(true, Ordering::SeqCst);
        self.save()
    }

    /// Whether [`Self::wait_until_ready`] has succeeded.
    pub(super) fn is_ready(&self) -> bool {
        self.ready.load(Ordering::SeqCst)
    }

    /// Starts a node with an id above `highest`, waits until it has joined, and returns its id.
    pub(super) fn add(&self, highest: u32) -> Result<u32, Fatal> {
        let id = self.ids().into_iter().fold(highest, u32::max) + 1;
        let ports =
            Ports::choose(self.dir.fixed().cores, None)?.with_sentinel(self.common.has_sentinels);
        self.lock().insert(id, Node::new(id, ports, self.dir.path()));
        self.save()?;
        // From now on its file forbids founding. If it is down, it reads that at its next start.
        if self.dir.fixed().nodes == 1 && self.ids() == [1, id] && self.kill(1).is_ok() {
            self.restart(1)?;
        }
        self.restart(id).map(|()| id)
    }

    /// Deletes all nodes with their data, and starts an empty cluster on the founders' ports.
    pub(super) fn start_anew(&self) -> Result<(), Fatal> {
        let mut old = std::mem::replace(&mut *self.lock(), self.founders());
        stop_all(&mut old, LAST_STOP_MAX);
        // Removed nodes have left their directories too, and the new cluster uses their ids again.
        let entries = std::fs::read_dir(self.dir.path()).into_iter().flatten().flatten();
        let of_nodes = entries.filter(|it| it.file_name().as_encoded_bytes().starts_with(b"node-"));
        for path in of_nodes.map(|entry| entry.path()).filter(|path| path.is_dir()) {
            std::fs::remove_dir_all(&path).map_err(|error| {
                Fatal::failed(format!("cannot remove {}", path.display()), error.to_string(), "")
            })?;
        }
        self.ids().into_iter().try_for_each(|id| self.spawn(id))?;
        self.wait_until_ready(&AtomicBool::new(false))
    }

    /// Starts a node that is down, and waits until it answers.
    pub(super) fn restart(&self, id: u32) -> Result<(), Fatal> {
        self.spawn(id)?;
        self.wait_for(id, |client| Ok(client.connect().is_ok()))?;
        find(&mut self.lock(), id).map(drop)
    }

    /// Ends a node at once.
    pub(super) fn kill(&self, id: u32) -> Result<(), Fatal> {
        let mut nodes = self.lock();
        let node = find(&mut nodes, id)?;
        node.pid().ok_or_else(|| Fatal::failed(format!("node {id} is down already"), "", ""))?;
        node.kill();
        Ok(())
    }

    /// Forgets nodes that the cluster has removed.
    pub(super) fn forget(&self, removed: &BTreeSet<u32>) {
        if self.ids().iter().all(|id| removed.contains(id)) {
            return;
        }
        let mut gone = self.lock().extract_if(.., |id, _| removed.contains(id)).collect();
        stop_all(&mut gone, STOP_MAX);
        // At worst the next demo starts them, and they end by themselves.
        let _ = self.save();
    }

    /// The nodes with their endpoints and processes.
    pub(super) fn table(&self) -> String {
        let mut table = Table::new();
        let is_terminal = io::stdout().is_terminal();
        let style = if is_terminal { presets::UTF8_FULL_CONDENSED } else { presets::NOTHING };
        table.load_style(style).set_header(["node", "any client", "per core", "pid", "log"]);
        for node in self.lock().values_mut() {
            table.add_row([
                node.id.to_string(),
                node.plain_endpoint(),
                node.core_range(),
                node.pid().map_or_else(|| "down".to_owned(), |pid| pid.to_string()),
                // With whole paths, the rows would be wider than 80 columns.
                node.log().file_name().unwrap_or_default().display().to_string(),
            ]);
        }
        let lead = if self.dir.is_kept() {
            "Data and logs are kept"
        } else {
            "Until the demo ends, data and logs are"
        };
        let place = line(&format!("{lead} in {}", self.dir.path().display()));
        let console = self.console().map(|address| format!("\nWeb console: {address}"));
        format!("{table}\n{}{}{}", place.trim_end(), console.unwrap_or_default(), self.sentinels())
    }

    fn sentinels(&self) -> String {
        let address = |node: &Node| Some(format!(" 127.0.0.1:{}", node.ports.sentinel?));
        let all: String = self.lock().values().filter_map(address).collect();
        if all.is_empty() { all } else { format!("\nSentinels of `mymaster`:{all}") }
    }

    /// The address of a web console. It is that of the last node, as people kill the first one.
    fn console(&self) -> Option<String> {
        let scheme = if self.security().is_some() { "https" } else { "http" };
        let mut nodes = self.lock();
        let port = nodes.values_mut().rev().find_map(|it| it.pid().map(|_| it.ports.admin))?;
        Some(format!("{scheme}://127.0.0.1:{port}/"))
    }

    pub(super) const fn dir(&self) -> &DemoDir {
        &self.dir
    }

    pub(super) const fn security(&self) -> Option<&Security> {
        self.common.security.as_ref()
    }

    /// How to reach these endpoints, whatever the environment holds for real nodes.
    pub(super) fn access(&self, endpoints: Vec<String>) -> Access {
        Access { endpoints, ..self.security().map(Security::access).unwrap_or_default() }
    }

    /// A client of all nodes.
    pub(super) fn client(&self) -> Client {
        Client::new(self.plain_endpoints(), self.dialer.clone())
    }

    /// The cluster as backups and restores reach it.
    pub(super) fn for_backups(&self) -> coracle_backup::Cluster {
        coracle_backup::Cluster::new(self.plain_endpoints(), self.dialer.clone())
    }

    /// The nodes without a process.
    pub(super) fn down(&self) -> Vec<u32> {
        self.lock().values_mut().filter_map(|it| it.pid().is_none().then_some(it.id)).collect()
    }

    /// A message about a node that has ended by itself or by another program, each once.
    pub(super) fn next_death(&self) -> Option<String> {
        self.lock().values_mut().find_map(|node| {
            let (status, id) = (node.take_death()?, node.id);
            let log = node.log();
            Some(format!(
                "warning: node {id} has died ({status}); `start {id}` brings it back.\n\
                 Its log is {}",
                log.display()
            ))
        })
    }

    /// One endpoint per node, for any client. Running nodes come first.
    pub(super) fn plain_endpoints(&self) -> Vec<String> {
        let of = |node: &mut Node| (node.pid().is_none(), node.id, node.plain_endpoint());
        let sorted: BTreeSet<_> = self.lock().values_mut().map(of).collect();
        sorted.into_iter().map(|(.., endpoint)| endpoint).collect()
    }

    /// One endpoint per core, for cluster clients.
    pub(super) fn core_endpoints(&self) -> Vec<String> {
        self.lock().values().flat_map(Node::core_endpoints).collect()
    }

    /// Whether a running node has this plain endpoint.
    pub(super) fn serves_at(&self, endpoint: &str) -> bool {
        self.lock().values_mut().any(|it| it.plain_endpoint() == endpoint && it.pid().is_some())
    }

    /// Stops all nodes, removes their data unless it is kept, and says so. A second call only waits
    /// for the first.
    pub(super) fn end(&self) {
        self.ended.call_once(|| {
            let mut nodes = self.lock();
            let running = nodes.values_mut().filter_map(Node::pid).count();
            stop_all(&mut nodes, if self.dir.is_kept() { STOP_MAX } else { LAST_STOP_MAX });
            screen::farewell(running, &self.dir.remove(), self.dir.path());
        });
    }

    fn founders(&self) -> Nodes {
        let node = |(id, ports)| (id, Node::new(id, ports, self.dir.path()));
        self.founders.clone().into_iter().map(node).collect()
    }

    fn spawn(&self, id: u32) -> Result<(), Fatal> {
        let others = self.plain_endpoints();
        let mut nodes = self.lock();
        let has_grown = self.dir.fixed().nodes == 1 && nodes.len() > 1;
        let node = find(&mut nodes, id)?;
        if node.pid().is_some() {
            return Err(Fatal::failed(format!("node {id} runs already"), "", ""));
        }
        node.spawn(&self.config(node, others, has_grown)).map_err(|error| {
            Fatal::failed(format!("cannot start node {id}"), error.to_string(), "")
        })
    }

    /// The configuration file of a node.
    fn config(&self, node: &Node, mut others: Vec<String>, has_grown: bool) -> String {
        let (fixed, common, id) = (self.dir.fixed(), &self.common, node.id);
        others.retain(|other| *other != node.plain_endpoint());
        let (join, tables) = if id <= fixed.nodes {
            let guard = if has_grown { "allow_founding = false\n" } else { "" };
            (guard.to_owned(), self.founders().values().map(Node::table).collect())
        } else {
            (format!("join = {others:?}\n"), node.table())
        };
        let security = self.security().map(Security::settings).unwrap_or_default();
        let groups = fixed.groups.map(|count| format!("groups = {count}\n")).unwrap_or_default();
        let leaders = if common.one_leads { "[1]" } else { "[]" };
        // The nodes share one machine.
        let maxmemory = default_maxmemory_bytes(
            fixed.nodes.into(),
            fixed.cores.into(),
            common.supplies.memory_bytes,
        );
        format!(
            "id = {id}\ncluster = \"demo\"\ndata_dir = {:?}\ncores = {:?}\n{groups}\
             log = {:?}\nmaxmemory = {maxmemory}\nprefault = {}\n\
             admin_port = {}\nsentinel_port = {}\nredeliver = {}\n{join}{security}\n\
             [raft]\nleaders = {leaders}\n\n[wal]\nmin_size = {}\n{tables}",
            node.data_dir.display().to_string(),
            self.plan.cpus_of(id, fixed.cores),
            common.log,
            common.supplies.memory_bytes,
            node.ports.admin,
            node.ports.sentinel.unwrap_or(0),
            serde_json::json!(common.redeliver),
            common.supplies.log_bytes,
        )
    }

    /// Asks a node until `is_done` says so, or the node turns out to be removed.
    fn wait_for(
        &self,
        id: u32,
        is_done: impl Fn(&mut Client) -> Result<bool, Fatal>,
    ) -> Result<(), Fatal> {
        let deadline = Instant::now() + READY_MAX;
        let Some(endpoint) = self.lock().get(&id).map(Node::plain_endpoint) else { return Ok(()) };
        let second = Duration::from_secs(1);
        let timeouts = Timeouts { connect: second, reply: second, retry: Duration::ZERO };
        let mut client = Client::new(vec![endpoint], self.dialer.clone()).with_timeouts(timeouts);
        while !is_done(&mut client)? {
            std::thread::sleep(POLL);
            let mut nodes = self.lock();
            let Some(node) = nodes.get_mut(&id) else { break };
            node.check()?;
            if Instant::now() >= deadline {
                return Err(node.failure(&format!("not ready after {} s", READY_MAX.as_secs())));
            }
        }
        Ok(())
    }

    fn save(&self) -> Result<(), Fatal> {
        self.dir.save_ports(&self.lock().values().map(|it| (it.id, it.ports.plain)).collect())
    }

    fn ids(&self) -> Vec<u32> {
        self.lock().keys().copied().collect()
    }

    /// The nodes, without those that have learned of their removal.
    fn lock(&self) -> MutexGuard<'_, Nodes> {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        // A client needs an endpoint, even if only nodes from outside the demo are left.
        if !nodes.values_mut().all(Node::is_removed) {
            nodes.retain(|_, node| !node.is_removed());
        }
        nodes
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.end();
    }
}

/// Asks nodes to stop, waits, and kills those that do not react.
fn stop_all(nodes: &mut Nodes, patience: Duration) {
    nodes.values_mut().for_each(Node::ask_to_stop);
    let deadline = Instant::now() + patience;
    for node in nodes.values_mut() {
        while node.pid().is_some() && Instant::now() < deadline {
            std::thread::sleep(POLL);
        }
        node.kill();
    }
}

fn find(nodes: &mut Nodes, id: u32) -> Result<&mut Node, Fatal> {
    let unknown = || Fatal::failed(format!("there is no node {id}"), "", "`nodes` lists them");
    nodes.get_mut(&id).ok_or_else(unknown)
}

/// Whether a line of `INFO` counts all groups.
fn every_group(client: &mut Client, counted: &str) -> bool {
    let Ok(info) = client.call(&[b"INFO", b"cluster"], Resend::IfNotExecuted) else { return false };
    let [groups, counted] = ["coracle_groups", counted].map(|it| Info::of(&info).get::<u32>(it));
    groups.is_some() && groups == counted
}
