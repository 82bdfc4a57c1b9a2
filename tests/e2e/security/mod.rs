//! TLS and the secret of the nodes: what they protect, and that they change without an outage.

mod connections;
mod files;
mod load;
mod nodes;
mod page;
mod password;
mod recorder;
mod rotation;

use std::fs::{self, Permissions};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use coracle_engine::Reply;
use coracle_tls::issue::{Authority, Issued, Validity};
use coracle_tls::{Authorities, Connector, Identity, PEER_NAME};
use tempfile::TempDir;

use crate::common::client::{Client, text};
use crate::common::{Cluster, Node, Options, wait_until};

/// All secrets, keys and values of these tests have this in them.
const CANARY: &str = "canary";
const PASSWORD: &str = "canary-password";
const SECRET: &str = "canary-secret-of-the-nodes";
/// The names in the certificates of nodes: their own address, and that of the recorder.
const HOSTS: &[&str] = &["127.0.0.1", "127.0.1.1"];
/// The files of TLS, for the table `[tls]`.
const FILES: &str = "cert_file = 'DIR/node.crt'\nkey_file = 'DIR/node.key'\nca_file = 'DIR/ca.crt'";

/// A folder with an authority, a certificate for nodes, and their configuration file.
struct Site {
    dir: TempDir,
    ca: Authority,
}

/// How a client connects and logs in.
#[derive(Clone)]
struct Login {
    tls: Option<Connector>,
    user: &'static str,
    password: &'static str,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir");
        let site = Self { dir, ca: Authority::new(Validity::days(365)) };
        site.write("ca.crt", &site.ca.own().certificate);
        site.install("node", &node_certificate(&site.ca));
        site.write("password", PASSWORD);
        site.write("secret", SECRET);
        site.configure("");
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Replaces a file at once, so that no node reads half of it.
    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let new = self.path("new");
        fs::write(&new, content).expect("write a file");
        fs::set_permissions(&new, Permissions::from_mode(0o600)).expect("make it private");
        fs::rename(new, self.path(name)).expect("replace the file");
    }

    fn install(&self, name: &str, issued: &Issued) {
        self.write(&format!("{name}.crt"), &issued.certificate);
        self.write(&format!("{name}.key"), &issued.key);
    }

    /// Writes the configuration file: the password, and these lines with `DIR` for the folder.
    fn configure(&self, lines: &str) {
        let text = format!("requirepass_file = 'DIR/password'\n{lines}\n");
        self.write("coracle.toml", text.replace("DIR", &self.dir.path().display().to_string()));
    }

    /// Configures the secret, and TLS with these further lines.
    fn configure_tls(&self, lines: &str) {
        self.configure(&format!("peer_secret_file = 'DIR/secret'\n[tls]\n{FILES}\n{lines}"));
    }

    /// A cluster that reads the configuration file, not started yet.
    fn prepare(&self, mut options: Options) -> Cluster {
        options.flags.extend(["--config".to_owned(), self.config()]);
        Cluster::prepare(&options)
    }

    fn config(&self) -> String {
        self.path("coracle.toml").display().to_string()
    }

    /// The user `default` over TLS, with the certificate of this name if there is one.
    fn login(&self, certificate: Option<&str>) -> Login {
        let authorities = Authorities::read(&self.path("ca.crt")).expect("a CA file");
        let identity = certificate.map(|name| {
            let [cert, key] = ["crt", "key"].map(|it| self.path(&format!("{name}.{it}")));
            Identity::read(&cert, &key).expect("a certificate")
        });
        Login { tls: Some(Connector::new(&authorities, identity.as_ref())), ..Login::PLAIN }
    }
}

impl Login {
    const PLAIN: Self = Self { tls: None, user: "default", password: PASSWORD };

    /// The error is the text of the refusal.
    fn connect_to(&self, address: SocketAddr) -> Result<Client, String> {
        let connected = Client::connect_with(address, self.tls.as_ref());
        let mut client = connected.map_err(|error| error.to_string())?;
        match client.call(&["AUTH", self.user, self.password]).map_err(|it| it.to_string())? {
            Reply::Error(refusal) => Err(refusal),
            _ => Ok(client),
        }
    }

    fn try_connect(&self, node: &Node) -> Result<Client, String> {
        self.connect_to((Ipv4Addr::LOCALHOST, node.ports.plain).into())
    }

    fn connect(&self, node: &Node) -> Client {
        self.try_connect(node).unwrap_or_else(|error| panic!("node {}: {error}", node.id))
    }

    fn refusal(&self, node: &Node) -> String {
        self.try_connect(node).err().expect("the client is refused")
    }

    /// Starts all nodes, and waits until they serve.
    fn start(&self, cluster: &mut Cluster) {
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.nodes.iter().for_each(|node| self.wait_until_healthy(node));
    }

    fn wait_until_healthy(&self, node: &Node) {
        wait_until(&format!("node {} is healthy", node.id), || {
            self.try_connect(node).is_ok_and(|mut client| {
                client.info::<String>("coracle_health") == "ok"
                    && client.info::<String>("coracle_configuration") != "0"
            })
        });
    }
}

fn node_certificate(ca: &Authority) -> Issued {
    ca.node(HOSTS, PEER_NAME, Validity::days(100)).expect("valid names")
}

/// Sends SIGHUP to a node whose files have changed, and waits until it uses them. `client` is
/// connected to it. The node may have noticed the change by itself.
fn reload(node: &Node, client: &mut Client, change: impl FnOnce()) {
    let before = client.info::<String>("coracle_security_generation");
    change();
    node.hang_up();
    wait_until("the node has reloaded", || {
        client.info::<String>("coracle_security_generation") != before
    });
}

fn assert_no_secret_is_logged(cluster: &Cluster) {
    for node in &cluster.nodes {
        let log = node.log();
        assert!(!log.contains(CANARY) && !log.contains("PRIVATE KEY"), "{log}");
    }
}
