//! The failures of TLS in words for operators: the cause, then the fix.

use std::io;
use std::time::{Duration, SystemTime};

use coracle_text::one_line;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription as Alert, CertificateError, Error};

const NO_NAME: &str = "no name";
const VERSION_1: &str = "is of X.509 version 1, which has no subject alternative names";
const ALGORITHMS: &str = "use keys of RSA with 2048 to 8192 bits, ECDSA with P-256 or P-384, or \
                          Ed25519, and signatures with SHA-256 or more";

/// Explains a failure, as the side that has noticed it sees it.
pub fn explain(error: &Error) -> String {
    let (cause, fix) = cause_and_fix(error);
    if fix.is_empty() { cause } else { format!("{cause}; {fix}") }
}

/// Replaces the text of an error that TLS has caused by its explanation.
pub fn explain_io(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(inner) => io::Error::new(io::ErrorKind::InvalidData, explain(inner)),
        None => error,
    }
}

/// Whether this cause, from [`explain`], is a certificate without subject alternative names.
pub fn lacks_names(cause: &str) -> bool {
    cause.ends_with(NO_NAME) || cause.ends_with(VERSION_1)
}

pub(crate) fn cause_and_fix(error: &Error) -> (String, &'static str) {
    let (cause, fix) = match error {
        Error::InvalidCertificate(error) => return certificate(error),
        Error::NoCertificatesPresented => {
            ("the other side has shown no certificate", "give it one, with its key")
        }
        Error::InvalidMessage(_) => (
            "the other side does not answer with TLS",
            "turn TLS on there (tls.clients or tls.peers), or connect without it",
        ),
        Error::PeerIncompatible(_) | Error::AlertReceived(Alert::ProtocolVersion) => (
            "both sides have no version or cipher of TLS in common",
            "use TLS 1.3, or for clients TLS 1.2 with ECDHE",
        ),
        Error::AlertReceived(Alert::HandshakeFailure | Alert::InsufficientSecurity) => (
            "the other side has ended the handshake: it has no algorithm in common with us, or \
             wants a client certificate",
            ALGORITHMS,
        ),
        Error::AlertReceived(Alert::CertificateRequired) => {
            ("the other side requires a client certificate", "give one, with its key")
        }
        Error::AlertReceived(Alert::UnknownCA) => (
            "the other side does not trust the authority of our certificate",
            "add that authority to its CA file, or use a certificate of one that it trusts",
        ),
        Error::AlertReceived(Alert::CertificateExpired) => (
            "the other side says that our certificate has expired",
            "renew it, or correct the clocks",
        ),
        Error::AlertReceived(
            Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateUnknown
            | Alert::DecryptError,
        ) => (
            "the other side refuses our certificate",
            "check its names, purpose and authority; the log of the other side has the reason",
        ),
        other => return (format!("TLS failed: {other}"), ""),
    };
    (cause.to_owned(), fix)
}

fn certificate(error: &CertificateError) -> (String, &'static str) {
    use CertificateError as E;
    const REISSUE: &str = "make one with `coracle cert`, or have your authority issue one";
    let (cause, fix) = match error {
        E::ExpiredContext { not_after, .. } => {
            (format!("expired at {}", date(*not_after)), "renew it, or correct the clock")
        }
        E::NotValidYetContext { not_before, .. } => (
            format!("is valid only from {}", date(*not_before)),
            "wait until then, or correct the clock",
        ),
        E::UnknownIssuer | E::BadSignature => (
            "is not signed by a trusted authority".to_owned(),
            "name the CA file that has its authority, and put intermediate certificates into its \
             own file",
        ),
        E::NotValidForNameContext { expected, presented } => (
            format!("is not for the name {}, but for {}", expected.to_str(), names(presented)),
            "use a certificate that has this name as a subject alternative name",
        ),
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => (
            "was issued for another purpose".to_owned(),
            "use one with serverAuth for a node, and with clientAuth for a client",
        ),
        E::UnsupportedSignatureAlgorithmContext { .. }
        | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            ("or its authority uses an algorithm that is not supported".to_owned(), ALGORITHMS)
        }
        E::ApplicationVerificationFailure => {
            ("is not the pinned one".to_owned(), "name the file that the server has as its own")
        }
        E::BadEncoding => ("is malformed".to_owned(), REISSUE),
        // The library names these only in their text.
        E::Other(other) if other.to_string().contains("CaUsedAsEndEntity") => {
            let cause = "is that of an authority, and not itself among the trusted ones";
            (cause.to_owned(), "name it as the CA file, or use one that it has signed")
        }
        E::Other(other) if other.to_string().contains("UnsupportedCertVersion") => {
            (VERSION_1.to_owned(), REISSUE)
        }
        E::UnhandledCriticalExtension => {
            ("has a critical extension that is not supported".to_owned(), REISSUE)
        }
        other => (format!("is not valid ({other})"), REISSUE),
    };
    (format!("the certificate {cause}"), fix)
}

/// The names of a certificate, which the library writes as `DnsName("a")` and `IpAddress(::1)`.
fn names(presented: &[String]) -> String {
    const SHOWN_MAX: usize = 8;
    let bare = |name: &String| {
        let inner = name.split_once('(').map_or(name.as_str(), |(_, inner)| inner);
        one_line(inner.trim_matches([')', '"']).as_bytes()).into_owned()
    };
    let names: Vec<_> = presented.iter().take(SHOWN_MAX).map(bare).collect();
    if names.is_empty() { NO_NAME.to_owned() } else { names.join(", ") }
}

pub(crate) fn date(time: UnixTime) -> impl std::fmt::Display {
    humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + Duration::from_secs(time.as_secs()))
}
