//! Manifests: the small JSON files that are written last, and make backups exist.

use std::collections::{BTreeMap, BTreeSet};

use coracle_setup::fatal::{Exit, Fatal};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use crate::format::damaged;
use crate::format::frames::{Extent, FrameReader, Objects};
use crate::format::part::Part;
use crate::format::watch::Watch;
use crate::{SavedSettings, SavedUsers, Target};

/// The newest version of the format. It adds backups of only some databases.
const FORMAT: u32 = 4;
/// That of a backup of all databases, so that release 0.5.0 can read it.
const WHOLE_FORMAT: u32 = 3;
const FIRST_FORMAT: u32 = 1;

/// Room for the objects of a backup of 10 TiB.
const MANIFEST_BYTES_MAX: u64 = 64 << 20;

/// The name of a backup, which is enough to choose one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Name {
    /// As in its [`Summary`].
    pub number: u64,
    /// As in its [`Summary`].
    pub time_ms: u64,
}

/// What `coracle backup list` shows of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Counts the backups of a target, from 1.
    pub number: u64,
    /// Unix time of the moment that it shows, by the cluster's clocks.
    pub time_ms: u64,
    /// The cluster that it is of.
    pub cluster_id: u32,
    /// Keys, with those that had expired and were not removed yet.
    pub keys: u64,
    /// The same for each database that has any; `None` in backups up to release 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub databases: Option<BTreeMap<u8, u64>>,
    /// If there are any, it is a partial backup of only these databases.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub only_databases: BTreeSet<u8>,
    /// Bytes of their names and values.
    pub bytes: u64,
    /// The number of users; 0 if the cluster had stored none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub users: usize,
    /// Bytes of the objects that it has added to the target.
    pub written_bytes: u64,
    /// If it was made from data directories, what may be missing.
    pub report: Option<serde_json::Value>,
}

impl Summary {
    /// Whether it has all keys that this database had.
    pub fn covers(&self, database: u8) -> bool {
        is_chosen(&self.only_databases, database)
    }

    /// Whether it was made from data directories that may lack acknowledged writes.
    pub fn may_lack_writes(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report["is_complete"] != true)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) summary: Summary,
    /// The buckets of the cluster, if the index has one part for each; otherwise 0.
    pub(crate) buckets: u16,
    pub(crate) index: Vec<Extent>,
    /// All that it needs, also of earlier backups.
    pub(crate) objects: Objects,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) users: Option<SavedUsers>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) settings: Option<SavedSettings>,
    /// The libraries of functions, as `FUNCTION DUMP` returns them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) libraries: Vec<Extent>,
    /// As in the configuration of its cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) standalone_databases: bool,
    /// The holds of its target; `None` in backups up to release 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) watch: Option<Watch>,
}

/// Every version has `format`.
#[derive(Deserialize)]
struct Versioned {
    format: u32,
}

#[derive(Serialize, Deserialize)]
struct Sealed<'a> {
    format: u32,
    /// Of the bytes of `backup`.
    sha256: String,
    #[serde(borrow)]
    backup: &'a RawValue,
}

impl Manifest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let format = if self.summary.only_databases.is_empty() { WHOLE_FORMAT } else { FORMAT };
        let backup = serde_json::value::to_raw_value(self).expect("all keys are strings");
        let sealed = Sealed { format, sha256: sha256(&backup), backup: &backup };
        let mut bytes = serde_json::to_vec(&sealed).expect("all keys are strings");
        bytes.push(b'\n');
        bytes
    }

    pub(crate) fn read(target: &Target, name: &str) -> Result<Self, Fatal> {
        let bytes = target.get(name, MANIFEST_BYTES_MAX)?;
        let bytes = bytes.ok_or_else(|| damaged(target, name, "it has just been removed"))?;
        let invalid = |error| damaged(target, name, format!("it is no manifest: {error}"));
        let Versioned { format } = serde_json::from_slice(&bytes).map_err(invalid)?;
        if format > FORMAT {
            return Err(Fatal::new(
                Exit::UnknownFormat,
                format!("{name} in {target} was written by a newer version"),
                format!("it has format {format}, and this version reads up to format {FORMAT}"),
                "use the version of coracle that wrote it, or a later one",
            ));
        }
        let sealed: Sealed<'_> = serde_json::from_slice(&bytes).map_err(invalid)?;
        if format < FIRST_FORMAT || sealed.sha256 != sha256(sealed.backup) {
            return Err(damaged(target, name, "it fails its checksum"));
        }
        serde_json::from_str(sealed.backup.get()).map_err(invalid)
    }

    pub(crate) fn parts(&self, frames: &mut FrameReader<'_>) -> Result<Vec<Part>, Fatal> {
        let index = frames.read_all(&self.index)?;
        serde_json::from_slice(&index).map_err(|_| frames.misfit(&self.index, "is no index"))
    }
}

/// Whether a backup of `only` these databases, or without any of all, has this one.
pub(crate) fn is_chosen(only: &BTreeSet<u8>, database: u8) -> bool {
    only.is_empty() || only.contains(&database)
}

const fn is_zero(count: &usize) -> bool {
    *count == 0
}

fn sha256(json: &RawValue) -> String {
    hex::encode(Sha256::digest(json.get()))
}
