//! The server's side of handshakes.

use std::sync::Arc;

use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ServerConfig, SupportedProtocolVersion};

use crate::files::{Authorities, Identity};
use crate::provider::{provider, server_provider};
use crate::trust::ClientTrust;

/// The certificate that a server shows, and which clients it accepts.
#[derive(Clone, Debug)]
pub struct Acceptor(Arc<ServerConfig>);

/// Whether clients are asked for a certificate, and who must have signed it.
#[derive(Clone, Copy, Debug)]
pub enum ClientCertificates<'a> {
    /// They are not asked.
    Ignored,
    /// A client may show none.
    Optional(&'a Authorities),
    /// Every client needs one.
    Required(&'a Authorities),
}

impl Acceptor {
    /// A server for clients, with TLS 1.2 and 1.3.
    pub fn new(identity: &Identity, clients: ClientCertificates<'_>) -> Self {
        let trust = |authorities: &Authorities, is_optional| {
            let roots = Arc::clone(&authorities.roots);
            let signed = WebPkiClientVerifier::builder_with_provider(roots, provider());
            let signed = if is_optional { signed.allow_unauthenticated() } else { signed };
            let signed = signed.build().expect("a file of authorities has at least one");
            Arc::new(ClientTrust { authorities: authorities.clone(), signed })
        };
        let verifier = match clients {
            ClientCertificates::Ignored => WebPkiClientVerifier::no_client_auth(),
            ClientCertificates::Optional(by) => trust(by, true),
            ClientCertificates::Required(by) => trust(by, false),
        };
        Self::with_verifier(identity, verifier, rustls::DEFAULT_VERSIONS)
    }

    pub(crate) fn with_verifier(
        identity: &Identity,
        verifier: Arc<dyn ClientCertVerifier>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Self {
        let mut config = ServerConfig::builder_with_provider(server_provider())
            .with_protocol_versions(versions)
            .expect("the provider has suites for both versions")
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(identity.resolver());
        config.ignore_client_order = true;
        // Without resumption, every connection is checked against the files that are in use.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Self(Arc::new(config))
    }

    /// The configuration for the library.
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.0)
    }
}
