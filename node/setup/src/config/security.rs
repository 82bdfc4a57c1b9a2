//! Resolves the settings of TLS and of the peer secrets, at the start and again on request.

use std::path::{Path, PathBuf};

use coracle_tls::PEER_NAME;

use super::file;
use super::sources::{Resolver, word};
use super::tls::TlsTable;
use crate::fatal::Fatal;
use crate::security::{PeerTls, Requirement, SecuritySettings, Source};

/// The configuration file, and the flags and variables that override it.
#[derive(Debug)]
pub(super) struct SecuritySource {
    config_file: Option<PathBuf>,
    peer_secret_file: Option<PathBuf>,
    tls: TlsTable,
}

impl SecuritySource {
    pub(super) const fn new(
        config_file: Option<PathBuf>,
        peer_secret_file: Option<PathBuf>,
        tls: TlsTable,
    ) -> Self {
        Self { config_file, peer_secret_file, tls }
    }

    /// Merges the flags with what the file says.
    pub(super) fn resolve(
        &self,
        r: &mut Resolver<'_>,
        secret_file: Option<PathBuf>,
        file: TlsTable,
    ) -> Result<SecuritySettings, Fatal> {
        let flags = self.tls.clone();
        let mut path = |key: &'static str, flag, file, default: Option<&PathBuf>| {
            let show = |path: &PathBuf| format!("{:?}", path.display().to_string());
            let default = Some(default.cloned().unwrap_or_default());
            let path = r.pick(key, &key.replace('.', "_"), flag, file, default, show)?;
            Ok::<_, Fatal>(Some(path).filter(|path| !path.as_os_str().is_empty()))
        };
        let peer_secret_file =
            path("peer_secret_file", self.peer_secret_file.clone(), secret_file, None)?;
        let cert_file = path("tls.cert_file", flags.cert_file, file.cert_file, None)?;
        let key_file = path("tls.key_file", flags.key_file, file.key_file, cert_file.as_ref())?;
        let ca_file = path("tls.ca_file", flags.ca_file, file.ca_file, None)?;
        let peer_ca_file =
            path("tls.peer_ca_file", flags.peer_ca_file, file.peer_ca_file, ca_file.as_ref())?;
        let off = Requirement::Off;
        let default = Some(if cert_file.is_some() { Requirement::Optional } else { off });
        let settings = SecuritySettings {
            peer_secret_file,
            cert_file,
            key_file,
            ca_file,
            peer_ca_file,
            clients: r.pick(
                "tls.clients",
                "tls_clients",
                flags.clients,
                file.clients,
                default,
                word,
            )?,
            client_certificates: r.pick(
                "tls.client_certificates",
                "tls_client_certificates",
                flags.client_certificates,
                file.client_certificates,
                Some(off),
                word,
            )?,
            peers: r.pick(
                "tls.peers",
                "tls_peers",
                flags.peers,
                file.peers,
                Some(PeerTls::Off),
                word,
            )?,
            peer_name: r.pick(
                "tls.peer_name",
                "tls_peer_name",
                flags.peer_name,
                file.peer_name,
                Some(PEER_NAME.to_owned()),
                |name| format!("{name:?}"),
            )?,
        };
        settings.validate().map(|()| settings)
    }
}

impl Source for SecuritySource {
    /// Reads the configuration file again. `None` without one, and for a pipe, which would seem
    /// empty now and so turn TLS off.
    fn read_again(&self) -> Result<Option<SecuritySettings>, Fatal> {
        let is_pipe = |path: &&Path| path.metadata().is_ok_and(|about| !about.is_file());
        let Some(path) = self.config_file.as_deref().filter(|path| !is_pipe(path)) else {
            return Ok(None);
        };
        let file = file::read(path)?;
        let (settings, warnings) = (Vec::new(), Vec::new());
        let mut resolver = Resolver { from_environment: &|_| false, settings, warnings };
        self.resolve(&mut resolver, file.peer_secret_file, file.tls).map(Some)
    }
}
