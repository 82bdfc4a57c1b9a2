//! The settings that a running node can read again: TLS, and the file of the peer secrets.

use std::fmt::Debug;
use std::path::PathBuf;

use clap::ValueEnum;
use serde::Deserialize;

use crate::fatal::Fatal;

/// Their effective values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SecuritySettings {
    pub(crate) peer_secret_file: Option<PathBuf>,
    pub(crate) cert_file: Option<PathBuf>,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) peer_ca_file: Option<PathBuf>,
    pub(crate) peer_name: String,
    pub(crate) clients: Requirement,
    pub(crate) client_certificates: Requirement,
    pub(crate) peers: PeerTls,
}

/// Where they come from.
pub(crate) trait Source: Debug + Send + Sync {
    /// Their present values; `None` if the source cannot be read twice.
    fn read_again(&self) -> Result<Option<SecuritySettings>, Fatal>;
}

/// Whether clients may or must do something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "comments would become the help of two different flags")]
pub enum Requirement {
    Off,
    Optional,
    Required,
}

/// The steps from plain text to TLS between nodes. Neighbouring steps work together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum PeerTls {
    /// Plain text only
    Off,
    /// Accept both, dial in plain text
    Accept,
    /// Accept both, dial with TLS
    Dial,
    /// TLS only
    Required,
}

impl Requirement {
    /// Its spelling in the settings.
    pub const fn word(self) -> &'static str {
        ["off", "optional", "required"][self as usize]
    }
}

impl PeerTls {
    /// Its spelling in the settings.
    pub const fn word(self) -> &'static str {
        ["off", "accept", "dial", "required"][self as usize]
    }
}

impl SecuritySettings {
    /// The files that are named.
    pub(crate) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let Self { peer_secret_file, cert_file, key_file, ca_file, peer_ca_file, .. } = self;
        [peer_secret_file, cert_file, key_file, ca_file, peer_ca_file].into_iter().flatten()
    }

    /// Checks that each mode has the files that it needs.
    pub(crate) fn validate(&self) -> Result<(), Fatal> {
        let (has_peers, has_clients) =
            (self.peers != PeerTls::Off, self.clients != Requirement::Off);
        let asks_clients = self.client_certificates != Requirement::Off;
        let needs = [
            ("tls.clients", has_clients, "tls.cert_file", &self.cert_file),
            ("tls.peers", has_peers, "tls.cert_file", &self.cert_file),
            ("tls.key_file", self.key_file.is_some(), "tls.cert_file", &self.cert_file),
            ("tls.peers", has_peers, "tls.ca_file", &self.peer_ca_file),
            ("tls.client_certificates", asks_clients, "tls.ca_file", &self.ca_file),
        ];
        match needs.iter().find(|(_, is_on, _, file)| *is_on && file.is_none()) {
            Some((setting, _, needed, _)) => Err(Fatal::usage(
                format!("`{needed}` is not set"),
                format!("`{setting}` needs it"),
                format!("set `{needed}`; `coracle cert` makes certificates if you have none"),
            )),
            None => Ok(()),
        }
    }
}
