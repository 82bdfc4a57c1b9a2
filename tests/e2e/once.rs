//! `KV.ONCE` with transactions, over a socket and across a restart.

use coracle_engine::Reply;
use coracle_engine::testing::show;

use crate::common::client::Client;
use crate::common::stored::info;
use crate::common::{Cluster, Options, wait_until};

/// Sends lines in which `@` stands for the client id. Returns the last reply.
fn run(client: &mut Client, id: i64, lines: &str) -> String {
    let lines = lines.replace('@', &id.to_string());
    lines.split("; ").fold(String::new(), |_, line| show(&client.run(line)))
}

#[test]
fn transactions_and_failed_watches_are_saved() {
    let mut cluster = Cluster::start(&Options::single());
    cluster.nodes[0].wait_for_configuration(1);
    let mut client = cluster.nodes[0].client();
    let Reply::Integer(id) = client.run("KV.SESSION") else { panic!("no id") };
    let first = "MULTI; INCR k; MGET k {k}2; TYPE k; EXPIRE k 900; kv.once k @ 1 0 exec";
    let saved = [
        (first, "[:1 [$1 _] +string :1]"),
        ("WATCH k; PERSIST k; MULTI; INCR k; KV.ONCE k @ 2 0 EXEC", "_"),
        ("MULTI; INCR k; KV.ONCE k @ 2 0 EXEC", "_"),
        ("WATCH k; MULTI; INCR k; KV.ONCE k @ 3 0 EXEC", "[:2]"),
        ("MULTI; INCR k; KV.ONCE k @ 3 0 DISCARD", "[:2]"),
        // The retry overtakes the first attempt.
        ("MULTI; INCR k; KV.ONCE k @ 4 0 DISCARD", "_"),
        ("WATCH k; MULTI; INCR k; KV.ONCE k @ 4 0 EXEC", "_"),
        ("MULTI; DECR k; KV.ONCE k @ 3 0 EXEC", "-SESSIONREUSED"),
        ("KV.ONCE k @ 3 0 INCR k", "-SESSIONREUSED"),
        ("MULTI; INCR k; KV.ONCE other @ 5 0 EXEC", "-ERR the key"),
        ("MULTI; KV.ONCE k @ 5 0 EXEC", "-ERR the key"),
        ("MULTI; INCR k; KV.ONCE k 12 5 0 EXEC", "-SESSIONUNKNOWN"),
        ("MULTI; KV.ONCE k @ 5 0 INCR k", "-SESSIONCOMMAND"),
        ("KV.ONCE k @ 5 0 EXEC", "-EXECABORT"),
        ("GET k", "$2"),
    ];
    let check = |client: &mut Client| {
        for (lines, wanted) in saved {
            let reply = run(client, id, lines);
            assert!(reply.starts_with(wanted), "{lines}: {reply}");
        }
    };
    check(&mut client);
    wait_until("INFO counts the session", || info(&mut client, "coracle_sessions") == 1);
    assert!(info(&mut client, "coracle_session_bytes") > 0);
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    check(&mut cluster.nodes[0].client());
}

#[test]
fn an_id_of_another_cluster_is_unknown() {
    let [(one, id), (other, _)] = [(); 2].map(|()| {
        let mut cluster = Cluster::start(&Options::single());
        cluster.nodes[0].wait_for_configuration(1);
        let Reply::Integer(id) = cluster.nodes[0].client().run("KV.SESSION") else { panic!() };
        (cluster, id)
    });
    let answer = |it: &Cluster| run(&mut it.nodes[0].client(), id, "KV.ONCE k @ 1 0 INCR k");
    assert_eq!(answer(&one), ":1");
    assert!(answer(&other).starts_with("-SESSIONUNKNOWN"));
}
