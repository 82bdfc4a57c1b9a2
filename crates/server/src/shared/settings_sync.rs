//! Keeps the node's stored settings up to date.
//!
//! A node that starts may have missed changes, and a new cluster takes a moment until it can store
//! any. Meanwhile the commands that depend on the settings wait, but only for [`WAIT_MAX`].

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coracle_engine::{Core, CoreId, Document};

use super::document_sync::DocumentSync;

/// How long a starting node waits for the controller.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The versions of settings on their way through this node.
pub(crate) struct SettingsSync {
    pub(super) document: DocumentSync,
    /// The version that each core has acted on.
    ready: Vec<AtomicU64>,
    /// When the core of the controller began to run.
    since: OnceLock<Instant>,
    is_in_doubt: AtomicBool,
}

impl SettingsSync {
    pub(super) fn new(core_count: u16) -> Self {
        Self {
            document: DocumentSync::default(),
            ready: (0..core_count).map(|_| AtomicU64::new(0)).collect(),
            since: OnceLock::new(),
            is_in_doubt: AtomicBool::new(true),
        }
    }

    /// Records that a core acts on a version. `CONFIG SET` is answered once all cores do.
    pub(crate) fn note_ready(&self, core: CoreId, version: u64) {
        self.ready[usize::from(core.0)].store(version, Ordering::Release);
    }

    /// Called at each tick of the core that would hold the controller.
    pub(crate) fn exchange(&self, core: &mut Core) {
        let ready = self.ready.iter().map(|it| it.load(Ordering::Acquire)).min().unwrap_or(0);
        self.document.exchange(Document::Settings, core, ready);
        if self.is_in_doubt() {
            let is_current = core.config().map.number() > 0
                && core.first_document_version(Document::Settings).is_some_and(|it| it <= ready);
            let is_overdue = self.since.get_or_init(Instant::now).elapsed() >= WAIT_MAX;
            self.is_in_doubt.store(!is_current && !is_overdue, Ordering::Release);
        }
    }

    /// Whether the node has just started, and the cluster may have other settings.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.is_in_doubt.load(Ordering::Acquire)
    }
}
