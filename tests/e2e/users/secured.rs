//! A cluster with a password and a peer secret, in which users can be stored.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Output};

use coracle_engine::{FeatureLevel, Reply};
use tempfile::TempDir;

use crate::common::client::{Client, text};
use crate::common::{CORACLE, Cluster, Node, Options, wait_until};

/// The first password of `default`. All secrets of these tests begin with `canary`.
pub(crate) const PASSWORD: &str = "canary-default";
pub(crate) const PEER_SECRET: &str = "canary-peers-0123456789abcdef";

pub(crate) struct Secured {
    pub(crate) cluster: Cluster,
    /// Holds the secrets, and is the working directory of commands.
    pub(crate) dir: TempDir,
}

impl Secured {
    pub(crate) fn start(options: Options) -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir");
        let mut flags = vec!["--log=debug".to_owned()];
        for (name, secret) in [("requirepass", PASSWORD), ("peer-secret", PEER_SECRET)] {
            let path = dir.path().join(name);
            fs::write(&path, secret).expect("write a secret");
            fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("make it private");
            flags.extend([format!("--{name}-file"), path.display().to_string()]);
        }
        let mut cluster = Cluster::prepare(&Options { flags, ..options });
        cluster.nodes.iter_mut().for_each(Node::start);
        for node in &cluster.nodes {
            wait_until("the node is ready for users", || {
                info(node, "health") == "ok"
                    && info(node, "feature_level") == FeatureLevel::NEWEST.to_string()
            });
        }
        Self { cluster, dir }
    }

    /// Runs `coracle` against node 1, with the password of `default` unless the line names a user.
    pub(crate) fn run(&self, line: &str, password: &str) -> Output {
        let mut command = Command::new(CORACLE);
        command.env_clear().current_dir(self.dir.path()).args(line.split(' '));
        command.env("CORACLE_ENDPOINTS", self.cluster.nodes[0].endpoint());
        command.env("CORACLE_REQUIREPASS", password).output().expect("start coracle")
    }

    /// The output of a command that succeeds as `default`.
    pub(crate) fn succeed(&self, line: &str) -> String {
        let output = self.run(line, PASSWORD);
        assert!(output.status.success(), "{line}: {output:?}");
        printed(&output)
    }

    pub(crate) fn assert_logs_have_no_secret(&self, users: &[String]) {
        let words = users.iter().flat_map(|line| line.split(' '));
        let secrets: Vec<_> =
            words.filter_map(|it| it.strip_prefix('#')).chain(["canary"]).collect();
        assert!(secrets.len() > 2, "{users:?}");
        for log in self.cluster.nodes.iter().map(Node::log) {
            assert!(!secrets.iter().any(|secret| log.contains(secret)), "{log}");
        }
    }
}

/// Both streams, with single spaces between their words.
pub(crate) fn printed(output: &Output) -> String {
    let both = [&output.stdout[..], b" ", &output.stderr].concat();
    String::from_utf8_lossy(&both).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The first connection that a node accepts, if the login on it works.
pub(crate) fn login(node: &Node, user: &str, password: &str) -> Option<Client> {
    let mut client = None;
    wait_until("the node listens", || {
        client = Client::connect(node.ports.plain).ok();
        client.is_some()
    });
    let mut client = client?;
    (client.call(&["AUTH", user, password]).ok()? == Reply::OK).then_some(client)
}

/// A connection with all rights.
pub(crate) fn admin(node: &Node) -> Client {
    login(node, "node", PEER_SECRET).expect("the peer secret admits")
}

/// The line `coracle_NAME` of `INFO cluster`.
pub(crate) fn info(node: &Node, name: &str) -> String {
    let info =
        login(node, "node", PEER_SECRET).and_then(|mut it| it.call(&["INFO", "cluster"]).ok());
    info.and_then(|it| coracle_dial::Info::of(&it).get(&format!("coracle_{name}")))
        .unwrap_or_default()
}

/// `ACL LIST`.
pub(crate) fn users(node: &Node) -> Vec<String> {
    let Reply::Array(lines) = admin(node).run("ACL LIST") else { panic!("no list of users") };
    lines.iter().map(text).collect()
}
