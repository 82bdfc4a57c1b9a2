//! The client password, and the settings of TLS and the peer secrets, which can be read again.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::row::in_range;
use super::sources::Sources;
use super::table::Values;
use super::{Flags, Origin, Setting, file, read_password};
use crate::fatal::Fatal;
use crate::password::Login;
use crate::security::{SecuritySettings, Source};

/// The client password, the file that it is from, and its line for `check-config`. `variable` is
/// `CORACLE_REQUIREPASS`, which wins only over the file.
pub(super) fn login(
    sources: &mut Sources,
    flag: Option<Login>,
    variable: Option<OsString>,
) -> Result<(Option<Login>, Option<PathBuf>, Setting), Fatal> {
    let mut path = None;
    let (text, origin) = match (variable, sources.origin("requirepass_file")) {
        _ if let Some(Login(text)) = flag => {
            let warning = "every user of this machine can see the password of --requirepass; \
                           prefer CORACLE_REQUIREPASS or --requirepass-file";
            sources.warnings.push(warning.to_owned());
            (Some(text), Origin::Flag)
        }
        (Some(text), Origin::File | Origin::Default) if text.is_empty() => {
            return Err(Fatal::usage(
                "the variable CORACLE_REQUIREPASS is empty",
                "the length of the password must be from 1 to 512; a missing secret must not leave \
                 the node open",
                "set it to a password, or unset it",
            ));
        }
        (Some(text), Origin::File | Origin::Default) => {
            (Some(text.into_encoded_bytes()), Origin::Environment)
        }
        (_, origin) => {
            path.clone_from(&sources.given.requirepass_file);
            (path.as_deref().map(read_password).transpose()?, origin)
        }
    };
    if let Some(text) = &text {
        in_range("the length of the password", text.len(), 1..=512)?;
        if text.last().is_some_and(u8::is_ascii_whitespace) {
            let warning =
                "the password ends with a blank or a line end, which clients must send too";
            sources.warnings.push(warning.to_owned());
        }
    }
    let value = if text.is_some() { "(hidden)" } else { "(none)" }.to_owned();
    Ok((text.map(Login), path, Setting { key: "requirepass", value, origin }))
}

/// The validated settings of TLS and the peer secrets. An empty path means no file.
pub(super) fn settings(values: &Values) -> Result<SecuritySettings, Fatal> {
    let file = |path: &PathBuf| (!path.as_os_str().is_empty()).then(|| path.clone());
    let settings = SecuritySettings {
        peer_secret_file: file(&values.peer_secret_file),
        cert_file: file(&values.tls_cert_file),
        key_file: file(&values.tls_key_file),
        ca_file: file(&values.tls_ca_file),
        peer_ca_file: file(&values.tls_peer_ca_file),
        peer_name: values.tls_peer_name.clone(),
        clients: values.tls_clients,
        client_certificates: values.tls_client_certificates,
        peers: values.tls_peers,
    };
    settings.validate().map(|()| settings)
}

impl Source for Flags {
    /// Reads the configuration file again; the flags still win. `None` without a file, and for a
    /// pipe, which would seem empty now and so turn TLS off.
    fn read_again(&self) -> Result<Option<SecuritySettings>, Fatal> {
        let is_pipe = |path: &&Path| path.metadata().is_ok_and(|about| !about.is_file());
        let Some(path) = self.config.as_deref().filter(|path| !is_pipe(path)) else {
            return Ok(None);
        };
        let mut given = self.given.clone();
        given.fill_from(file::read(path)?);
        settings(&Values::new(&given)).map(Some)
    }
}
