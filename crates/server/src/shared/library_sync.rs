//! Keeps the node's libraries of functions up to date.
//!
//! A node that starts, or that reaches no majority, may miss changes. It is then *in doubt*, and
//! asks the controller before it calls a function.

use std::sync::atomic::{AtomicBool, Ordering};

use coracle_engine::{Core, Document};

use super::document_sync::DocumentSync;

/// The versions of libraries on their way through this node.
#[derive(Default)]
pub(crate) struct LibrarySync {
    pub(super) document: DocumentSync,
    is_cut_off: AtomicBool,
    is_confirmed: AtomicBool,
}

impl LibrarySync {
    /// Called at each tick of the core that would hold the controller.
    pub(crate) fn exchange(&self, core: &mut Core) {
        // Without libraries every name is unknown, which is checked anyway.
        if self.document.exchange(Document::Libraries, core, u64::MAX) == 0 {
            return;
        }
        let is_cut_off = 2 * self.document.reached_count() <= core.config().map.nodes().len();
        self.is_cut_off.store(is_cut_off, Ordering::Relaxed);
        if is_cut_off {
            self.is_confirmed.store(false, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        !self.is_confirmed.load(Ordering::Relaxed)
    }

    /// Takes the outcome of a question to the controller. Without an answer, a node that reaches a
    /// majority has had the time to get the libraries from them.
    pub(crate) fn checked(&self, is_answered: bool) {
        if is_answered || !self.is_cut_off.load(Ordering::Relaxed) {
            self.is_confirmed.store(true, Ordering::Relaxed);
        }
    }
}
