//! Keeps the node's users up to date: between the engine, which learns them, and the thread that
//! saves them.
//!
//! A node that starts may have missed changes. It lets new connections wait until it has caught up
//! with the controller, but only for [`WAIT_MAX`], because logging in needs no majority. If it
//! catches up later, the clients that it has admitted meanwhile must log in again.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use coracle_engine::{Core, StoredUsers};
use coracle_raft::NodeId;

/// How long a starting node waits for the controller before it admits clients.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The versions of users on their way through this node.
#[derive(Default)]
pub(crate) struct UserSync {
    state: Mutex<State>,
    has_unsaved: Condvar,
    /// Whether new connections wait.
    holds_clients: AtomicBool,
    /// Counts the times that all clients had to log in again.
    logouts: AtomicU64,
}

#[derive(Default)]
struct State {
    /// Only the newest are kept.
    unsaved: Option<StoredUsers>,
    used: StoredUsers,
    /// Set until the node has caught up after its start.
    doubt: Option<Doubt>,
    /// As [`Core::users_versions`].
    versions: Vec<(NodeId, u64)>,
}

#[derive(Default)]
struct Doubt {
    /// When the core of the controller began to run.
    since: Option<Instant>,
    /// The version that was in use at the last tick.
    version: u64,
}

impl UserSync {
    /// Says that the cluster may have newer users than those in use. Called before the cores start.
    pub(crate) fn doubt(&self) {
        let mut state = self.lock();
        state.doubt = Some(Doubt { since: None, version: state.used.version });
        self.holds_clients.store(true, Ordering::Release);
    }

    /// Called at each tick of the core that would hold the controller.
    pub(crate) fn exchange(&self, core: &mut Core) {
        let mut state = self.lock();
        core.use_users(&state.used);
        if let Some(learned) = core.take_users_to_save() {
            state.unsaved = Some(learned);
            self.has_unsaved.notify_one();
        }
        let version = state.used.version;
        if version > 0 {
            state.versions = core.users_versions();
        }
        let Some(doubt) = &mut state.doubt else { return };
        let needed = core.first_users_version();
        let before = std::mem::replace(&mut doubt.version, version);
        let was_behind = version > before && needed.is_none_or(|needed| needed > before);
        if was_behind && !self.holds_clients() {
            tracing::warn!(target: "node", "closing all clients: they were admitted by old users");
            self.logouts.fetch_add(1, Ordering::Release);
        }
        let is_overdue = doubt.since.get_or_insert_with(Instant::now).elapsed() >= WAIT_MAX;
        if needed.is_some_and(|needed| version >= needed) {
            state.doubt = None;
        }
        if is_overdue || state.doubt.is_none() {
            self.holds_clients.store(false, Ordering::Release);
        }
    }

    /// Waits for users that are newer than those in use.
    pub(crate) fn take_unsaved(&self) -> StoredUsers {
        let is_idle = |state: &mut State| {
            state.unsaved.as_ref().is_none_or(|unsaved| unsaved.version <= state.used.version)
        };
        let waited = self.has_unsaved.wait_while(self.lock(), is_idle);
        waited.unwrap_or_else(PoisonError::into_inner).unsaved.take().expect("it was waited for")
    }

    /// Records that these users are saved, and that the cores use them.
    pub(crate) fn note_used(&self, users: StoredUsers) {
        self.lock().used = users;
    }

    /// A node that can be reached, and does not use this version or a later one yet.
    pub(crate) fn behind(&self, version: u64, me: NodeId) -> Option<NodeId> {
        let state = self.lock();
        let unknown = (state.versions.is_empty() && version > 0).then_some(me);
        state.versions.iter().find(|(_, used)| *used < version).map(|&(node, _)| node).or(unknown)
    }

    /// Whether new connections must wait.
    pub(crate) fn holds_clients(&self) -> bool {
        self.holds_clients.load(Ordering::Acquire)
    }

    /// Rises when all connections must be closed.
    pub(crate) fn logouts(&self) -> u64 {
        self.logouts.load(Ordering::Acquire)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
