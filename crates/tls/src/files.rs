//! Certificates and keys in PEM files, as authorities, OpenSSL and container platforms write them.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use coracle_text::{Unusable, read_file};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_parser::certificate::X509Certificate;

use crate::explain::date;
use crate::provider::provider;

/// A file that cannot be used for TLS.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot use {}: {cause}; {fix}", .path.display())]
pub struct FileError {
    /// The file.
    pub path: PathBuf,
    /// What is wrong with it.
    pub cause: String,
    /// What to do about it.
    pub fix: String,
}

/// A certificate with its chain and its private key.
#[derive(Clone)]
pub struct Identity {
    pub(crate) path: PathBuf,
    pub(crate) key: Arc<CertifiedKey>,
}

/// The certificate authorities that are trusted.
#[derive(Clone, Debug)]
pub struct Authorities {
    pub(crate) roots: Arc<RootCertStore>,
    certificates: Vec<CertificateDer<'static>>,
    /// They are no authorities, but the very certificates of servers.
    pub(crate) is_pin: bool,
}

impl FileError {
    pub(crate) fn new(path: &Path, cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { path: path.to_owned(), cause: cause.into(), fix: fix.into() }
    }
}

impl Identity {
    /// Reads a chain of certificates in any order, and the key of one of them. Both may be in one
    /// file.
    ///
    /// # Errors
    /// A file cannot be read or lacks its part, the key is encrypted or belongs to none of the
    /// certificates, or its certificate is not valid now.
    pub fn read(cert_file: &Path, key_file: &Path) -> Result<Self, FileError> {
        let mut chain = read_certificates(cert_file)?;
        let key = provider().key_provider.load_private_key(read_key(key_file)?).map_err(|_| {
            let cause = "its key is damaged, too short, or of an unsupported kind";
            let fix = "use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519";
            FileError::new(key_file, cause, fix)
        })?;
        let public = key.public_key();
        let is_own = |der: &CertificateDer<'_>| {
            parse(der).is_some_and(|it| Some(it.public_key().raw) == public.as_deref())
        };
        let Some(own) = chain.iter().position(is_own) else {
            let cause = format!("its key belongs to no certificate in {}", cert_file.display());
            let fix = "name the key that the certificate was made for";
            return Err(FileError::new(key_file, cause, fix));
        };
        chain[..=own].rotate_right(1);
        check_validity(&chain[0], cert_file)?;
        Ok(Self { path: cert_file.to_owned(), key: Arc::new(CertifiedKey::new(chain, key)) })
    }

    /// The Unix time in seconds at which the first of its certificates expires, including the
    /// authority that has signed it if that is one of `authorities`.
    pub fn expiry(&self, authorities: Option<&Authorities>) -> i64 {
        self.earliest(authorities, |_, until| until)
    }

    /// The Unix time by which the first of these should have been renewed: 14 days before it
    /// expires, or with a sixth of its lifetime left if that is later. Tools usually renew with a
    /// third left.
    pub fn renewal_deadline(&self, authorities: Option<&Authorities>) -> i64 {
        self.earliest(authorities, |from, until| until - ((until - from) / 6).min(14 * 86_400))
    }

    fn earliest(&self, authorities: Option<&Authorities>, moment: fn(i64, i64) -> i64) -> i64 {
        let end = |it: &X509Certificate<'_>| {
            moment(it.validity().not_before.timestamp(), it.validity().not_after.timestamp())
        };
        let chain: Vec<_> = self.key.cert.iter().filter_map(parse).collect();
        let known = authorities.iter().flat_map(|it| &it.certificates).filter_map(parse);
        let signers = known.filter(|ca| chain.iter().any(|it| it.issuer() == ca.subject()));
        // An authority that was renewed is listed twice.
        let signer = signers.map(|ca| end(&ca)).max();
        chain.iter().map(end).chain(signer).min().expect("a chain has a certificate")
    }

    pub(crate) fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(Arc::clone(&self.key).into())
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Identity").field(&self.path).finish()
    }
}

impl Authorities {
    /// Reads a file with one certificate or several.
    ///
    /// # Errors
    /// It cannot be read, or has no certificate, or a damaged one.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let authorities = Self::of(read_certificates(path)?);
        if authorities.roots.is_empty() {
            let fix = "name the certificate of the authority";
            return Err(FileError::new(path, "it has no usable certificate", fix));
        }
        Ok(authorities)
    }

    /// Reads the certificate that a server must show. A [`Connector`](crate::Connector) then
    /// accepts no other, and checks neither its names nor its dates or authority.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn pin(path: &Path) -> Result<Self, FileError> {
        Ok(Self {
            roots: Arc::new(RootCertStore::empty()),
            certificates: read_certificates(path)?,
            is_pin: true,
        })
    }

    /// The authorities that the operating system trusts. There may be none.
    pub fn system() -> Self {
        Self::of(rustls_native_certs::load_native_certs().certs)
    }

    /// The authorities in the files of a folder.
    ///
    /// # Errors
    /// There is none.
    pub fn read_folder(path: &Path) -> Result<Self, FileError> {
        let found = Self::of(rustls_native_certs::load_certs_from_paths(None, Some(path)).certs);
        let (cause, fix) = ("no certificate can be read in it", "name a folder with PEM files");
        if found.roots.is_empty() { Err(FileError::new(path, cause, fix)) } else { Ok(found) }
    }

    /// Those of `certificates` that can be used.
    pub fn of(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self { roots: Arc::new(roots), certificates, is_pin: false }
    }

    pub(crate) fn has(&self, certificate: &CertificateDer<'_>) -> bool {
        self.certificates.iter().any(|it| it == certificate)
    }
}

pub(crate) fn parse<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    x509_parser::parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

/// From when until when it is valid.
pub(crate) fn validity(certificate: &X509Certificate<'_>) -> [UnixTime; 2] {
    let validity = certificate.validity();
    [validity.not_before, validity.not_after].map(|time| {
        let seconds = u64::try_from(time.timestamp()).unwrap_or(0);
        UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds))
    })
}

fn check_validity(der: &CertificateDer<'_>, path: &Path) -> Result<(), FileError> {
    let [from, until] = validity(&parse(der).expect("it was parsed when it was read"));
    let now = UnixTime::since_unix_epoch(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
    if now > until {
        let cause = format!("its certificate expired at {}", date(until));
        return Err(FileError::new(path, cause, "renew it, or correct the clock"));
    }
    if now < from {
        let cause = format!("its certificate is valid only from {}", date(from));
        return Err(FileError::new(path, cause, "wait until then, or correct the clock"));
    }
    Ok(())
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let text = read_pem(path, "openssl x509 -inform der")?;
    let read = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    match read {
        Ok(all) if all.is_empty() => Err(lacks(path, &text, "certificate")),
        Ok(all) if all.iter().all(|der| parse(der).is_some()) => Ok(all),
        _ => Err(damaged(path)),
    }
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    let text = read_pem(path, "openssl pkey -inform der")?;
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        let fix = format!("decrypt it: openssl pkey -in {} -out NEW_FILE", path.display());
        return Err(FileError::new(path, "its key is encrypted with a passphrase", fix));
    }
    // The library's error is not shown, because it quotes lines of the file.
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        rustls::pki_types::pem::Error::NoItemsFound => lacks(path, &text, "private key"),
        _ => damaged(path),
    })
}

/// The text of a PEM file, without the indentation that it gets in YAML. `converter` is the command
/// that reads its binary form.
fn read_pem(path: &Path, converter: &str) -> Result<String, FileError> {
    /// The tag of an ASN.1 sequence.
    const DER_START: u8 = 0x30;
    let text = read_file(path).map_err(|Unusable { cause, fix }| {
        let mut first = [0];
        let start = std::fs::File::open(path)
            .and_then(|mut file| std::io::Read::read_exact(&mut file, &mut first));
        if start.is_err() || first != [DER_START] {
            return FileError::new(path, cause, fix);
        }
        let fix = format!("convert it with `{converter}`, or PKCS#12 with `openssl pkcs12 -noenc`");
        FileError::new(path, "it is binary (DER or PKCS#12), not PEM", fix)
    })?;
    // Files that were joined with `cat` may lack a line end, or have a byte-order mark, in between.
    let text = text.replace('\u{feff}', "").replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(text.split(['\n', '\r']).flat_map(|line| [line.trim(), "\n"]).collect())
}

fn lacks(path: &Path, text: &str, what: &str) -> FileError {
    let label = text.lines().find_map(|it| it.strip_prefix("-----BEGIN ")?.strip_suffix("-----"));
    let label = label.filter(|it| it.len() < 40 && it.bytes().all(|byte| byte >= b' '));
    let found = label.map(|label| format!(", but a section {label:?}")).unwrap_or_default();
    FileError::new(
        path,
        format!("it has no {what}{found}"),
        format!("name the PEM file of the {what}"),
    )
}

fn damaged(path: &Path) -> FileError {
    FileError::new(path, "it is cut off or damaged", "copy the original file again")
}
