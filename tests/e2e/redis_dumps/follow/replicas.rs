//! The server's replicas and Sentinels work as without an import, and no failover loses a write.

use std::fs;
use std::process::Command;

use super::super::server::Server;
use super::super::{assert_refused, printed};
use super::{Kind, Move, wait_for_text};
use crate::common::client::{Client, words};
use crate::common::process::Process;
use crate::common::{Cluster, Options, wait_until};

const KINDS: [Kind; 3] = [Kind::Redis740, Kind::Redis8, Kind::Valkey9];

struct Sentinel {
    port: u16,
    _process: Process,
    _reserved: Cluster,
}

impl Sentinel {
    /// Returns when it knows the replica.
    fn start(test: &str, kind: Kind, it: &Move, replica: &Server) -> Self {
        let reserved = Cluster::prepare(&Options::single());
        let (port, file) = (reserved.nodes[0].ports.plain, it.dir.path().join("sentinel.conf"));
        let settings = format!(
            "bind 127.0.0.1\nport {port}\nsentinel monitor app 127.0.0.1 {} 1\n\
             sentinel down-after-milliseconds app 3000\n",
            it.source.ports.plain
        );
        fs::write(&file, settings).unwrap();
        let mut command = Command::new(kind.program(test).unwrap());
        command.arg(file).arg("--sentinel").current_dir(it.dir.path());
        let process = Process::start(&mut command, &it.dir.path().join("sentinel.log"));
        let sentinel = Self { port, _process: process, _reserved: reserved };
        let want = format!(
            "master-link-status ok master-host 127.0.0.1 master-port {}",
            it.source.ports.plain
        );
        wait_until("it knows the replica", || {
            let replicas = sentinel.run("SENTINEL REPLICAS app");
            replicas.contains(&replica.ports.plain.to_string()) && replicas.contains(&want)
        });
        sentinel
    }

    fn run(&self, line: &str) -> String {
        Client::connect(self.port).map(|mut it| words(&it.run(line))).unwrap_or_default()
    }
}

/// Sentinel closes its connections when it promotes it.
fn wait_until_primary(server: &Server) {
    let role = || server.client().call(&["ROLE"]).map(|reply| words(&reply));
    wait_until("it is the primary", || role().is_ok_and(|it| it.starts_with("master")));
}

#[test]
fn wait_and_failover_pass_the_import_over() {
    let test = "wait_and_failover_pass_the_import_over";
    for kind in KINDS {
        let Some(mut it) = Move::new(test, kind) else { continue };
        let follower = it.follow("--spool spool");
        let mut client = it.source.client();
        client.run("SET key 1");
        assert_eq!(words(&client.run("WAIT 1 1200")), "0", "{kind:?}");
        let replica = it.add_replica(test, kind);
        client.run("INCR key");
        assert_eq!(words(&client.run("WAIT 1 0")), "1", "{kind:?}");
        it.source.run("FAILOVER");
        wait_until_primary(&replica);
        replica.run("INCR key");
        assert_refused(&it.run("--cutover"), "is a replica");
        drop(follower);
        it.from = replica.url("");
        let former = std::mem::replace(&mut it.source, replica);
        wait_until("it replicates", || {
            former.client().info::<String>("master_link_status") == "up"
        });
        it.source.run("INCR key");
        it.cut_over("--spool spool");
        assert_eq!(it.ask("GET key"), "4", "{kind:?}");
    }
}

#[test]
fn the_import_stands_in_for_no_replica_that_writes_need() {
    let test = "the_import_stands_in_for_no_replica";
    for kind in KINDS {
        let Some(it) = Move::new(test, kind) else { continue };
        let replica = it.add_replica(test, kind);
        it.source.run("CONFIG SET min-replicas-to-write 1 min-replicas-max-lag 1");
        assert!(printed(&it.run("--follow --dry-run")).contains("min-replicas-to-write is 1"));
        let follower = it.follow("");
        assert!(follower.output().contains("min-replicas-to-write is 1"));
        let write = || words(&it.source.client().run("INCR key"));
        drop(replica);
        wait_until("it refuses writes", || write().starts_with("NOREPLICAS"));
        it.source.run("CONFIG SET min-replicas-to-write 0");
        let last = write();
        it.cut_over("--accept-gone-replicas");
        assert_eq!(it.ask("GET key"), last, "{kind:?}");
    }
}

/// The pause holds up Sentinel's pings, so it promotes the replica, which takes a write.
#[test]
fn a_promotion_in_the_pause_fails_the_cut_over_and_loses_nothing() {
    let test = "a_promotion_in_the_pause";
    std::thread::scope(|scope| {
        for kind in KINDS {
            scope.spawn(move || {
                let Some(mut it) = Move::new(test, kind) else { return };
                let replica = it.add_replica(test, kind);
                let sentinel = Sentinel::start(test, kind, &it, &replica);
                assert!(printed(&it.run("--follow --dry-run")).contains("SENTINEL REMOVE"));
                let mut follower = it.follow("--spool spool");
                wait_for_text(&mut follower, "SENTINEL REMOVE");
                it.source.run("SET first paid");
                it.pause();
                assert_refused(&it.run("--cutover"), "Sentinel");
                wait_until_primary(&replica);
                replica.run("SET second paid");
                // Now nothing but the missing replica tells of the promotion.
                drop(sentinel);
                let gone = format!("since its last write: 127.0.0.1:{}", replica.ports.plain);
                wait_until("it is refused", || printed(&it.run("--cutover")).contains(&gone));
                assert!(it.ask("GET first").starts_with("LOADING"));
                drop(follower);
                it.from = replica.url("");
                it.source = replica;
                it.cut_over("--spool spool");
                assert_eq!(it.ask("MGET first second"), "paid paid", "{kind:?}");
            });
        }
    });
}

/// Sentinel takes the import for a replica without a port.
#[test]
fn sentinel_fails_over_beside_an_import_and_is_removed_for_the_cut_over() {
    let test = "sentinel_fails_over_beside_an_import";
    for kind in KINDS {
        let Some(mut it) = Move::new(test, kind) else { continue };
        let (follower, replica) = (it.follow("--spool spool"), it.add_replica(test, kind));
        let sentinel = Sentinel::start(test, kind, &it, &replica);
        it.source.run("SET key 1\nWAIT 1 0");
        assert_eq!(sentinel.run("SENTINEL FAILOVER app"), "OK", "{kind:?}");
        let port = replica.ports.plain.to_string();
        wait_until("it names the replica", || {
            sentinel.run("SENTINEL GET-MASTER-ADDR-BY-NAME app").ends_with(&port)
        });
        drop(follower);
        it.from = replica.url("");
        it.source = replica;
        it.source.run("INCR key");
        let _follower = it.follow("--spool spool --restart");
        assert_eq!(sentinel.run("SENTINEL REMOVE app"), "OK");
        wait_until("it has left", || {
            !words(&it.source.client().run("CLIENT LIST")).contains("sentinel-")
        });
        it.cut_over("--spool spool");
        assert_eq!(it.ask("GET key"), "2", "{kind:?}");
    }
}

#[test]
fn an_import_of_a_dump_refuses_a_pause_that_sentinel_would_end() {
    let test = "an_import_of_a_dump_refuses";
    let Some(it) = Move::new(test, Kind::Redis8) else { return };
    let replica = it.add_replica(test, Kind::Redis8);
    let _sentinel = Sentinel::start(test, Kind::Redis8, &it, &replica);
    let idle = it.run("");
    assert!(idle.status.success(), "{}", printed(&idle));
    it.pause();
    assert_refused(&it.run(""), "SENTINEL REMOVE");
}

#[test]
fn a_replica_that_has_left_before_the_last_write_is_no_obstacle() {
    let test = "a_replica_that_has_left_before";
    let Some(it) = Move::new(test, Kind::Redis8) else { return };
    let replica = it.add_replica(test, Kind::Redis8);
    let _follower = it.follow("");
    drop(replica);
    it.pause();
    assert_refused(&it.run("--cutover"), "--accept-gone-replicas");
    wait_until("a write has followed", || {
        it.source.run("CLIENT UNPAUSE\nINCR key");
        it.pause();
        it.run("--cutover").status.success()
    });
}
