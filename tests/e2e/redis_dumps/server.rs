//! Real servers of Redis and Valkey.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use coracle_engine::Reply;
use tempfile::TempDir;

use super::scratch;
use crate::common::client::{Client, text};
use crate::common::{Cluster, Options, Ports, conda, skip, wait_until};

/// Which server. Each writes another version of RDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Redis6,
    /// That of the system, which may be any from 7.0 on.
    Redis7,
    /// It sends its replicas `HSET` for `HINCRBYFLOAT`, which drops the time of the field.
    Redis740,
    Redis8,
    Valkey9,
}

impl Kind {
    /// `None`, and `test` is reported as skipped, where it is not installed.
    pub(super) fn program(self, test: &str) -> Option<PathBuf> {
        match self {
            Self::Redis6 => conda::program_in(test, "redis-6", "redis-server"),
            Self::Redis740 => conda::program_in(test, "redis-7.4.0", "redis-server"),
            Self::Redis8 => conda::program(test, "redis-server"),
            Self::Valkey9 => conda::program(test, "valkey-server"),
            Self::Redis7 => {
                if crate::like_redis::installed_version().is_some_and(|it| it >= (7, 0)) {
                    return Some("redis-server".into());
                }
                skip(test, "redis-server 7.0 or newer is not installed");
                None
            }
        }
    }
}

/// A server on loopback that is killed when this is dropped.
pub(crate) struct Server {
    pub(super) ports: Ports,
    pub(super) dir: TempDir,
    child: Child,
    _reserved: Cluster,
}

impl Server {
    pub(crate) fn start(test: &str, kind: Kind) -> Option<Self> {
        Self::start_with(test, kind, None, "")
    }

    /// Starts it with a copy of `dump`, and more settings.
    pub(super) fn start_with(
        test: &str,
        kind: Kind,
        dump: Option<&Path>,
        settings: &str,
    ) -> Option<Self> {
        let mut command = Command::new(kind.program(test)?);
        let (reserved, dir) = (Cluster::prepare(&Options::single()), scratch());
        let ports = reserved.nodes[0].ports;
        if let Some(dump) = dump {
            fs::copy(dump, dir.path().join("dump.rdb")).expect("copy the dump");
        }
        command.args(["--bind", "127.0.0.1", "--port", &ports.plain.to_string(), "--save", ""]);
        command.args(["--logfile", "log", "--repl-diskless-sync-delay", "0"]);
        // It then checks every byte of what it loads.
        command.args(["--sanitize-dump-payload", "yes"]);
        if kind != Kind::Redis6 {
            command.args(["--enable-debug-command", "yes"]);
            command.args(["--cluster-port", &ports.peer.to_string()]);
        }
        command.args(settings.split_whitespace()).current_dir(dir.path());
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().expect("start it");
        let mut server = Self { ports, dir, child, _reserved: reserved };
        wait_until("the server has loaded its data", || {
            let log = || fs::read_to_string(server.dir.path().join("log")).unwrap_or_default();
            assert_eq!(server.child.try_wait().expect("wait"), None, "{kind:?}:\n{}", log());
            let reply = Client::connect(ports.plain).and_then(|mut it| it.call(&["PING"]));
            reply.is_ok_and(|reply| text(&reply).contains("PONG"))
        });
        Some(server)
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.ports.plain).expect("the server runs")
    }

    /// Executes commands, one on each line, none of which may fail.
    pub(super) fn run(&self, lines: &str) {
        let mut client = self.client();
        for line in lines.lines().filter(|line| !line.trim().is_empty()) {
            let reply = client.run(line);
            assert!(!matches!(reply, Reply::Error(_)), "{line:.80}: {reply:?}");
        }
    }

    /// Has it write `dump.rdb` in its directory, which is returned.
    pub(super) fn save(&self) -> &Path {
        self.run("SAVE");
        self.dir.path()
    }

    pub(super) fn url(&self, login: &str) -> String {
        format!("redis://{login}127.0.0.1:{}", self.ports.plain)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
