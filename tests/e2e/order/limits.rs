//! No write passes a limit of Coracle, and the errors of Redis stop nothing.

use coracle_engine::Reply;
use coracle_net::resp::encode_request;

use super::{check, replies, send, start};
use crate::common::Options;
use crate::common::client::{Client, words};

/// Each kind of write that is received behind the commands must be refused, and no read.
#[track_caller]
fn check_stops(client: &mut Client, commands: &str, want: &str) {
    check(client, "DEL kept; RPUSH kept job", "*; 1");
    let refusal = words(&Reply::stopped());
    // The write is in the engine, waits in the node, or is not read yet.
    for write in ["LPOP kept", "TIME; BLPOP kept 0", "PUBLISH news early", "MULTI; DEL kept; EXEC"]
    {
        let (all, mut bytes) = (format!("{commands}; LLEN kept; {write}"), Vec::new());
        for line in all.split("; ") {
            encode_request(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), &mut bytes);
        }
        client.send_raw(&bytes).expect("sent");
        let (at, got) = (commands.matches("; ").count(), replies(client, all.split("; ").count()));
        assert!(got[at].starts_with(want) && got[at + 1] == "1", "{commands:.80}: {got:?}");
        assert_eq!(got.last(), Some(&refusal), "{commands:.80}; {write}");
    }
    check(client, "LPOP kept", "job");
}

#[test]
fn a_limit_stops_the_pipeline_at_its_next_write() {
    let cluster = start(&Options { nodes: 4, ..Options::default() });
    let long = "k".repeat(66_000);
    for client in &mut cluster.nodes.iter().map(|node| node.client()).collect::<Vec<_>>() {
        for (commands, want) in [
            ("GET #", "ERR key is longer"),
            ("SET # v", "ERR key is longer"),
            ("EVAL return 1 #", "ERR key is longer"),
            ("PUBLISH # m", "ERR a channel"),
            ("KEYS #", "ERR pattern is longer"),
            ("OBJECT IDLETIME kept", "ERR"),
            ("EVAL redis.call('SWAPDB',0,1) 0", "ERR"),
            ("SWAPDB 0 1", "ERR unknown command"),
            ("INCREX h", "ERR unknown command"),
            ("BITOP DIFF a b c", "ERR syntax error"),
            ("SET {kept}n 1e300; INCRBYFLOAT {kept}n 1", "ERR value is not"),
            ("HSET h f 9e20; HINCRBYFLOAT h f 9e20", "ERR increment would"),
            ("MULTI; SET # v; EXEC", "EXECABORT"),
            ("MULTI; SET a b; FLUSHDB; EXEC", "EXECABORT"),
            ("MULTI; SET a b; CLIENT KILL x; EXEC", "EXECABORT"),
            ("MULTI; SET a b; OBJECT IDLETIME kept; EXEC", "ERR"),
        ] {
            check_stops(client, &commands.replace('#', &long), want);
        }
    }
}

#[test]
fn a_refused_write_of_a_session_stops_the_pipeline_at_its_next_write() {
    for options in [Options::single(), Options { nodes: 3, ..Options::default() }] {
        let cluster = start(&options);
        for client in &mut cluster.nodes.iter().map(|node| node.client()).collect::<Vec<_>>() {
            let id = words(&client.run("KV.SESSION"));
            let once = |commands: &str| commands.replace('#', &format!("KV.ONCE {{kept}}a {id}"));
            check(client, &once("# 5 3 SET {kept}a 1e300"), "OK");
            for (commands, want) in [
                // The node refuses these.
                ("KV.ONCE {kept}a 1 9 0 DEL {kept}a", "SESSIONUNKNOWN"),
                ("MULTI; DEL {kept}a; KV.ONCE {kept}a 1 9 0 EXEC", "SESSIONUNKNOWN"),
                ("# 9 9 DEL {kept}a", "SESSIONACKED"),
                ("MULTI; DEL {kept}a; # 9 9 EXEC", "SESSIONACKED"),
                ("# 9 0 GET {kept}a", "SESSIONCOMMAND"),
                ("# 9 0 BLPOP {kept}a 0", "SESSIONCOMMAND"),
                ("MULTI; DEL {kept}a; EVAL return 0; # 9 0 EXEC", "SESSIONCOMMAND"),
                ("MULTI; DEL {kept}a; PUBLISH news early; # 9 0 EXEC", "SESSIONCOMMAND"),
                ("MULTI; # 9 0 DEL {kept}a; EXEC", "EXECABORT"),
                ("# 9 0 DEL other", "ERR the key of"),
                ("MULTI; DEL other; # 9 0 EXEC", "ERR the key of"),
                ("# x 0 DEL {kept}a", "ERR 'number'"),
                ("# 9 0", "ERR wrong number"),
                ("# 9 0 INCREX {kept}a", "ERR unknown command"),
                // A shard does, for a command of its own or for a coordinator.
                ("# 5 3 DEL {kept}a", "SESSIONREUSED"),
                ("# 2 0 DEL {kept}a", "SESSIONACKED"),
                ("# 2 0 RENAME {kept}a other", "SESSIONACKED"),
                ("MULTI; DEL {kept}a; # 2 0 EXEC", "SESSIONACKED"),
                ("MULTI; DEL {kept}a other; # 5 0 EXEC", "SESSIONREUSED"),
                // A limit, which the session saves for the retries.
                ("# 6 3 INCRBYFLOAT {kept}a 1", "ERR value is not"),
            ] {
                check_stops(client, &once(commands), want);
            }
            let errors = "# 7 3 LPUSH {kept}a x; # 8 3 SET {kept}a; # 8 3 NOSUCH; DEL {kept}a";
            check(client, &once(errors), "WRONGTYPE*; ERR wrong number*; ERR unknown*; 1");
        }
    }
}

#[test]
fn errors_of_redis_and_of_handshakes_stop_nothing() {
    let cluster = start(&Options::default());
    for client in &mut cluster.nodes.iter().map(|node| node.client()).collect::<Vec<_>>() {
        for commands in [
            "NOSUCH k",
            "CLIENT MAINT_NOTIFICATIONS ON; CLIENT CAPA redirect; HELLO 4; CONFIG SET nosuch 1",
            "GET; SET k v EX; LPUSH k x; INCR k; RENAME missing k; XACK k g 0",
            "EVAL error('OOM') 0; EVAL ( 0; EVALSHA 0 0",
            "MULTI; GET; NOSUCH; EXEC",
            "EVAL \"return {err='SESSIONFULL of a script'}\" 0",
        ] {
            let commands = commands.replace("error('OOM')", "\"return {err='OOM not executed'}\"");
            let want = "*; ".repeat(commands.split(';').count());
            check(client, &format!("SET k v; {commands}; DEL k"), &format!("OK; {want}1"));
        }
    }
}

#[test]
fn no_write_passes_a_command_or_reply_that_finds_no_memory() {
    let cluster = start(&Options { flags: vec!["--maxmemory=128MiB".into()], ..Options::single() });
    let (client, piece) = (&mut cluster.nodes[0].client(), "v".repeat(1 << 20));
    client.call(&["SADD", "set", &piece]).expect("a reply");
    check_stops(client, "SRANDMEMBER set -500", "OOM not executed");
    let value = piece.repeat(60);
    check_stops(client, &format!("SET a {value}"), "OOM not executed");
    // A client that waits for the refusal is not stopped.
    assert!(words(&client.call(&["SET", "a", &value]).expect("a reply")).starts_with("OOM"));
    check(client, "SET a b", "OK");
}

#[test]
fn a_limit_whose_reply_is_muted_closes_the_connection() {
    let cluster = start(&Options::single());
    let client = &mut cluster.nodes[0].client();
    send(client, "CLIENT REPLY SKIP; SWAPDB 0 1; PING");
    assert_eq!(client.read_to_close().expect("the end"), b"");
}
