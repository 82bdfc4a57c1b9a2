//! Loads the node's copy of the libraries of functions, and saves newer ones. Saving blocks, so no
//! core does it. A problem with the file ends no node, because the controller has the original.

use coracle_engine::{Document, StoredDocument};
use coracle_setup::data_dir::{LibrariesFile, StoredLibraries};

use crate::shared::Shared;

/// Puts the saved libraries in force. Called before the cores start.
pub(super) fn load(shared: &Shared, file: &LibrariesFile) {
    match file.read() {
        Ok(Some(saved)) => put_in_force(shared, saved.encode(), saved),
        Ok(None) => {}
        Err(error) => {
            let (what, cause) = (error.what, error.cause);
            tracing::warn!(target: "node", what, cause, "the libraries must be fetched again");
        }
    }
}

/// Saves the libraries that the engine learns, then puts them in force. Never returns.
pub(super) fn save(shared: &Shared, file: &LibrariesFile) {
    loop {
        let next = shared.document(Document::Libraries).take_unsaved();
        let Some(libraries) = StoredLibraries::decode(&next) else {
            tracing::error!(target: "node", version = next.version, "unreadable libraries");
            continue;
        };
        if let Err(error) = file.write(&next) {
            tracing::warn!(target: "node", %error, "the next start must fetch the libraries");
        }
        put_in_force(shared, next, libraries);
    }
}

fn put_in_force(shared: &Shared, stored: StoredDocument, libraries: StoredLibraries) {
    let (version, count) = (libraries.version, libraries.libraries.len());
    shared.scripts.libraries().publish(libraries);
    shared.document(Document::Libraries).note_used(stored);
    tracing::info!(target: "node", version, count, "libraries of functions");
}
