//! The node's copies of what holds for the whole cluster: users, settings, libraries and the pause.
//!
//! One rule covers them all. A node serves by its copies only while it has a lease on them, and a
//! change is answered once no node can have a lease on an older version. `lease` has the protocol,
//! and `keeper` runs it on the core that would hold the controller.
//!
//! Not here: storing a change (`clients::changes`), saving a copy (`start`), and what a core
//! without the lease does with its clients (`clients::lifecycle::stale`).

mod document_sync;
mod frame;
mod keeper;
mod lease;
mod pause;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use coracle_engine::{ClusterMap, Core, CoreId, Document};

use self::lease::Versions;
use self::pause::Pause;
use crate::mutex::lock;

pub(crate) use self::document_sync::DocumentSync;
pub(crate) use self::keeper::Keeper;

/// How long a starting node waits for the controller before it admits clients, and before it goes
/// by the settings and libraries that it has.
const LOGINS_WAIT_MAX: Duration = Duration::from_secs(2);
const COMMANDS_WAIT_MAX: Duration = Duration::from_secs(3);

/// One of the copies.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject {
    Document(Document),
    Pause,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Document(document) => document.fmt(f),
            Self::Pause => f.write_str("pauses"),
        }
    }
}

/// Whether a core may serve by the node's copies, and otherwise for how long it has not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Freshness {
    #[default]
    Current,
    /// The lease has just ended. Logins wait too.
    Lapsed,
    /// Commands wait.
    Stale,
    /// That has lasted for a deadline, so they are refused.
    Overdue,
}

/// The copies and their lease, as all cores see them.
pub(crate) struct Copies {
    documents: [DocumentSync; Document::ALL.len()],
    pub(crate) pause: Pause,
    /// The version of the settings that each core has acted on. One that does not run yet will use
    /// the newest.
    ready: Vec<AtomicU64>,
    /// The end of the lease by the boot clock.
    current_until_ms: AtomicU64,
    /// Counts the times that a majority has begun to answer.
    contacts: AtomicU64,
    /// See [`Self::holds`].
    held: Mutex<Versions>,
    /// When the core of the controller began to run.
    since: OnceLock<Instant>,
    is_confirmed: AtomicBool,
}

impl Copies {
    pub(crate) fn new(core_count: u16, map: &ClusterMap) -> Self {
        Self {
            documents: Default::default(),
            pause: Pause::default(),
            ready: (0..core_count).map(|_| AtomicU64::new(u64::MAX)).collect(),
            current_until_ms: AtomicU64::new(if map.nodes().len() == 1 { u64::MAX } else { 0 }),
            contacts: AtomicU64::new(0),
            held: Mutex::default(),
            since: OnceLock::new(),
            is_confirmed: AtomicBool::new(false),
        }
    }

    pub(crate) const fn document(&self, document: Document) -> &DocumentSync {
        &self.documents[document as usize]
    }

    /// The end of the lease. Copies that are read after this are at least those that it is for.
    #[inline]
    pub(crate) fn current_until_ms(&self) -> u64 {
        self.current_until_ms.load(Ordering::Acquire)
    }

    /// Rises when a lease can be expected soon.
    pub(crate) fn contacts(&self) -> u64 {
        self.contacts.load(Ordering::Relaxed)
    }

    /// Whether no node serves by an older version any more.
    pub(crate) fn holds(&self, subject: Subject, version: u64) -> bool {
        let Versions([documents @ .., pause]) = *lock(&self.held);
        match subject {
            Subject::Document(document) => documents[document as usize] >= version,
            Subject::Pause => pause >= version,
        }
    }

    /// Whether the node has had the documents of the controller since its start. A lease does not
    /// say so if all its grants come from nodes that have lost their files.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Acquire)
    }

    /// Whether logins still wait for that.
    pub(crate) fn holds_logins(&self) -> bool {
        self.awaits_controller(LOGINS_WAIT_MAX)
    }

    /// Whether the commands that depend on settings or libraries do.
    pub(crate) fn holds_commands(&self) -> bool {
        self.awaits_controller(COMMANDS_WAIT_MAX)
    }

    /// Records that a core acts on a version of the settings.
    pub(crate) fn note_ready(&self, core: CoreId, version: u64) {
        self.ready[usize::from(core.0)].store(version, Ordering::Release);
    }

    /// Called at each tick of the core that would hold the controller.
    pub(crate) fn exchange(&self, core: &mut Core) {
        self.since.get_or_init(Instant::now);
        let mut has_all = core.config().map.number() > 0;
        for (document, used) in Document::ALL.into_iter().zip(self.used().0) {
            self.document(document).exchange(document, core, used);
            has_all &= core.first_document_version(document).is_some_and(|first| first <= used);
        }
        self.is_confirmed.fetch_or(has_all, Ordering::Release);
    }

    /// The versions that every core uses from its next turn on.
    fn used(&self) -> Versions {
        let [users, settings, libraries] = Document::ALL.map(|it| self.document(it).version());
        let settings =
            self.ready.iter().fold(settings, |all, it| all.min(it.load(Ordering::Acquire)));
        Versions([users, settings, libraries, self.pause.version()])
    }

    fn awaits_controller(&self, max: Duration) -> bool {
        !self.is_confirmed() && self.since.get().is_none_or(|since| since.elapsed() < max)
    }
}
