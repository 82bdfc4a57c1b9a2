//! Databases 0 to 15 on the plain port: connections, transactions, sessions and scripts.

use coracle_engine::command::KEY_BYTES_MAX;
use coracle_engine::testing::show;
use coracle_engine::{Database, Reply};

use crate::common::client::{Client, text};
use crate::common::{Cluster, Options, wait_until};

fn start() -> (Cluster, Client) {
    let cluster = Cluster::start(&Options::single());
    let mut client = cluster.nodes[0].client();
    assert_eq!(client.run("SELECT 1"), Reply::OK);
    wait_until("the level is raised", || client.run("DBSIZE") == Reply::Integer(0));
    (cluster, client)
}

/// Sends each line, whose arguments have no spaces, and compares the start of the reply.
fn check(client: &mut Client, cases: &[(&str, &str)]) {
    for (line, want) in cases {
        let got = show(&client.run(line));
        assert!(got.starts_with(want), "{line}: {got}");
    }
}

/// The reply of `end` after `MULTI` and the commands.
fn transaction(client: &mut Client, commands: &[&str], end: &str) -> String {
    client.run("MULTI");
    commands.iter().for_each(|line| drop(client.run(line)));
    show(&client.run(end))
}

#[test]
fn a_connection_works_in_the_database_that_it_selects() {
    let (mut cluster, mut client) = start();
    check(
        &mut client,
        &[
            ("MSET a 1 b 1", "+OK"),
            ("EXPIRE b 1000", ":1"),
            ("SELECT 16", "-ERR DB index is out of range"),
            ("SELECT -1", "-ERR DB index is out of range"),
            ("SELECT x", "-ERR value is not an integer"),
            ("MOVE a 1", "-ERR source and destination objects are the same"),
            ("MOVE a 16", "-ERR DB index is out of range"),
            ("COPY a a", "-ERR source and destination objects are the same"),
            ("COPY a a DB 0", ":1"),
            ("COPY a c", ":1"),
            ("MOVE b 15", ":1"),
            ("SWAPDB 0 1", "-ERR unknown command"),
            ("CONFIG GET databases", "[$databases $16]"),
        ],
    );
    assert!(text(&client.run("CLIENT INFO")).contains(" db=1 "));
    let counts = ["db0:keys=1,expires=0,", "db1:keys=2,expires=0,", "db15:keys=1,expires=1,"];
    wait_until("all cores have published their counts", || {
        let info = text(&client.run("INFO keyspace"));
        counts.iter().all(|line| info.contains(line))
    });
    check(&mut client, &[("RESET", "+RESET"), ("KEYS *", "[$a]"), ("FLUSHDB", "+OK")]);

    check(
        &mut cluster.nodes[0].core_client(),
        &[
            ("SELECT 0", "+OK"),
            ("SELECT 1", "-ERR SELECT is not allowed in cluster mode"),
            ("MOVE a 1", "-ERR MOVE is not allowed in cluster mode"),
            ("COPY a a DB 1", "-ERR DB index is out of range"),
            (
                "EVAL return(redis.pcall('select',1)) 0",
                "-ERR SELECT is not allowed in cluster mode",
            ),
        ],
    );

    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    let after = [("DBSIZE", ":0"), ("SELECT 1", "+OK"), ("MGET a b c", "[$1 _ $1]")];
    check(&mut cluster.nodes[0].client(), &after);
}

#[test]
fn a_prefix_cannot_be_forged_and_does_not_shorten_keys() {
    let (_cluster, mut client) = start();
    let mut call = |args: &[&[u8]]| show(&client.call(args).expect("an answer"));
    let (longest, too_long) = (vec![b'k'; KEY_BYTES_MAX], vec![b'k'; KEY_BYTES_MAX + 1]);
    assert_eq!(call(&[b"SET", &longest, b"v"]), "+OK");
    assert_eq!(call(&[b"RENAME", &longest, b"a"]), "+OK");
    assert!(call(&[b"SET", &too_long, b"v"]).starts_with("-ERR key is longer"));

    let forged = &*Database::new(1).expect("it exists").key(b"a");
    assert_eq!(call(&[b"SET", forged, b"own"]), "+OK");
    assert!(call(&[b"MOVE", forged, b"0"]).contains("reserved"));
    assert_eq!(call(&[b"SELECT", b"0"]), "+OK");
    assert_eq!(call(&[b"SET", b"value", forged]), "+OK");
    let calls: [&[&[u8]]; 5] = [
        &[b"GET", forged],
        &[b"MSET", b"b", b"v", forged, b"v"],
        &[b"WATCH", forged],
        &[b"COPY", forged, b"b", b"DB", b"2"],
        &[b"EVAL", b"return 1", b"1", forged],
    ];
    for args in calls {
        assert!(call(args).contains("reserved"), "{}", args[0].escape_ascii());
    }
}

#[test]
fn select_takes_effect_at_its_place_in_a_transaction() {
    let (cluster, mut client) = start();
    let commands = ["SET k 1", "SELECT 2", "SET k 2", "SELECT 99", "INCR k"];
    let replies = "[+OK +OK +OK -ERR DB index is out of range :3]";
    assert_eq!(transaction(&mut client, &commands, "EXEC"), replies);
    assert_eq!(transaction(&mut client, &["SELECT 1"], "DISCARD"), "+OK");
    check(&mut client, &[("GET k", "$3"), ("WATCH k", "+OK"), ("SELECT 1", "+OK")]);

    // The watched key stays in database 2.
    check(&mut client, &[("INCR k", ":2")]);
    assert_eq!(transaction(&mut client, &["GET k", "SELECT 2"], "EXEC"), "[$2 +OK]");
    check(&mut client, &[("WATCH k", "+OK"), ("SELECT 1", "+OK")]);
    check(&mut cluster.nodes[0].client(), &[("SELECT 2", "+OK"), ("FLUSHDB", "+OK")]);
    assert_eq!(transaction(&mut client, &["SELECT 3", "SET k 0"], "EXEC"), "_");
    check(&mut client, &[("GET k", "$2")]);

    let Reply::Integer(id) = client.run("KV.SESSION") else { panic!("no session") };
    for _attempt in 0..2 {
        check(&mut client, &[("SELECT 1", "+OK"), (&format!("KV.ONCE k {id} 1 0 INCR k"), ":3")]);
        check(&mut client, &[(&format!("KV.ONCE k {id} 2 0 MOVE k 4"), ":1")]);
        let end = format!("KV.ONCE k {id} 3 0 EXEC");
        assert_eq!(transaction(&mut client, &["SELECT 4", "INCR k"], &end), "[+OK :4]");
    }
}

#[test]
fn a_script_runs_in_the_database_of_its_caller() {
    let (_cluster, mut client) = start();
    let incr = "EVAL return{KEYS[1],redis.call('incr',KEYS[1])} 1 k";
    let away = "EVAL redis.call('select',2)return(redis.pcall('get',KEYS[1])) 1 k";
    let back = "EVAL redis.call('select',2)redis.call('select',1)return(redis.call('get','k')) 1 k";
    check(
        &mut client,
        &[
            (incr, "[$k :1]"),
            (away, "_"),
            (back, "$1"),
            ("EVAL return(redis.pcall('select',16)) 0", "-ERR DB index is out of range"),
            ("EVAL return(redis.call('select',9)) 0", "+OK"),
            ("GET k", "$1"),
        ],
    );
    let commands = ["EVAL return(redis.call('select',9)) 0", incr, "SELECT 0", incr];
    assert_eq!(transaction(&mut client, &commands, "EXEC"), "[+OK [$k :2] +OK [$k :1]]");
}
