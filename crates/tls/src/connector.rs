//! The client's side of handshakes.

use std::io;
use std::net::TcpStream;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, SupportedProtocolVersion};

use crate::files::{Authorities, Identity};
use crate::provider::provider;
use crate::session::Session;
use crate::stream::Stream;
use crate::trust::ServerTrust;

/// Whom a client trusts, and the certificate that it shows.
#[derive(Clone, Debug)]
pub struct Connector(pub(crate) Arc<ClientConfig>);

impl Connector {
    /// A client that accepts servers signed by `authorities`.
    pub fn new(authorities: &Authorities, identity: Option<&Identity>) -> Self {
        Self::with_versions(authorities, identity, rustls::DEFAULT_VERSIONS)
    }

    pub(crate) fn with_versions(
        authorities: &Authorities,
        identity: Option<&Identity>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Self {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(versions)
            .expect("the provider has suites for both versions")
            .dangerous()
            .with_custom_certificate_verifier(ServerTrust::new(authorities));
        let mut config = match identity {
            Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Self(Arc::new(config))
    }

    /// The configuration for the library.
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0)
    }

    /// Makes the handshake with the server `host`, within the timeouts of the socket. With TLS 1.3,
    /// the refusal of the client's certificate is the error of the first read.
    ///
    /// # Errors
    /// Those of the socket, and of kind `InvalidData` if TLS fails. The text has cause and fix.
    pub fn connect(&self, socket: TcpStream, host: &str) -> io::Result<Stream> {
        Stream::shake_hands(socket, self.session(host)?)
    }

    /// Begins a connection to the server `host`, which is a name or an address without a port.
    ///
    /// # Errors
    /// No certificate can have such a name.
    pub fn session(&self, host: &str) -> io::Result<Session> {
        let connection = ClientConnection::new(Arc::clone(&self.0), server_name(host)?);
        connection.map(Session::new).map_err(io::Error::other)
    }
}

pub(crate) fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(bare.to_owned()).map_err(|_| {
        let text = format!("{host:?} is neither a DNS name nor an IP address");
        io::Error::new(io::ErrorKind::InvalidData, text)
    })
}
