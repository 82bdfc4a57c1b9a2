//! The certificates and secrets of `coracle demo --secure`.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use coracle_dial::{Access, Secret};
use coracle_setup::fatal::Fatal;
use coracle_tls::PEER_NAME;
use coracle_tls::issue::{Authority, Issued, Validity};

/// Kept data may be used again after years.
const DAYS: u16 = 3650;
const PASSWORD: &str = "password";
const PEER_SECRET: &str = "peer-secret";

/// The folder with the files by which a demo requires TLS and a password.
#[derive(Debug)]
pub(super) struct Security {
    folder: PathBuf,
}

impl Security {
    /// Makes the files in the demo's `dir` if they are wanted. Kept data that has them stays
    /// secure, because its users need the secret of the nodes.
    pub(super) fn open(dir: &Path, is_wanted: bool) -> Result<Option<Self>, Fatal> {
        let folder = dir.join("secure");
        if is_wanted && !folder.exists() {
            // A demo that is killed meanwhile leaves no half of them.
            let new = folder.with_extension("new");
            make_files(&new).and_then(|()| fs::rename(&new, &folder)).map_err(|error| {
                Fatal::failed(format!("cannot make {}", folder.display()), error.to_string(), "")
            })?;
        }
        Ok(folder.exists().then_some(Self { folder }))
    }

    pub(super) fn ca_file(&self) -> PathBuf {
        Issued::paths(&self.folder, "ca").0
    }

    pub(super) fn password_file(&self) -> PathBuf {
        self.folder.join(PASSWORD)
    }

    /// How the demo's own clients verify the nodes and log in.
    pub(super) fn access(&self) -> Access {
        let password = Some(Secret::File(self.password_file()));
        Access { cacert: Some(self.ca_file()), password, ..Access::default() }
    }

    /// The lines of a node's configuration file. They end with a table.
    pub(super) fn settings(&self) -> String {
        let (cert, key) = Issued::paths(&self.folder, "node");
        let [password, secret, ca, cert, key] =
            [self.password_file(), self.folder.join(PEER_SECRET), self.ca_file(), cert, key]
                .map(|path| path.display().to_string());
        format!(
            "requirepass_file = {password:?}\npeer_secret_file = {secret:?}\n\n[tls]\n\
             cert_file = {cert:?}\nkey_file = {key:?}\nca_file = {ca:?}\n\
             clients = \"required\"\npeers = \"required\"\n"
        )
    }
}

/// All nodes have one host, and so they share a certificate.
fn make_files(folder: &Path) -> io::Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    DirBuilder::new().mode(0o700).create(folder)?;
    let (validity, hosts) = (Validity::days(DAYS), ["127.0.0.1", "localhost"]);
    let ca = Authority::new(validity);
    ca.own().write(folder, "ca")?;
    ca.node(&hosts, PEER_NAME, validity).map_err(io::Error::other)?.write(folder, "node")?;
    for path in [PASSWORD, PEER_SECRET].map(|name| folder.join(name)) {
        let mut random = [0; 24];
        File::open("/dev/urandom")?.read_exact(&mut random)?;
        fs::write(&path, hex::encode(random) + "\n")?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    }
    Ok(())
}
