//! `import --from` opens no cluster that lacks what the server has taken since its dump.

use std::process::Output;

use coracle_engine::Reply;

use super::server::{Kind, Server};
use super::{assert_refused, coracle, one_node, printed, scratch};
use crate::common::Cluster;
use crate::common::client::{text, words};
use crate::common::relay::Relay;

/// Imports through a relay, and runs `action` when the keys are sent and not yet compared.
fn import_beside(source: &Server, cluster: &Cluster, flags: &str, action: impl FnOnce()) -> Output {
    let word = if flags.contains("--match") { "KV.ONCE" } else { "KV.BACKUP" };
    let (dir, relay) = (scratch(), Relay::start(cluster.nodes[0].ports.plain, word));
    let line = format!("import --from {} --endpoints {} {flags}", source.url(""), relay.endpoint);
    std::thread::scope(|scope| {
        let import = scope.spawn(|| coracle(dir.path(), None, &line));
        relay.release_after(action);
        import.join().unwrap()
    })
}

#[track_caller]
fn assert_imported(output: &Output) {
    assert!(output.status.success(), "{}", printed(output));
}

/// A save resets the server's count of changes, also the one that makes its dump.
#[test]
fn a_write_during_the_load_keeps_the_cluster_closed() {
    let cluster = one_node();
    let ask = |line| cluster.nodes[0].client().run(line);
    for (kind, diskless) in [(Kind::Redis6, "no"), (Kind::Redis8, "yes"), (Kind::Valkey9, "no")] {
        let Some(source) = Server::start("a_write_during_the_load", kind) else { continue };
        source.run(&format!("CONFIG SET repl-diskless-sync {diskless}\nSET balance 1"));
        for write in ["INCR balance", "EVAL redis.call('INCR','balance') 0\nSAVE"] {
            let refused = import_beside(&source, &cluster, "", || source.run(write));
            assert_refused(&refused, "has taken writes since its dump");
            assert!(text(&ask("GET balance")).starts_with("LOADING"), "{kind:?}: {write}");
        }
        source.run("SET lock 1 PX 1");
        let reads = || source.run("GET lock\nPUBLISH news 1\nSAVE");
        assert_imported(&import_beside(&source, &cluster, "", reads));
        assert_eq!((words(&ask("GET balance")), ask("FLUSHALL")), ("3".to_owned(), Reply::OK));
    }
}

#[test]
fn later_writes_can_be_accepted_and_fail_a_copy_too() {
    let Some(source) = Server::start("later_writes_can_be", Kind::Redis8) else { return };
    let (cluster, write) = (one_node(), || source.run("INCR balance"));
    write();
    let accepted = import_beside(&source, &cluster, "--accept-incomplete", write);
    assert_imported(&accepted);
    assert_eq!(printed(&accepted).matches("has taken writes").count(), 1);
    let copy = import_beside(&source, &cluster, "--match * --replace", write);
    assert_refused(&copy, "the keys were copied, but the last writes may be missing");
}

#[test]
fn a_server_that_is_written_during_its_dump_is_refused_before_the_load() {
    let Some(source) = Server::start("a_server_that_is_written", Kind::Redis8) else { return };
    let (dir, cluster) = (scratch(), one_node());
    for (flags, want) in [("", "nothing was imported"), ("--dry-run", "an import would stop")] {
        let relay = Relay::start(source.ports.plain, "SYNC");
        let line = format!("import --from redis://{} {flags}", relay.endpoint);
        let output = std::thread::scope(|scope| {
            let import = scope.spawn(|| coracle(dir.path(), Some(&cluster), &line));
            relay.release_after(|| source.run("INCR balance"));
            import.join().unwrap()
        });
        assert!(printed(&output).contains(want), "{}", printed(&output));
        assert_eq!(output.status.success(), !flags.is_empty());
        assert_eq!(cluster.nodes[0].client().run("DBSIZE"), Reply::Integer(0));
    }
}

#[test]
fn a_server_that_cannot_prove_its_rest_is_refused() {
    let Some(source) = Server::start("a_server_that_cannot_prove", Kind::Redis8) else { return };
    source.run("SET key 1\nACL SETUSER replica on >x +sync +replconf");
    let (dir, cluster) = (scratch(), one_node());
    let line = format!("import --from {}", source.url("replica:x@"));
    assert_refused(&coracle(dir.path(), Some(&cluster), &line), "+info");
    assert_eq!(source.client().info::<u8>("sync_full"), 0, "it is spared the fork");
    source.run("ACL SETUSER replica +info");
    assert_imported(&coracle(dir.path(), Some(&cluster), &line));

    assert_eq!(cluster.nodes[0].client().run("FLUSHALL"), Reply::OK);
    let stop = || drop(source.client().call(&["SHUTDOWN", "NOSAVE"]));
    assert_refused(&import_beside(&source, &cluster, "", stop), "may have taken writes");
}
