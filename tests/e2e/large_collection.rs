//! One large hash goes through everything that writes or sends it whole, and no turn of an event
//! loop takes so long that it causes an election.
//!
//! `LARGE_COLLECTION_MIB` sets its size, and `LARGE_COLLECTION_CORACLE` the binary of the nodes.

#![expect(clippy::print_stdout, reason = "the figures of a run, shown with --nocapture")]

use std::ops::Range;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs};

use coracle_control::{Change, FeatureLevel, ShardReport};
use coracle_engine::Reply;

use crate::common::client::{Client, text};
use crate::common::stored::{files, flip, info, lose_disk, value};
use crate::common::{CORACLE, Cluster, Node, Options, PATIENCE, alone, wait_within};

const KEY: &str = "large";
const MIB: u64 = 1 << 20;
const DEFAULT_MIB: u64 = 8;
/// A field and its value have 128 bytes together.
const FIELD_BYTES: u64 = 128;
const VALUE_BYTES: usize = 112;
const FIELDS_PER_COMMAND: u64 = 256;
/// The default of `wal.max_size` for the segments of tests.
const LOG_BYTES_MAX: u64 = 256 * MIB;

/// A cluster with one shard, and the size of its hash.
struct Run {
    cluster: Cluster,
    bytes: u64,
    began: Instant,
}

#[test]
fn a_large_hash_survives_kills_a_move_and_a_lost_disk() {
    let _alone = alone();
    let mut run = Run::start();
    run.without_election("filled and checkpointed", Run::fill);
    run.kill_leader();
    run.kill_all();
    run.without_election("moved", Run::replace_follower);
    run.without_election("rebuilt", Run::lose_disk);
    run.read_from_copies();
    run.without_election("deleted", Run::delete);
}

impl Run {
    fn start() -> Self {
        let mib = env::var("LARGE_COLLECTION_MIB").ok().map(|mib| mib.parse().expect("a number"));
        let bytes = mib.unwrap_or(DEFAULT_MIB) * MIB;
        // The test command shares its CPUs, so only a run with a chosen size has the usual timeout.
        let election_ticks = if mib.is_some() { 20 } else { 60 };
        let flags = format!(
            "--maxmemory {}MiB --checkpoint-bytes {}MiB --raft-election-ticks {election_ticks}",
            4 * bytes / MIB + 1024,
            (bytes / MIB / 8).max(1),
        );
        let flags = flags.split_whitespace().map(str::to_owned).collect();
        let mut cluster = Cluster::prepare(&Options { groups: 1, flags, ..Options::default() });
        cluster.nodes.iter_mut().for_each(start);
        let run = Self { cluster, bytes, began: Instant::now() };
        run.wait("collections work", || {
            run.cluster.nodes.iter().all(|node| node.configuration().level >= FeatureLevel::OLDEST)
        });
        run
    }

    /// Does something that must not cost the leader its term.
    fn without_election(&mut self, what: &str, action: fn(&mut Self)) {
        let (leader, term) = self.wait_for_preferred_leader();
        action(self);
        self.compare_replicas();
        let now = self.shard().map(|(leader, shard)| (leader, shard.term));
        assert_eq!(now, Some((leader, term)), "leader and term after the hash was {what}");
        self.report(what);
    }

    fn fill(&mut self) {
        let mut client = self.cluster.nodes[0].client();
        let mut log_bytes = 0;
        for (count, numbers) in self.commands().enumerate() {
            let reply = client.call(&hset(numbers)).expect("a reply");
            assert_eq!(reply, Reply::Integer(FIELDS_PER_COMMAND.cast_signed()));
            if count % 64 == 0 {
                log_bytes = log_bytes.max(info(&mut client, "coracle_log_bytes"));
            }
        }
        // Only writes make a checkpoint due, and the last one may have begun early.
        let mut again = self.commands().collect::<Vec<_>>().into_iter().cycle();
        for node in &self.cluster.nodes {
            self.wait("two checkpoints are written", || {
                for numbers in again.by_ref().take(8) {
                    assert_eq!(client.call(&hset(numbers)).expect("a reply"), Reply::Integer(0));
                }
                let mut client = node.client();
                log_bytes = log_bytes.max(info(&mut client, "coracle_log_bytes"));
                assert_eq!(info(&mut client, "coracle_checkpoints_failed"), 0);
                info(&mut client, "coracle_checkpoints") >= 2
                    && info(&mut client, "coracle_checkpoint_bytes") > self.bytes / 2
            });
        }
        assert!(log_bytes <= LOG_BYTES_MAX + 3 * self.bytes, "{log_bytes} bytes of log");
    }

    fn kill_leader(&mut self) {
        let (leader, _) = self.wait_for_preferred_leader();
        self.cluster.nodes[leader].kill();
        self.read_back((leader + 1) % 3, 16);
        start(&mut self.cluster.nodes[leader]);
        self.wait_for_preferred_leader();
        self.report("kept by the followers");
    }

    /// The newest checkpoint of one node is also damaged, inside the hash.
    fn kill_all(&mut self) {
        assert_eq!(self.ask(&mut self.cluster.nodes[0].client(), &hset(0..1)), Reply::Integer(0));
        self.compare_replicas();
        self.cluster.nodes.iter_mut().for_each(Node::kill);
        let node = &self.cluster.nodes[0];
        let dir = node.data_dir.to_str().expect("UTF-8");
        let (code, told) = ctl(&["check", dir]);
        assert!(code == Some(0) && told.contains(" 1 keys, "), "{told}");
        let (code, told) = ctl(&["wal", "dump", dir]);
        assert!(code == Some(0) && told.contains(" HSET \"large\" 112 bytes "), "no HSET in it");

        let newest = files(node, ".ckp").pop().expect("a checkpoint");
        flip(&newest, fs::metadata(&newest).expect("it is there").len() / 2);
        let (code, told) = ctl(&["check", dir]);
        assert!(code == Some(3) && told.contains("the one before has it whole"), "{told}");

        self.cluster.nodes.iter_mut().for_each(start);
        self.wait_for_preferred_leader();
        self.compare_replicas();
        self.read_back(0, 16);
        let log = self.cluster.nodes[0].log_with("part of a checkpoint not used");
        assert!(!log.contains("built anew"), "the older checkpoint and the log have it all");
        self.report("recovered by all nodes");
    }

    fn replace_follower(&mut self) {
        let new = self.cluster.add_node();
        start(&mut self.cluster.nodes[new]);
        self.cluster.nodes[new].wait_for_configuration(2);
        let old = self.followers()[0];
        self.cluster.change(&Change::Replace { old: old as u32 + 1, new: 4 });
        self.wait_for_snapshot(new);
        self.cluster.settle();
        self.cluster.nodes[old].kill();
    }

    fn lose_disk(&mut self) {
        let victim = self.followers()[0];
        let node = &mut self.cluster.nodes[victim];
        let lost = lose_disk(node);
        node.set("--replaces-disk", &lost);
        start(node);
        self.wait_for_snapshot(victim);
    }

    /// Both followers have the hash from a snapshot. They start from it, and serve without the
    /// node that has sent it.
    fn read_from_copies(&mut self) {
        let ((leader, _), followers) = (self.wait_for_preferred_leader(), self.followers());
        self.cluster.nodes.iter_mut().for_each(Node::kill);
        followers.iter().for_each(|&index| start(&mut self.cluster.nodes[index]));
        self.read_back(followers[0], 1);
        start(&mut self.cluster.nodes[leader]);
        self.report("read from its copies");
    }

    fn delete(&mut self) {
        let running = self.cluster.running();
        let nodes = || running.iter().map(|&index| &self.cluster.nodes[index]);
        assert_eq!(self.cluster.nodes[running[0]].client().run("DEL large"), Reply::Integer(1));
        self.wait("its memory is free", || {
            nodes().all(|node| info(&mut node.client(), "coracle_data_memory_bytes") < MIB)
        });
    }

    /// The numbers of the fields of each command.
    fn commands(&self) -> impl Iterator<Item = Range<u64>> + use<> {
        let count = self.bytes / FIELD_BYTES / FIELDS_PER_COMMAND;
        (0..count).map(|at| at * FIELDS_PER_COMMAND..(at + 1) * FIELDS_PER_COMMAND)
    }

    /// Checks the length of the hash, and the fields of one command in `step`.
    fn read_back(&self, node: usize, step: usize) {
        let port = self.cluster.nodes[node].ports.plain;
        // The socket of a killed process accepts connections until the kernel has closed its ring.
        self.wait("the node serves", || {
            Client::connect(port).and_then(|mut it| it.call(&["PING"])).is_ok()
        });
        let mut client = self.cluster.nodes[node].client();
        let len = self.ask(&mut client, &[b"HLEN".to_vec(), KEY.into()]);
        assert_eq!(len, Reply::Integer((self.bytes / FIELD_BYTES).cast_signed()));
        for numbers in self.commands().step_by(step) {
            let mut args = vec![b"HMGET".to_vec(), KEY.into()];
            args.extend(numbers.clone().map(|number| field(number).into()));
            let values = numbers.clone().map(|number| Reply::Bulk(value_of(number)));
            assert!(self.ask(&mut client, &args) == Reply::Array(values.collect()), "{numbers:?}");
        }
    }

    /// The answer to a command that may be sent twice, once the shard has a leader.
    fn ask(&self, client: &mut Client, args: &[Vec<u8>]) -> Reply {
        let mut reply = Reply::Null;
        self.wait("the shard serves", || {
            reply = client.call(args).expect("a reply");
            let Reply::Error(why) = &reply else { return true };
            !["TRYAGAIN ", "CLUSTERDOWN ", "UNCERTAIN "].iter().any(|later| why.starts_with(later))
        });
        reply
    }

    fn compare_replicas(&self) {
        let (leader, _) = self.shard().expect("a leader");
        let (addr, seconds) = (self.cluster.nodes[leader].endpoint(), self.patience().as_secs());
        let (code, told) = ctl(&["digest", "--timeout", &seconds.to_string(), "--addr", &addr]);
        assert!(code == Some(0) && told.contains(" 0 with different replicas"), "{told}");
    }

    /// The index of the node that leads the shard, and its report.
    fn shard(&self) -> Option<(usize, ShardReport)> {
        let led = self.cluster.reports().into_iter().filter_map(|report| {
            let shard = report.led.into_iter().find(|shard| shard.shard == 0)?;
            Some((report.node as usize - 1, shard))
        });
        led.max_by_key(|(_, shard)| shard.term)
    }

    /// The indexes of the other voters, in ascending order.
    fn followers(&self) -> Vec<usize> {
        let (leader, shard) = self.shard().expect("a leader");
        shard.voters.iter().map(|&id| id as usize - 1).filter(|&index| index != leader).collect()
    }

    /// Waits until all replicas have caught up and the leadership has no reason to move. Returns
    /// the leader and its term.
    fn wait_for_preferred_leader(&self) -> (usize, u64) {
        let mut found = None;
        self.wait("the preferred leader leads", || {
            found = self.shard().filter(|(leader, shard)| {
                let nodes = &self.cluster.nodes;
                nodes[*leader].configuration().leaders == [nodes[*leader].id]
                    && shard.voters.iter().all(|&id| is_healthy(&nodes[id as usize - 1]))
            });
            found.is_some()
        });
        found.map(|(leader, shard)| (leader, shard.term)).expect("just seen")
    }

    fn wait_for_snapshot(&self, index: usize) {
        let node = &self.cluster.nodes[index];
        self.wait("the hash has arrived, and its replica votes", || {
            is_healthy(node)
                && info(&mut node.client(), "coracle_data_memory_bytes") > self.bytes
                && info(&mut node.client(), "coracle_groups_recalling") == 0
                && self.shard().is_some_and(|(_, it)| !it.is_moving && it.voters.contains(&node.id))
        });
        assert!(info(&mut node.client(), "coracle_snapshots_installed") > 0, "it came by the log");
    }

    fn patience(&self) -> Duration {
        PATIENCE + Duration::from_secs(self.bytes / MIB / 4)
    }

    fn wait(&self, what: &str, condition: impl FnMut() -> bool) {
        wait_within(self.patience(), what, condition);
    }

    /// Prints the time so far, and memory and disk of each node that serves.
    fn report(&self, what: &str) {
        println!("{what} after {:.1?}", self.began.elapsed());
        for node in &self.cluster.nodes {
            let Ok(mut client) = Client::connect(node.ports.plain) else { continue };
            let names = ["data_memory", "log", "checkpoint"];
            let [data, log, checkpoint] =
                names.map(|name| info(&mut client, &format!("coracle_{name}_bytes")) / MIB);
            println!(
                "  node {}, in MiB: data {data}, peak {}, log {log}, checkpoint {checkpoint}",
                node.id,
                node.peak_bytes() >> 20,
            );
        }
    }
}

fn hset(numbers: Range<u64>) -> Vec<Vec<u8>> {
    let pairs = numbers.flat_map(|number| [field(number).into(), value_of(number)]);
    [b"HSET".to_vec(), KEY.into()].into_iter().chain(pairs).collect()
}

fn field(number: u64) -> String {
    format!("field:{number:010}")
}

fn value_of(number: u64) -> Vec<u8> {
    value(&field(number), 0, VALUE_BYTES)
}

fn is_healthy(node: &Node) -> bool {
    let info = Client::connect(node.ports.plain).and_then(|mut it| it.call(&["INFO", "cluster"]));
    info.is_ok_and(|info| text(&info).contains("coracle_health:ok"))
}

fn coracle() -> Command {
    let mut command =
        Command::new(env::var_os("LARGE_COLLECTION_CORACLE").unwrap_or(CORACLE.into()));
    command.env_clear();
    command
}

fn start(node: &mut Node) {
    node.start_by(coracle());
}

/// The status of `coracle ctl`, and what it has printed.
fn ctl(args: &[&str]) -> (Option<i32>, String) {
    let output = coracle().arg("ctl").args(args).output().expect("it runs");
    let printed = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&printed).into_owned())
}
