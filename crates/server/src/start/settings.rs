//! Loads the node's copy of the stored settings, and saves newer ones. Saving blocks, so no core
//! does it. A problem with the file ends no node, because the controller has the original.

use coracle_engine::Document;
use coracle_setup::data_dir::{SettingsFile, StoredSettings};

use crate::shared::Shared;

/// Puts the saved settings in force. Called before the cores start.
pub(super) fn load(shared: &Shared, file: &SettingsFile) {
    match file.read() {
        Ok(Some(saved)) if !is_planted!("restart-forgets-settings") => put_in_force(shared, saved),
        Ok(_) => {}
        Err(error) => {
            let (what, cause) = (error.what, error.cause);
            tracing::warn!(target: "node", what, cause, "stored settings must be fetched again");
        }
    }
}

/// Saves the settings that the engine learns, then puts them in force. Never returns.
pub(super) fn save(shared: &Shared, file: &SettingsFile) {
    let document = shared.document(Document::Settings);
    loop {
        let next = document.take_unsaved();
        let Some(settings) = StoredSettings::decode(&next) else {
            tracing::error!(target: "node", version = next.version, "unreadable stored settings");
            continue;
        };
        if let Err(error) = file.write(&settings) {
            tracing::warn!(target: "node", %error, "the next start must fetch the stored settings");
        }
        put_in_force(shared, settings);
    }
}

fn put_in_force(shared: &Shared, settings: StoredSettings) {
    let (stored, values) = (settings.encode(), &settings.values);
    tracing::info!(target: "node", version = stored.version, ?values, "stored settings");
    shared.settings.follow(settings, &shared.config);
    shared.document(Document::Settings).note_used(stored);
}
