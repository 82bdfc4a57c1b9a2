//! The certificates, modes of TLS and peer secrets that a node uses, and their reloading.
//!
//! They are replaced only as a whole, and only if all of them are usable. The client password is
//! followed apart from them, so that a bad certificate locks no client out.

mod password_file;
mod settings;

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use coracle_acl::User;
use coracle_text::{Unusable, read_secrets};
use coracle_tls::{
    Acceptor, Authorities, ClientCertificates, Connector, FileError, Identity, Peers,
};
use hmac_sha256::Hash;

pub use self::password_file::PasswordFile;
pub use self::settings::{PeerTls, Requirement};
pub(crate) use self::settings::{SecuritySettings, Source};
use crate::fatal::Fatal;
use crate::password::{Password, PeerSecrets};

/// A secret with fewer bytes may be guessed from a recorded handshake.
const SECRET_BYTES_ADVISED: usize = 16;
/// The longest password that a client can send before it has logged in is not much longer.
const SECRET_BYTES_MAX: usize = 512;
/// Longer files are not loaded.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// One version of the settings, with the contents of their files.
#[derive(Debug)]
pub struct Security {
    /// Counts the versions of this process, from 1.
    pub generation: u64,
    /// Whether clients may or must use TLS.
    pub clients: Requirement,
    /// Whether clients with TLS may or must show a certificate.
    pub client_certificates: Requirement,
    /// How far the links between nodes use TLS.
    pub peers: PeerTls,
    /// For the ports of clients, unless `clients` is off.
    pub for_clients: Option<Acceptor>,
    /// The same for the admin port, which asks for no certificate: health probes have none.
    pub for_admin: Option<Acceptor>,
    /// For the links between nodes, unless `peers` is off.
    pub for_peers: Option<Peers>,
    /// The Unix time in seconds at which this node's certificate, or one above it, expires.
    pub expiry: Option<i64>,
    /// The Unix time by which one of them should have been renewed.
    pub renewal_deadline: Option<i64>,
    /// The secrets by which nodes admit each other.
    pub peer_secrets: Arc<PeerSecrets>,
    /// For this node as a client of others, if they require TLS of clients.
    as_client: Option<Connector>,
}

/// The version in use. Clones share it.
#[derive(Clone, Debug)]
pub struct LiveSecurity(Arc<Live>);

#[derive(Debug)]
struct Live {
    current: RwLock<Arc<Security>>,
    source: Box<dyn Source>,
    password: PasswordFile,
    /// Held during a reload, which reads files. So no core may take it.
    loaded: Mutex<Loaded>,
    /// Why the last reload has failed.
    failure: Mutex<Option<Fatal>>,
}

#[derive(Debug)]
struct Loaded {
    /// As they were read last, even if their files could not be used yet.
    settings: SecuritySettings,
    /// The fingerprint of the version in use.
    in_use: Fingerprint,
    /// What was wrong when the configuration file was read last.
    config_error: Option<Fatal>,
}

/// A hash of settings and of the contents of their files.
#[derive(PartialEq)]
struct Fingerprint([u8; 32]);

impl Security {
    /// The handshake with which this node dials others, unless it does so in plain text.
    pub fn dials_with(&self) -> Option<&Peers> {
        self.for_peers.as_ref().filter(|_| self.peers >= PeerTls::Dial)
    }

    /// The TLS with which this node connects to the client ports of nodes, if any, and the name to
    /// verify in place of the host.
    pub fn connector(&self) -> Option<(Connector, Option<String>)> {
        let as_peer = self.dials_with().map(Peers::connector).map(|(it, name)| (it, Some(name)));
        as_peer.or_else(|| Some((self.as_client.clone()?, None)))
    }

    /// Whether any port accepts TLS.
    pub const fn has_tls(&self) -> bool {
        self.for_clients.is_some() || self.for_peers.is_some()
    }

    fn load(
        settings: &SecuritySettings,
        password: Option<&Password>,
        generation: u64,
        warnings: &mut Vec<String>,
    ) -> Result<Self, Fatal> {
        let peer_secrets = match &settings.peer_secret_file {
            Some(path) => {
                PeerSecrets::of_lines(read_peer_secrets(path, password, warnings)?, password)
            }
            None => PeerSecrets::of_password(password),
        };
        let mut security = Self {
            generation,
            clients: settings.clients,
            client_certificates: settings.client_certificates,
            peers: settings.peers,
            for_clients: None,
            for_admin: None,
            for_peers: None,
            expiry: None,
            renewal_deadline: None,
            peer_secrets: Arc::new(peer_secrets),
            as_client: None,
        };
        if settings.clients != Requirement::Off || settings.peers != PeerTls::Off {
            security.load_tls(settings).map_err(|FileError { path, cause, fix }| {
                Fatal::usage(format!("cannot use {} for TLS", path.display()), cause, fix)
            })?;
        }
        let asks_clients = settings.client_certificates == Requirement::Required;
        if asks_clients && settings.clients != Requirement::Required {
            let warning = "clients without TLS need no certificate: set tls.clients to required";
            warnings.push(warning.to_owned());
        }
        Ok(security)
    }

    fn load_tls(&mut self, settings: &SecuritySettings) -> Result<(), FileError> {
        let files = settings.cert_file.as_ref().zip(settings.key_file.as_ref());
        let (cert_file, key_file) = files.expect("the settings were validated");
        let identity = Identity::read(cert_file, key_file)?;
        let authorities = settings.ca_file.as_deref().map(Authorities::read).transpose()?;
        let of_peers = settings.peer_ca_file.as_deref().map(Authorities::read).transpose()?;
        self.expiry = Some(identity.expiry(of_peers.as_ref()));
        self.renewal_deadline = Some(identity.renewal_deadline(of_peers.as_ref()));
        if let Some(of_peers) = of_peers.as_ref().filter(|_| settings.peers != PeerTls::Off) {
            self.for_peers = Some(Peers::new(&identity, of_peers, &settings.peer_name)?);
        }
        let clients = match (settings.client_certificates, &authorities) {
            (Requirement::Optional, Some(by)) => ClientCertificates::Optional(by),
            (Requirement::Required, Some(by)) => ClientCertificates::Required(by),
            _ => ClientCertificates::Ignored,
        };
        if settings.clients != Requirement::Off {
            self.for_clients = Some(Acceptor::new(&identity, clients));
            self.for_admin = Some(Acceptor::new(&identity, ClientCertificates::Ignored));
        }
        if settings.clients == Requirement::Required && self.dials_with().is_none() {
            let shown = matches!(clients, ClientCertificates::Required(_)).then_some(&identity);
            let trusted = of_peers.unwrap_or_else(Authorities::system);
            self.as_client = Some(Connector::new(&trusted, shown));
        }
        Ok(())
    }
}

impl LiveSecurity {
    /// Loads the first version.
    pub(crate) fn load(
        source: Box<dyn Source>,
        settings: SecuritySettings,
        password: PasswordFile,
        warnings: &mut Vec<String>,
    ) -> Result<Self, Fatal> {
        let in_use = Fingerprint::of(&settings);
        let first = Security::load(&settings, password.password().as_ref(), 1, warnings)?;
        let loaded = Mutex::new(Loaded { settings, in_use, config_error: None });
        let (current, failure) = (RwLock::new(Arc::new(first)), Mutex::default());
        Ok(Self(Arc::new(Live { current, source, password, loaded, failure })))
    }

    /// The version in use.
    pub fn current(&self) -> Arc<Security> {
        Arc::clone(&self.0.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether the files hold something that could not be put into use.
    pub fn has_failed(&self) -> bool {
        self.0.failure.lock().unwrap_or_else(PoisonError::into_inner).is_some()
            || self.0.password.is_unusable()
    }

    /// The client password in use, and the state of its file.
    pub fn password_file(&self) -> &PasswordFile {
        &self.0.password
    }

    /// Accepts the password that its file holds now, and `on_request` no older one any more. Logs
    /// what has changed, and blocks for half a second if the file has. `stored` is the user
    /// `default` if users are stored; the file has no effect then.
    pub fn reload_password(&self, on_request: bool, stored: Option<&User>) {
        self.0.password.reload(on_request, stored, &self.current().peer_secrets);
    }

    /// Uses what has changed in the files that the settings name, and logs the outcome. The
    /// configuration file is read only `on_request`: a half-saved one must not turn TLS off.
    pub fn reload(&self, on_request: bool) {
        let mut loaded = self.0.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if on_request {
            loaded.config_error = match self.0.source.read_again() {
                Ok(settings) => {
                    settings.into_iter().for_each(|settings| loaded.settings = settings);
                    None
                }
                Err(error) => Some(error),
            };
        }
        let result = self.replace(&mut loaded);
        let failure = result.as_ref().err().or(loaded.config_error.as_ref()).cloned();
        let before = std::mem::replace(
            &mut *self.0.failure.lock().unwrap_or_else(PoisonError::into_inner),
            failure.clone(),
        );
        match failure {
            Some(error) if on_request || before.as_ref() != Some(&error) => {
                let Fatal { what, cause, fix, .. } = error;
                tracing::error!(
                    target: "node",
                    "a change is not in use: {what}: {cause}; {fix}"
                );
            }
            None if on_request && result == Ok(false) => {
                tracing::info!(target: "node", "reload: TLS and the peer secrets are unchanged");
            }
            _ => {}
        }
    }

    /// Loads a new version if anything has changed, and returns whether it has.
    fn replace(&self, loaded: &mut Loaded) -> Result<bool, Fatal> {
        // Taken first, so that a file that changes while it is read is read again next time.
        let found = Fingerprint::of(&loaded.settings);
        if found == loaded.in_use {
            return Ok(false);
        }
        if let Some(path) = loaded.settings.files().find(|it| it.exists() && !it.is_file()) {
            let what = format!("cannot read {} again", path.display());
            return Err(Fatal::usage(what, "it is not a regular file", "name one, or restart"));
        }
        let (before, mut warnings) = (self.current(), Vec::new());
        let generation = before.generation + 1;
        let password = self.0.password.password();
        let next = Security::load(&loaded.settings, password.as_ref(), generation, &mut warnings)?;
        if before.peer_secrets.is_separate() && !next.peer_secrets.is_separate() {
            warnings.push(
                "the nodes have no secret of their own now, so clients can act as nodes".into(),
            );
        }
        let (clients, peers) = (next.clients.word(), next.peers.word());
        *self.0.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(next);
        loaded.in_use = found;
        tracing::info!(target: "node", clients, peers, "TLS and the peer secrets are reloaded");
        warnings.iter().for_each(|warning| tracing::warn!(target: "node", "{warning}"));
        Ok(true)
    }
}

impl Fingerprint {
    /// Contents are compared, not times: container platforms replace a link, and copies keep times.
    fn of(settings: &SecuritySettings) -> Self {
        let mut hash = Hash::new();
        hash.update(format!("{settings:?}"));
        // A pipe can be read only once.
        for path in settings.files().filter(|path| path.is_file()) {
            let mut content = Vec::new();
            // What cannot be read counts as changed, and is reported when it is loaded.
            let _ =
                File::open(path).and_then(|it| it.take(FILE_BYTES_MAX).read_to_end(&mut content));
            hash.update(Hash::hash(&content));
        }
        Self(hash.finalize())
    }
}

impl std::fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Fingerprint(hidden)")
    }
}

fn read_peer_secrets(
    path: &Path,
    password: Option<&Password>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Vec<u8>>, Fatal> {
    let what = || format!("cannot use the peer secret file {}", path.display());
    let lines =
        read_secrets(path).map_err(|Unusable { cause, fix }| Fatal::usage(what(), cause, fix))?;
    // Blanks around a secret are a mistake, unless the password has them, which was the secret.
    let trimmed = |line: Vec<u8>| match password {
        Some(password) if password.matches(&line) => line,
        _ => line.trim_ascii().to_vec(),
    };
    let lines: Vec<_> = lines.into_iter().map(trimmed).collect();
    if password.is_some_and(|it| !it.matches(PeerSecrets::NONE))
        && lines.iter().any(|it| it == PeerSecrets::NONE)
    {
        let cause = "the line `none` admits anybody as a node, but this cluster has a password";
        return Err(Fatal::usage(what(), cause, "write that password there as the old secret"));
    }
    let fix = "write one secret into it, such as the output of `openssl rand -hex 32`, or during a \
               change two, one on each line";
    if !(1..=2).contains(&lines.len()) {
        return Err(Fatal::usage(what(), format!("it has {} lines", lines.len()), fix));
    }
    if lines.iter().any(|line| line.len() > SECRET_BYTES_MAX) {
        let cause = format!("a line has more than {SECRET_BYTES_MAX} bytes");
        return Err(Fatal::usage(what(), cause, fix));
    }
    if let [only] = &lines[..]
        && only.len() < SECRET_BYTES_ADVISED
    {
        warnings.push(format!(
            "the peer secret has fewer than {SECRET_BYTES_ADVISED} characters, and may be guessed"
        ));
    }
    Ok(lines)
}
