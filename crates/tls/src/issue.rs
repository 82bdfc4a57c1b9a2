//! Makes a certificate authority (CA), and certificates for nodes and clients.
//!
//! All keys are ECDSA P-256. Certificates have the key identifiers and key usages that strict
//! verifiers demand (RFC 5280 §4.2.1), such as Python since 3.13.

use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use coracle_text::{Unusable, read_file};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, DnsName};

/// A new certificate is already valid for a machine whose clock is behind by this much.
const CLOCK_SKEW: Duration = Duration::from_hours(1);

/// When a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Its first moment.
    pub from: SystemTime,
    /// Its last moment.
    pub until: SystemTime,
}

impl Validity {
    /// From now on, for this many days.
    pub fn days(days: u16) -> Self {
        let now = SystemTime::now();
        Self { from: now - CLOCK_SKEW, until: now + Duration::from_hours(24) * days.into() }
    }
}

/// A certificate and its private key, in PEM. `Debug` hides the key.
#[derive(Clone)]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The key, in PKCS#8.
    pub key: String,
}

impl Issued {
    /// The files of the certificate and of the key: `NAME.crt` and `NAME.key` in `folder`.
    pub fn paths(folder: &Path, name: &str) -> (PathBuf, PathBuf) {
        (folder.join(format!("{name}.crt")), folder.join(format!("{name}.key")))
    }

    /// Writes both files of [`Self::paths`], and returns them. Only the owner may read the key.
    ///
    /// # Errors
    /// If one exists or cannot be written; the text names it. Nothing has changed then.
    pub fn write(&self, folder: &Path, name: &str) -> io::Result<(PathBuf, PathBuf)> {
        let (certificate, key) = Self::paths(folder, name);
        write_new(&key, &self.key, 0o600)?;
        write_new(&certificate, &self.certificate, 0o644).inspect_err(|_| remove(&key))?;
        Ok((certificate, key))
    }
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// A CA with its key, which signs certificates.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    own: Issued,
    expiry: SystemTime,
}

impl Authority {
    /// Makes a new CA.
    pub fn new(validity: Validity) -> Self {
        let key = new_key();
        // Verifiers find an issuer by its subject, and hold two CAs while one replaces the other.
        let id = CertificateParams::default().key_identifier(&key);
        let mut params = params(&format!("Coracle CA {}", hex::encode(&id[..6])), validity);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).expect("a new key signs").pem();
        let own = Issued { certificate, key: key.serialize_pem() };
        Self { issuer: Issuer::new(params, key), own, expiry: validity.until }
    }

    /// Reads a CA. Of several certificates in `cert_file`, it takes the one that fits the key.
    ///
    /// # Errors
    /// If a file cannot be read, the two do not fit, or the certificate is not that of a CA.
    pub fn read(cert_file: &Path, key_file: &Path) -> Result<Self, Unusable> {
        let wrong = |file: &Path, cause: &str, fix: &str| Unusable {
            cause: format!("{}: {cause}", file.display()),
            fix: fix.to_owned(),
        };
        let read = |file| read_file(file).map_err(|it| wrong(file, &it.cause, &it.fix));
        let own = Issued { certificate: read(cert_file)?, key: read(key_file)? };
        let key = KeyPair::from_pem(&own.key).map_err(|_| {
            let fix = "convert it with `openssl pkcs8 -topk8 -nocrypt`";
            wrong(key_file, "it is not an unencrypted key in PKCS#8", fix)
        })?;
        for der in CertificateDer::pem_slice_iter(own.certificate.as_bytes()).flatten() {
            let Ok((_, parsed)) = x509_parser::parse_x509_certificate(&der) else { continue };
            if parsed.public_key().subject_public_key.data != key.public_key_raw() {
                continue;
            }
            let expiry = parsed.validity().not_after.to_datetime().into();
            let issuer = Issuer::from_ca_cert_der(&der, key).ok().filter(|_| parsed.is_ca());
            let fix = "make one with `coracle cert ca`";
            let issuer = issuer.ok_or_else(|| wrong(cert_file, "it is not a usable CA", fix))?;
            return Ok(Self { issuer, own, expiry });
        }
        let cause = format!("it holds no certificate for the key in {}", key_file.display());
        Err(wrong(cert_file, &cause, "use the two files that were made together"))
    }

    /// The certificate and the key of the CA itself.
    pub const fn own(&self) -> &Issued {
        &self.own
    }

    /// When the CA expires.
    pub const fn expiry(&self) -> SystemTime {
        self.expiry
    }

    /// Makes the certificate of a node, which serves clients under the names or IP addresses in
    /// `hosts`, and proves itself to other nodes by `peer_name`.
    ///
    /// # Errors
    /// If one of these is not a name or an address.
    pub fn node(
        &self,
        hosts: &[&str],
        peer_name: &str,
        validity: Validity,
    ) -> Result<Issued, Unusable> {
        let mut params = params(hosts.first().unwrap_or(&peer_name), validity);
        for host in hosts.iter().chain([&peer_name]) {
            let name = alternative_name(host)?;
            if !params.subject_alt_names.contains(&name) {
                params.subject_alt_names.push(name);
            }
        }
        // A node also dials other nodes.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(self.sign(&params))
    }

    /// Makes the certificate of a client. It is valid for no host, so it cannot pass as a node's.
    pub fn client(&self, name: &str, validity: Validity) -> Issued {
        let mut params = params(name, validity);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(&params)
    }

    fn sign(&self, params: &CertificateParams) -> Issued {
        let key = new_key();
        let certificate = params.signed_by(&key, &self.issuer).expect("a checked key signs");
        Issued { certificate: certificate.pem(), key: key.serialize_pem() }
    }
}

fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("the kernel has random bytes")
}

fn params(common_name: &str, validity: Validity) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    // RFC 5280 allows 64 characters.
    let common_name: String = common_name.chars().take(64).collect();
    params.distinguished_name.push(DnType::CommonName, common_name);
    (params.not_before, params.not_after) = (validity.from.into(), validity.until.into());
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    params
}

fn alternative_name(host: &str) -> Result<SanType, Unusable> {
    if let Ok(address) = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    let is_name = DnsName::try_from(name.strip_prefix("*.").unwrap_or(&name)).is_ok();
    name.try_into().ok().filter(|_| is_name).map(SanType::DnsName).ok_or_else(|| Unusable {
        cause: format!("`{host}` is neither a host name nor an IP address"),
        fix: "write it without a port, like db1.example.com, *.example.com or 10.0.0.1".to_owned(),
    })
}

fn write_new(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let named = |it: io::Error| io::Error::new(it.kind(), format!("{}: {it}", path.display()));
    let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
    let mut file = file.map_err(named)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.inspect_err(|_| remove(path)).map_err(named)
}

/// Removes what a failed write has left. The error of that write is the one to report.
fn remove(path: &Path) {
    let _ = fs::remove_file(path);
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_key_is_private_and_never_overwritten() {
        let (folder, ca) = (tempfile::tempdir().unwrap(), Authority::new(Validity::days(1)));
        let (certificate, key) = ca.own().write(folder.path(), "ca").unwrap();
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
        let other = ca.client("ca", Validity::days(1));
        let error = other.write(folder.path(), "ca").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&key).unwrap(), ca.own().key);

        fs::remove_file(&key).unwrap();
        other.write(folder.path(), "ca").unwrap_err();
        assert!(!key.exists(), "no key stays without its certificate");
        assert_eq!(fs::read_to_string(certificate).unwrap(), ca.own().certificate);
        assert!(!format!("{ca:?}").contains(ca.own().key.lines().nth(1).unwrap()));
    }

    #[test]
    fn a_ca_is_read_only_with_its_own_key() {
        let (folder, days) = (tempfile::tempdir().unwrap(), Validity::days(1));
        let [old, new] = [(); 2].map(|()| Authority::new(days));
        let (old_cert, _) = old.own().write(folder.path(), "old").unwrap();
        let (new_cert, new_key) = new.own().write(folder.path(), "new").unwrap();
        let (leaf_cert, leaf_key) = new.client("a", days).write(folder.path(), "a").unwrap();
        let cases = [
            (&old_cert, &new_key, "no certificate for the key"),
            (&leaf_cert, &leaf_key, "not a usable CA"),
            (&new_cert, &new_cert, "not an unencrypted key"),
        ];
        for (certificate, key, want) in cases {
            let error = Authority::read(certificate, key).unwrap_err();
            assert!(error.cause.contains(want), "{error}");
        }
        let bundle = format!("{}{}", old.own().certificate, new.own().certificate);
        fs::write(&old_cert, bundle.replace('\n', "\r\n")).unwrap();
        let read = Authority::read(&old_cert, &new_key).unwrap();
        assert!(days.until.duration_since(read.expiry()).unwrap() < Duration::from_secs(1));
    }

    #[test]
    fn hosts_are_names_or_addresses() {
        for host in ["db1", "DB1.example.com.", "*.example.com", "10.0.0.1", "::1", "[::1]"] {
            alternative_name(host).expect(host);
        }
        for host in ["", "db1:6379", "10.0.0.256", "a b", "a,b", "bücher.example", "a.*.b"] {
            alternative_name(host).expect_err(host);
        }
    }
}
