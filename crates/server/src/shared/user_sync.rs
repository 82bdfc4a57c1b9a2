//! Keeps the node's users up to date.
//!
//! A node that starts may have missed changes. It lets new connections wait until it has caught up
//! with the controller, but only for [`WAIT_MAX`], because logging in needs no majority. If it
//! catches up later, the clients that it has admitted meanwhile must log in again.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coracle_engine::{Core, Document};

use super::document_sync::DocumentSync;
use crate::mutex::lock;

/// How long a starting node waits for the controller before it admits clients.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The versions of users on their way through this node.
#[derive(Default)]
pub(crate) struct UserSync {
    pub(super) document: DocumentSync,
    /// Set until the node has caught up after its start.
    doubt: Mutex<Option<Doubt>>,
    /// Whether new connections wait.
    holds_clients: AtomicBool,
    /// Counts the times that all clients had to log in again.
    logouts: AtomicU64,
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
        *lock(&self.doubt) = Some(Doubt { since: None, version: self.document.version() });
        self.holds_clients.store(true, Ordering::Release);
    }

    /// Called at each tick of the core that would hold the controller.
    pub(crate) fn exchange(&self, core: &mut Core) {
        let mut state = lock(&self.doubt);
        let version = self.document.exchange(Document::Users, core, u64::MAX);
        let Some(doubt) = &mut *state else { return };
        let needed = core.first_document_version(Document::Users);
        let before = std::mem::replace(&mut doubt.version, version);
        let was_behind = version > before && needed.is_none_or(|needed| needed > before);
        if was_behind && !self.holds_clients() {
            tracing::warn!(target: "node", "closing all clients: they were admitted by old users");
            self.logouts.fetch_add(1, Ordering::Release);
        }
        let is_overdue = doubt.since.get_or_insert_with(Instant::now).elapsed() >= WAIT_MAX;
        if needed.is_some_and(|needed| version >= needed) {
            *state = None;
        }
        if is_overdue || state.is_none() {
            self.holds_clients.store(false, Ordering::Release);
        }
    }

    /// Whether new connections must wait.
    pub(crate) fn holds_clients(&self) -> bool {
        self.holds_clients.load(Ordering::Acquire)
    }

    /// Rises when all connections must be closed.
    pub(crate) fn logouts(&self) -> u64 {
        self.logouts.load(Ordering::Acquire)
    }
}
