//! `coracle import --follow` and `--cutover`, with real servers. `tests/clients/moving_in.py` adds
//! random faults and real libraries.

mod compared;
mod equal;
mod interrupted;
mod refused;
mod replicas;
mod stuck;

use std::process::{Command, Output};

use coracle_engine::Reply;
use serde_json::Value as Json;
use tempfile::TempDir;

use super::server::{Kind, Server};
use super::{json, one_node, scratch};
use crate::common::client::words;
use crate::common::process::Process;
use crate::common::{CORACLE, Cluster, wait_until};

const KINDS: [Kind; 4] = [Kind::Redis6, Kind::Redis7, Kind::Redis8, Kind::Valkey9];

/// A server and the cluster that it moves to.
struct Move {
    source: Server,
    cluster: Cluster,
    /// The current folder of the commands, and so that of the spool.
    dir: TempDir,
    /// What `--from` and `--endpoints` get.
    from: String,
    endpoints: String,
}

impl Move {
    fn new(test: &str, kind: Kind) -> Option<Self> {
        Self::with(test, kind, "")
    }

    fn with(test: &str, kind: Kind, settings: &str) -> Option<Self> {
        let settings = format!("--repl-backlog-size 64mb {settings}");
        let (source, cluster) = (Server::start_with(test, kind, None, &settings)?, one_node());
        let (from, endpoints) = (source.url(""), cluster.nodes[0].endpoint());
        Some(Self { source, cluster, dir: scratch(), from, endpoints })
    }

    fn command(&self, flags: &str) -> Command {
        let mut command = Command::new(CORACLE);
        command.env_clear().current_dir(self.dir.path());
        command.args(["import", "--from", &self.from, "--endpoints", &self.endpoints]);
        command.args(flags.split_whitespace());
        command
    }

    fn run(&self, flags: &str) -> Output {
        self.command(flags).output().expect("run coracle")
    }

    fn start(&self, flags: &str) -> Process {
        self.start_into(flags, "log")
    }

    fn start_into(&self, flags: &str, log: &str) -> Process {
        Process::start(&mut self.command(flags), &self.dir.path().join(log))
    }

    /// Starts a follower, and returns when it has caught up.
    fn follow(&self, flags: &str) -> Process {
        let mut follower = self.start(&format!("--follow {flags}"));
        wait_until("the follower has caught up", || {
            follower.assert_running();
            follower.output().contains("caught up")
        });
        follower
    }

    fn pause(&self) {
        self.source.run("CLIENT PAUSE 600000 WRITE");
    }

    #[track_caller]
    fn cut_over(&self, flags: &str) -> Json {
        self.pause();
        json(&self.run(&format!("--cutover -o json {flags}")))
    }

    /// The reply of the cluster to the last of some commands.
    fn ask(&self, lines: &str) -> String {
        let mut client = self.cluster.nodes[0].client();
        lines.split("; ").map(|line| words(&client.run(line))).last().unwrap()
    }

    /// Starts a replica of the source, and returns when it has the data.
    fn add_replica(&self, test: &str, kind: Kind) -> Server {
        let settings = format!("--replicaof 127.0.0.1 {}", self.source.ports.plain);
        let replica = Server::start_with(test, kind, None, &settings).unwrap();
        let is_up = || replica.client().info::<String>("master_link_status") == "up";
        wait_until("it replicates", is_up);
        replica
    }

    /// Runs a script in the source. Its replicas learn nothing of the calls through `secretly`.
    fn script(&self, body: &str) {
        let script = format!(
            "local call = redis.call
             local function secretly(...)
                 redis.set_repl(redis.REPL_NONE) call(...) redis.set_repl(redis.REPL_ALL)
             end {body}"
        );
        let reply = self.source.client().call(&["EVAL", &script, "0"]).unwrap();
        assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    }

    /// Changes the source behind the back of its replicas.
    fn write_secretly(&self, call: &str) {
        self.script(&format!("secretly({call})"));
    }
}

fn wait_for_text(process: &mut Process, want: &str) {
    wait_until(&format!("it says {want:?}"), || {
        process.output().contains(want) || {
            process.assert_running();
            false
        }
    });
}

#[track_caller]
fn assert_stops(follower: &mut Process, want: &str) {
    assert_eq!(follower.wait().code(), Some(1));
    assert!(follower.output().contains(want), "{want}: {}", follower.output());
}
