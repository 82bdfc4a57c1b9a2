//! The HTTP client for one server: which CAs it trusts, and whether it uses the proxy.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use coracle_setup::fatal::Fatal;
use coracle_tls::{Authorities, Connector};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use ureq::unversioned::resolver::DefaultResolver;

const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// How much of a text from the network is repeated.
pub(super) const QUOTED_CHARS_MAX: usize = 300;

pub(super) fn new_agent(
    scheme: &str,
    host: &str,
    ca_file: Option<&Path>,
) -> Result<ureq::Agent, Fatal> {
    let authorities = match (scheme, ca_file) {
        ("http", _) => Authorities::of(Vec::new()),
        (_, Some(path)) => Authorities::of(ca_bundle(path)?),
        (_, None) => Authorities::system(),
    };
    let mut config = ureq::Agent::config_builder()
        .user_agent(concat!("coracle/", env!("CARGO_PKG_VERSION")))
        .http_status_as_error(false)
        // A signature is valid for one host, and must not reach another.
        .max_redirects(0)
        .timeout_resolve(Some(CONNECT_LIMIT))
        .timeout_connect(Some(CONNECT_LIMIT));
    if is_local(host) {
        config = config.proxy(None);
    }
    let connector = super::tls::connector(&Connector::new(&authorities, None));
    Ok(ureq::Agent::with_parts(config.build(), connector, DefaultResolver::default()))
}

/// A proxy would reach its own loopback, and the metadata service of its own machine.
fn is_local(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => ip.is_loopback() || ip.segments().starts_with(&[0xfd00, 0xec2]),
        Err(_) => host.rsplit('.').next() == Some("localhost"),
    }
}

fn ca_bundle(path: &Path) -> Result<Vec<CertificateDer<'static>>, Fatal> {
    let what = format!("cannot use {}, which AWS_CA_BUNDLE names", path.display());
    let text = coracle_text::read_file(path).map_err(|it| Fatal::usage(&what, it.cause, it.fix))?;
    let roots = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    roots.ok().filter(|roots| !roots.is_empty()).ok_or_else(|| {
        let fix = "name a PEM file, with the line -----BEGIN CERTIFICATE-----";
        Fatal::usage(what, "it holds no certificate, or a damaged one", fix)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nothing is sent anywhere.
    #[test]
    fn metadata_services_are_not_asked_through_a_proxy() {
        for host in ["localhost", "127.0.0.1", "[::1]", "169.254.170.23", "[fd00:ec2::254]"] {
            assert!(is_local(host), "{host}");
        }
        for host in ["s3.example.com", "10.0.0.1", "[fd00::1]", "localhost.example.com"] {
            assert!(!is_local(host), "{host}");
        }
    }
}
