//! The exchange between the core that takes part in the failover of clients, the other cores, and
//! the Sentinel port (`docs/internals/sentinel.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coracle_engine::{Core, Database, FailoverInput, FailoverView, REPLICA_CLIENTS_MAX};
use coracle_raft::NodeId;
use tokio::sync::Notify;

use crate::mutex::lock;

/// How long a database counts as used, and a host as a client of replicas.
const REMEMBERED: Duration = Duration::from_secs(60);
/// How long clients take to leave a former master. Redisson asks once per second.
const DEPARTURE: Duration = Duration::from_secs(2);

#[derive(Default)]
struct State {
    view: FailoverView,
    ticked_at: Option<Instant>,
    /// When this node last ceased to be a master.
    replaced_at: Option<Instant>,
    /// When it last became one.
    promoted_at: Option<Instant>,
    /// When any master was last replaced.
    switched_at: Option<Instant>,
    /// Those of all nodes.
    replica_clients: Vec<u64>,
    own_replica_clients: BTreeMap<u64, Instant>,
    databases: BTreeMap<Database, Instant>,
    /// The epochs of the masters that `SENTINEL FAILOVER` wants replaced, by name.
    to_replace: BTreeMap<usize, u64>,
    /// The masters that it has replaced, and that have not been told.
    dismissed: BTreeSet<NodeId>,
    is_withdrawn: bool,
    /// The engine is to be told something before the next heartbeat interval.
    is_urgent: bool,
}

pub(crate) struct Failover {
    state: Mutex<State>,
    /// By colocated database. `SELECT` sets them, so they take no lock.
    selected: Vec<AtomicBool>,
    /// Wakes the Sentinel port.
    pub(crate) news: Notify,
}

impl Failover {
    pub(super) fn new() -> Self {
        let selected = Database::colocated().map(|_| AtomicBool::new(false)).collect();
        Self { state: Mutex::default(), selected, news: Notify::new() }
    }

    /// The engine's view, and the time of its last tick.
    pub(crate) fn view(&self) -> (FailoverView, Option<Instant>) {
        let state = lock(&self.state);
        (state.view.clone(), state.ticked_at)
    }

    /// [`FailoverView::lacks_leaders`] and [`FailoverView::is_partitioned`].
    pub(super) fn partition(&self) -> (bool, bool) {
        let view = &lock(&self.state).view;
        (view.lacks_leaders, view.is_partitioned)
    }

    /// Whether this node has just ceased to be a master.
    pub(crate) fn are_clients_leaving(&self) -> bool {
        lock(&self.state).replaced_at.is_some_and(|at| at.elapsed() < DEPARTURE)
    }

    /// When this node last became a master.
    pub(crate) fn promoted_at(&self) -> Option<Instant> {
        lock(&self.state).promoted_at
    }

    /// Publishes the view of a core, which may have changed.
    pub(crate) fn publish(&self, core: &Core) {
        let mut state = lock(&self.state);
        let (me, view) = (core.config().addr.node, core.failover_view());
        let mut masters = state.view.masters.iter().zip(&view.masters);
        if masters.any(|(old, new)| old.node == me && new.node != me) {
            state.replaced_at = Some(Instant::now());
        }
        if state.view.masters.iter().zip(&view.masters).any(|(old, new)| old.node != new.node) {
            state.switched_at = Some(Instant::now());
        }
        let is_master = |view: &FailoverView| view.masters.iter().any(|it| it.node == me);
        if is_master(view) && !is_master(&state.view) {
            state.promoted_at = Some(Instant::now());
        }
        state.view.clone_from(view);
        state.replica_clients = core.replica_clients().collect();
        self.news.notify_one();
    }

    /// The same after a tick, which shows that the view is current. It cannot wait for the drain:
    /// after a pause, the old view would count as current until then.
    pub(crate) fn publish_tick(&self, core: &Core) {
        if core.config().is_controller_core() {
            if lock(&self.state).view != *core.failover_view() {
                self.publish(core);
            }
            lock(&self.state).ticked_at = Some(Instant::now());
        }
    }

    /// Notes that a client uses a database.
    pub(crate) fn note_database(&self, database: Database) {
        if let Some(number) = database.get().checked_sub(Database::COLOCATED.start) {
            self.selected[usize::from(number)].store(true, Ordering::Relaxed);
        }
    }

    /// Notes that a host has asked for the replicas. Returns whether that is news.
    pub(crate) fn note_replica_client(&self, host: IpAddr) -> bool {
        let (state, host) = (&mut *lock(&self.state), hash_of(host));
        let clients = &mut state.own_replica_clients;
        clients.insert(host, Instant::now());
        if clients.len() > REPLICA_CLIENTS_MAX
            && let Some((&oldest, _)) = clients.iter().min_by_key(|it| it.1)
        {
            clients.remove(&oldest);
        }
        let is_new = !state.replica_clients.contains(&host);
        state.is_urgent |= is_new;
        is_new
    }

    /// Whether clients may be about to connect again: to a former master, or to one of so many
    /// nodes when it returns.
    pub(crate) fn expects_reconnects(&self, node_count: usize) -> bool {
        let State { view, switched_at, .. } = &*lock(&self.state);
        let lacks_node = !view.masters.is_empty() && view.fit.len() < node_count;
        lacks_node || switched_at.is_some_and(|at| at.elapsed() < DEPARTURE)
    }

    /// The master of node `me`, if a Sentinel has given that to this host as a replica, or if the
    /// connection `was_told` so before.
    pub(crate) fn master_for(&self, host: IpAddr, was_told: bool, me: NodeId) -> Option<NodeId> {
        let State { view, replica_clients, .. } = &*lock(&self.state);
        let is_listed = || {
            view.fit.contains(&me)
                // A client may learn of this node's appointment before the node does.
                && view.masters.iter().all(|it| it.is_confirmed)
                && replica_clients.contains(&hash_of(host))
        };
        let is_replica = view.masters.iter().all(|it| it.node != me) && (was_told || is_listed());
        view.masters.first().filter(|_| is_replica).map(|it| it.node)
    }

    /// Has a former master close its connections.
    pub(crate) fn dismiss(&self, node: NodeId) {
        lock(&self.state).dismissed.insert(node);
    }

    pub(crate) fn take_dismissed(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut lock(&self.state).dismissed)
    }

    /// Asks for [`Core::replace_master`].
    pub(crate) fn replace_master(&self, name: usize, epoch: u64) {
        lock(&self.state).to_replace.insert(name, epoch);
    }

    /// Makes the node unfit for good: it is about to close its connections.
    pub(crate) fn withdraw(&self) {
        let mut state = lock(&self.state);
        (state.is_withdrawn, state.is_urgent) = (true, true);
        self.news.notify_one();
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        lock(&self.state).is_withdrawn
    }

    /// Passes on the requests of the port. Returns the part of the next input that
    /// is kept here, if that `is_due` or urgent.
    pub(crate) fn exchange(&self, core: &mut Core, is_due: bool) -> Option<FailoverInput> {
        let (mut state, now) = (lock(&self.state), Instant::now());
        while let Some((name, epoch)) = state.to_replace.pop_first() {
            core.replace_master(name, epoch);
        }
        if !std::mem::take(&mut state.is_urgent) && !is_due {
            return None;
        }
        let flags = Database::colocated().zip(&self.selected);
        let selected = flags.filter(|(_, flag)| flag.swap(false, Ordering::Relaxed));
        state.databases.extend(selected.map(|(database, _)| (database, now)));
        Some(FailoverInput {
            databases: recent(&mut state.databases, now),
            replica_clients: recent(&mut state.own_replica_clients, now),
            ..FailoverInput::default()
        })
    }
}

/// Forgets the old keys, and returns the others.
fn recent<K: Copy + Ord>(times: &mut BTreeMap<K, Instant>, now: Instant) -> Vec<K> {
    times.retain(|_, at| now - *at < REMEMBERED);
    times.keys().copied().collect()
}

/// The same on all nodes.
fn hash_of(host: IpAddr) -> u64 {
    match host.to_canonical() {
        IpAddr::V4(v4) => v4.to_bits().into(),
        IpAddr::V6(v6) => ((v6.to_bits() >> 64) as u64).swap_bytes() ^ v6.to_bits() as u64,
    }
}
