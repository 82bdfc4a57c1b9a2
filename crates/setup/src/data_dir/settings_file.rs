//! `settings.json`: the node's copy of the settings that `CONFIG SET` has stored. It counts from
//! the start, before the controller can be asked.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use coracle_engine::StoredDocument;
use serde::{Deserialize, Serialize};

use super::cluster_file::damaged;
use super::sealed;
use crate::fatal::Fatal;

/// The file with the settings.
pub(super) const SETTINGS: &str = "settings.json";

/// One version of the stored settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSettings {
    /// Counts the changes; 0 means that nothing was ever stored.
    pub version: u64,
    /// As `CONFIG SET` takes them. Some names may be known only to later releases.
    pub values: BTreeMap<String, String>,
}

impl StoredSettings {
    /// Reads the controller's document, a JSON map; `None` if it is something else.
    pub fn decode(stored: &StoredDocument) -> Option<Self> {
        Some(Self { version: stored.version, values: serde_json::from_slice(&stored.bytes).ok()? })
    }

    /// The document for the controller.
    pub fn encode(&self) -> StoredDocument {
        let bytes = serde_json::to_vec(&self.values).expect("strings become JSON");
        StoredDocument { version: self.version, bytes: bytes.into() }
    }
}

/// The file in which a data directory keeps the stored settings.
#[derive(Debug)]
pub struct SettingsFile {
    dir: PathBuf,
}

impl SettingsFile {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// The saved settings, if there are any.
    ///
    /// # Errors
    /// If the file is damaged.
    pub fn read(&self) -> Result<Option<StoredSettings>, Fatal> {
        sealed::read(&self.dir, SETTINGS, damaged)
    }

    /// Saves settings durably.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn write(&self, settings: &StoredSettings) -> Result<(), Fatal> {
        sealed::write(&self.dir, SETTINGS, settings)
    }
}
