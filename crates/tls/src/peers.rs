//! Mutual TLS between nodes. Both sides must show a server's certificate for one name that all
//! nodes of the cluster share. So addresses may change, and a client's certificate admits no node
//! even if the same authority has signed it.

use std::io;
use std::net::TcpStream;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier as _};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ClientHello;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConnection,
    SignatureScheme,
};

use crate::acceptor::Acceptor;
use crate::connector::{Connector, server_name};
use crate::explain::cause_and_fix;
use crate::files::{Authorities, FileError, Identity};
use crate::session::Session;
use crate::stream::Stream;
use crate::trust::ServerTrust;

/// The default of the name that the certificate of every node has beside those of its machine.
/// Names under `.internal` are reserved for private use, so no public authority issues it.
pub const PEER_NAME: &str = "node.coracle.internal";

/// The application protocol (ALPN) that a node offers, so that a client port knows it for one.
const PROTOCOL: &[u8] = b"coracle-node";

/// Both sides of the handshakes between nodes.
#[derive(Clone, Debug)]
pub struct Peers {
    verifier: Arc<Verifier>,
    acceptor: Acceptor,
    connector: Connector,
}

/// Checks the node that dials as that node checks the one that it reaches.
#[derive(Debug)]
struct Verifier {
    server: Arc<ServerTrust>,
    name: ServerName<'static>,
}

impl Peers {
    /// For a node with this identity, whose peers are signed by `authorities` for `name`.
    ///
    /// # Errors
    /// The node would refuse itself, and so other nodes with the same settings would too.
    pub fn new(
        identity: &Identity,
        authorities: &Authorities,
        name: &str,
    ) -> Result<Self, FileError> {
        let unfit = |cause: &str, fix: &str| {
            FileError::new(&identity.path, format!("other nodes would refuse it: {cause}"), fix)
        };
        let name = server_name(name).ok().filter(|it| matches!(it, ServerName::DnsName(_)));
        let name = name.ok_or_else(|| unfit("tls.peer_name is no DNS name", "correct it"))?;
        let verifier = Arc::new(Verifier { server: ServerTrust::new(authorities), name });
        verifier.verify(&identity.key.cert).map_err(|error| {
            let (cause, fix) = cause_and_fix(&error);
            unfit(&cause, fix)
        })?;
        let mut connector = Connector::with_versions(authorities, Some(identity), &[&TLS13]);
        Arc::make_mut(&mut connector.0).alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(Self {
            acceptor: Acceptor::with_verifier(identity, verifier.clone(), &[&TLS13]),
            connector,
            verifier,
        })
    }

    /// The side of the node that is dialled.
    pub const fn acceptor(&self) -> &Acceptor {
        &self.acceptor
    }

    /// The side of the node that dials, for the library: its configuration, and the name to verify.
    pub fn dialler(&self) -> (Arc<ClientConfig>, ServerName<'static>) {
        (Arc::clone(&self.connector.0), self.verifier.name.clone())
    }

    /// The same for a client of this crate.
    pub fn connector(&self) -> (Connector, String) {
        (self.connector.clone(), self.verifier.name.to_str().into_owned())
    }

    /// Makes the handshake of the node that is dialled, within the timeouts of the socket.
    ///
    /// # Errors
    /// Those of [`Connector::connect`].
    pub fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        let connection = ServerConnection::new(self.acceptor.config()).map_err(io::Error::other)?;
        Stream::shake_hands(socket, Session::new(connection))
    }

    /// Whether the other side claims to be a node.
    pub fn is_claimed(hello: &ClientHello<'_>) -> bool {
        hello.alpn().is_some_and(|mut offered| offered.any(|it| it == PROTOCOL))
    }

    /// Whether the other end of an established connection would be accepted now.
    pub fn still_accepts(&self, session: &Session) -> bool {
        self.verifier.verify(session.0.peer_certificates().unwrap_or_default()).is_ok()
    }
}

impl Verifier {
    fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<ClientCertVerified, Error> {
        let (own, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.verify_client_cert(own, intermediates, UnixTime::now())
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.server.verify_server_cert(own, intermediates, &self.name, &[], now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.server.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.server.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.server.supported_verify_schemes()
    }
}
