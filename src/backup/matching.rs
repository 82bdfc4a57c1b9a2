//! `--match` of `restore` and `import`, and what becomes of the keys that exist.

use std::ffi::OsString;

use clap::Args;
use coracle_backup::{Existing, LoadOptions, Loaded};
use coracle_setup::fatal::Fatal;

use crate::text::counted;

#[derive(Args, Debug)]
pub(super) struct Matching {
    /// Copy only the keys that match this glob, into a cluster that goes on serving
    #[arg(long = "match", value_name = "PATTERN")]
    pub(super) pattern: Option<OsString>,
    /// With --match, overwrite the keys that exist
    #[arg(long, requires = "pattern")]
    replace: bool,
    /// With --match, add to existing lists, sets, sorted sets and hashes what they lack
    #[arg(long, requires = "pattern", conflicts_with = "replace")]
    merge: bool,
    /// With --match, succeed although existing keys stay with other contents
    #[arg(long, requires = "pattern", conflicts_with = "replace")]
    pub(super) keep_existing: bool,
}

impl Matching {
    pub(super) fn options(&self) -> LoadOptions {
        LoadOptions {
            pattern: self.pattern.clone().map(OsString::into_encoded_bytes),
            replace: self.replace,
            existing: match (self.merge, self.keep_existing) {
                (true, _) => Existing::Merge,
                (false, true) => Existing::Keep,
                (false, false) => Existing::Compare,
            },
            paused_at_ms: None,
        }
    }

    /// Fails if existing keys have kept data of the `source` out, unless that was accepted.
    pub(super) fn require_all(&self, loaded: &Loaded, source: &str) -> Result<(), Fatal> {
        if loaded.differing == 0 || self.keep_existing {
            return Ok(());
        }
        let merge = if self.merge { "" } else { "--merge to add what collections lack, " };
        let keys = counted(loaded.differing as usize, "key");
        Err(Fatal::failed(
            format!("the cluster lacks what the {source} has in {keys}"),
            "each key that is named above exists with other contents; all others are copied",
            format!(
                "run it again with {merge}--replace to overwrite them, --map-db to put them into \
                 another database, or --keep-existing to accept this"
            ),
        ))
    }
}
