//! The bytes of a backup in its target (`docs/internals/backup-format.md`).
//!
//! A manifest names an index, the index has a part for each bucket, and a part names the frames
//! with its keys. Every decoder takes any bytes.
//!
//! Not here: which backups a target has (`catalog`), and what is copied (`create`).

pub(crate) mod frames;
pub(crate) mod layer;
pub(crate) mod manifest;
pub(crate) mod part;
pub(crate) mod watch;

use std::fmt::Display;

use coracle_setup::fatal::{Exit, Fatal};

use crate::Target;

/// The error for a manifest or an object that is not as it was written.
pub(crate) fn damaged(target: &Target, name: &str, cause: impl Display) -> Fatal {
    let fix = "use another backup; `coracle backup verify` tells which are intact, and `coracle \
               backup create --full` makes one that needs none of the others";
    Fatal::new(Exit::DataDamaged, format!("{name} in {target} is damaged"), cause.to_string(), fix)
}
