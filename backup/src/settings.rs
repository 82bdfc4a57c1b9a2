//! The stored settings in a backup: reading them from a cluster, and storing them in another.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use coracle_dial::{Info, Resend};
use coracle_engine::Reply;
use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};

use crate::Cluster;

/// What `CONFIG SET` has stored in a cluster. `Display` gives names and values for a shell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSettings(BTreeMap<String, String>);

impl SavedSettings {
    /// `None` if there are no values.
    pub(crate) fn new(values: BTreeMap<String, String>) -> Option<Self> {
        (!values.is_empty()).then_some(Self(values))
    }

    /// The newest settings that some endpoints have.
    pub(crate) fn of(cluster: &Cluster) -> Result<Option<Self>, Fatal> {
        cluster.newest_copy(read)
    }

    /// Stores them in one change. Other stored settings stay.
    ///
    /// # Errors
    /// If the cluster refuses them, or it is not known whether they are stored.
    pub fn store(&self, cluster: &Cluster) -> Result<(), Fatal> {
        let mut args: Vec<&[u8]> = vec![b"CONFIG", b"SET"];
        args.extend(self.0.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]));
        let cause = match cluster.call(&args) {
            Ok(Reply::Error(text)) => text,
            Ok(_) => return Ok(()),
            Err(Fatal { what, cause, .. }) => format!("{what}: {cause}"),
        };
        let fix = format!("correct that, and run `coracle ctl config set {self}`");
        Err(Fatal::failed("the settings of the backup may not be restored", cause, fix))
    }
}

impl fmt::Display for SavedSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = self.0.iter().map(|(name, value)| format!("{name} '{value}'"));
        f.write_str(&pairs.collect::<Vec<_>>().join(" "))
    }
}

/// The settings of one node, and their version.
fn read(cluster: &Cluster) -> Result<(u64, Option<SavedSettings>), Fatal> {
    let failed = |cause| Fatal::failed("cannot read the settings of the cluster", cause, "");
    let mut client = cluster.client()?;
    client.set_retry(Duration::ZERO);
    let info = match client.call(&[b"INFO", b"cluster"], Resend::Always) {
        Ok(Reply::Error(text)) => return Err(failed(text)),
        reply => Info::of(&reply.map_err(|error| failed(error.into_cause()))?),
    };
    let values = info.stored_settings().map(|(name, value)| (name.into(), value.into()));
    Ok((info.get("coracle_settings_version").unwrap_or(0), SavedSettings::new(values.collect())))
}
