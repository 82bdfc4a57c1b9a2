//! Statistics of TLS, for `INFO` and the admin port.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use coracle_engine::CoreId;

use crate::mutex::lock;

/// The counters of a node.
pub(crate) struct TlsStats {
    handshakes: AtomicU64,
    failed_handshakes: AtomicU64,
    /// For each core, the generation of the settings that it knows, and its links of earlier ones.
    outdated_links: Vec<Mutex<(u64, u64)>>,
}

/// Their values at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TlsCounts {
    /// Handshakes that have succeeded.
    pub(crate) handshakes: u64,
    /// Handshakes that have failed, and connections that were refused for their plain text.
    pub(crate) failed_handshakes: u64,
    /// Links to other nodes that were dialled before the last reload.
    pub(crate) outdated_links: u64,
}

impl TlsStats {
    pub(crate) fn new(core_count: u16) -> Self {
        Self {
            handshakes: AtomicU64::new(0),
            failed_handshakes: AtomicU64::new(0),
            outdated_links: (0..core_count).map(|_| Mutex::new((1, 0))).collect(),
        }
    }

    pub(super) fn count(&self, has_succeeded: bool) {
        let counter = if has_succeeded { &self.handshakes } else { &self.failed_handshakes };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Publishes how many links of a core are older than this generation of the settings.
    pub(crate) fn publish_outdated(&self, core: CoreId, generation: u64, links: usize) {
        let slot = &self.outdated_links[usize::from(core.0)];
        *lock(slot) = (generation, links as u64);
    }

    /// The values under this generation of the settings. A core that has not noticed it counts as
    /// an outdated link, so that 0 always means that the reload is complete.
    pub(crate) fn counts(&self, generation: u64) -> TlsCounts {
        let outdated = |slot: &Mutex<(u64, u64)>| {
            let (known, links) = *lock(slot);
            links.max(u64::from(known < generation))
        };
        TlsCounts {
            handshakes: self.handshakes.load(Ordering::Relaxed),
            failed_handshakes: self.failed_handshakes.load(Ordering::Relaxed),
            outdated_links: self.outdated_links.iter().map(outdated).sum(),
        }
    }
}
