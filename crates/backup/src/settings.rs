//! The stored settings in a backup: reading them from a cluster, and storing them in another.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use coracle_dial::{Info, Resend};
use coracle_engine::Reply;
use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};

use crate::Cluster;
use crate::load::link::unexpected;

/// Whether the plain ports tell no client of the cluster.
const SINGLE_SERVER: &str = "single-server";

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

    pub(crate) fn is_single_server(&self) -> bool {
        self.0.get(SINGLE_SERVER).is_some_and(|value| value == "yes")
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

/// Has the cluster answer as the source of its keys did. Only an operator stores `no`, so that
/// stays. A node of release 0.5.0 lacks the setting, and stores nothing.
pub(crate) fn store_single_server(cluster: &Cluster, is_single: bool) -> Result<(), Fatal> {
    let (stored, name) = (SavedSettings::of(cluster)?, SINGLE_SERVER.as_bytes());
    let value = stored.as_ref().and_then(|it| it.0.get(SINGLE_SERVER)).map(String::as_str);
    let change: &[&[u8]] = match (is_single, value) {
        (true, None) => &[b"CONFIG", b"SET", name, b"yes"],
        (false, Some("yes")) => &[b"CONFIG", b"UNSET", name],
        _ => return Ok(()),
    };
    let is_unknown = || match cluster.call(&[b"CONFIG", b"GET", name]) {
        Ok(Reply::Array(found)) => found.is_empty(),
        _ => false,
    };
    match cluster.call(change)? {
        refusal @ Reply::Error(_) if !is_unknown() => {
            Err(unexpected(format!("cannot store the setting {SINGLE_SERVER}"), refusal))
        }
        _ => Ok(()),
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
