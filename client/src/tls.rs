//! The certificates of a client that speaks TLS.

use std::fmt;

use redis::{ClientTlsConfig, ConnectionAddr, ConnectionInfo, TlsCertificates};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::error::Error;

/// Whom a client trusts, and how it proves itself. The default trusts the system's certificate
/// authorities (CAs), and shows no certificate.
///
/// ```no_run
/// # use coracle_client::{Client, Options, Tls};
/// # async fn f() -> Result<(), Box<dyn std::error::Error>> {
/// let tls = Tls::default().with_ca(std::fs::read("ca.crt")?);
/// let nodes = ["rediss://shop:PASSWORD@alpha:6379"];
/// let client = Client::connect_with_tls(nodes, Options::default(), tls).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Default)]
pub struct Tls {
    ca: Option<Vec<u8>>,
    identity: Option<ClientTlsConfig>,
}

impl Tls {
    /// Trusts the CAs in this PEM text, and not those of the system.
    #[must_use]
    pub fn with_ca(self, pem: impl AsRef<[u8]>) -> Self {
        Self { ca: Some(without_mark(pem.as_ref())), ..self }
    }

    /// Shows this certificate to nodes that ask for one. Both texts are PEM, and may be the same.
    #[must_use]
    pub fn with_identity(self, certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        let client_cert = without_mark(certificate.as_ref());
        let client_key = without_mark(key.as_ref());
        Self { identity: Some(ClientTlsConfig { client_cert, client_key }), ..self }
    }

    /// Finds now what would otherwise fail every connection until the timeout.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        let invalid = |text: &str| Error::Invalid(text.to_owned());
        let certificates = |pem, what| {
            let all: Option<Vec<_>> = CertificateDer::pem_slice_iter(pem).map(Result::ok).collect();
            let fix = "pass the content of a PEM file in UTF-8, not its name";
            all.filter(|all| !all.is_empty())
                .ok_or_else(|| invalid(&format!("the {what} holds no certificate; {fix}")))
        };
        self.ca.as_deref().map(|pem| certificates(pem, "CA")).transpose()?;
        let Some(identity) = &self.identity else { return Ok(()) };
        let chain = certificates(&identity.client_cert, "identity")?;
        let key = PrivateKeyDer::from_pem_slice(&identity.client_key).map_err(|_| {
            invalid(
                "the identity holds no key in PEM; decrypt an encrypted one with `openssl pkey`",
            )
        })?;
        #[allow(deprecated, reason = "it only reads a key")]
        let provider = rustls::crypto::ring::default_provider();
        CertifiedKey::from_der(chain, key, &provider).map(drop).map_err(|error| {
            invalid(&format!("the key does not fit the certificate ({error}); pass its own key"))
        })
    }

    /// Adds the certificates to the address at this position.
    pub(crate) fn apply(&self, info: ConnectionInfo, at: usize) -> Result<ConnectionInfo, Error> {
        if !matches!(info.addr(), ConnectionAddr::TcpTls { .. }) {
            let text = format!("address {at} is for plain text; write rediss:// or host:port");
            return Err(Error::Invalid(text));
        }
        match redis::Client::build_with_tls(info, self.certificates()) {
            Ok(client) => Ok(client.get_connection_info().clone()),
            Err(error) => Err(Error::Invalid(format!("a certificate cannot be used ({error})"))),
        }
    }

    pub(crate) fn certificates(&self) -> TlsCertificates {
        TlsCertificates { client_tls: self.identity.clone(), root_cert: self.ca.clone() }
    }
}

/// Omits the key.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (has_ca, has_identity) = (self.ca.is_some(), self.identity.is_some());
        f.debug_struct("Tls").field("has_ca", &has_ca).field("has_identity", &has_identity).finish()
    }
}

/// Some editors begin a file with a byte-order mark, behind which PEM parsers miss the first line.
fn without_mark(text: &[u8]) -> Vec<u8> {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text).to_vec()
}
