//! Keeps the node's copy of a document up to date: between the engine, which learns its versions,
//! and the thread that saves them.

use std::sync::{Condvar, Mutex, PoisonError};

use coracle_engine::{Core, Document, StoredDocument};

use crate::mutex::lock;

/// The versions of one document on their way through this node.
#[derive(Default)]
pub(crate) struct DocumentSync {
    state: Mutex<State>,
    has_unsaved: Condvar,
}

#[derive(Default)]
struct State {
    /// Only the newest is kept.
    unsaved: Option<StoredDocument>,
    used: StoredDocument,
}

impl DocumentSync {
    /// Called at each tick of the core that would hold the controller. A version above
    /// `ready_version` is not announced yet.
    pub(super) fn exchange(&self, document: Document, core: &mut Core, ready_version: u64) {
        let state = lock(&self.state);
        if state.used.version <= ready_version {
            core.use_document(document, &state.used);
        }
    }

    /// Has a version saved that the core has learned.
    pub(crate) fn offer(&self, learned: StoredDocument) {
        lock(&self.state).unsaved = Some(learned);
        self.has_unsaved.notify_one();
    }

    /// The version in use.
    pub(crate) fn version(&self) -> u64 {
        lock(&self.state).used.version
    }

    /// Waits for a version that is newer than the one in use.
    pub(crate) fn take_unsaved(&self) -> StoredDocument {
        let is_idle = |state: &mut State| {
            state.unsaved.as_ref().is_none_or(|unsaved| unsaved.version <= state.used.version)
        };
        let waited = self.has_unsaved.wait_while(lock(&self.state), is_idle);
        waited.unwrap_or_else(PoisonError::into_inner).unsaved.take().expect("it was waited for")
    }

    /// Records that this version is saved, and that the cores see it.
    pub(crate) fn note_used(&self, stored: StoredDocument) {
        lock(&self.state).used = stored;
    }
}
