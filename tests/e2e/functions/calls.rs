//! `FCALL` on each way that a command can take.

use coracle_engine::Reply;
use coracle_engine::testing::show;

use super::{call, check, load, start, wait_for_level};
use crate::common::client::{Client, text, words};
use crate::common::{Cluster, Options, wait_until};

const APP: &[(&str, &str)] = &[
    ("add", "return redis.call('INCRBY', keys[1], args[1])"),
    ("get_ro", "return redis.call('GET', keys[1])"),
    ("set_ro", "return redis.call('SET', keys[1], 1)"),
    ("follow", "return redis.call('GET', redis.call('GET', keys[1]))"),
    ("measure", "redis.call('SET', keys[1], #args) return #args[1]"),
    ("spin", "redis.call('SET', keys[1], 1) while true do end"),
];

fn with_app(options: &Options) -> (Cluster, Client) {
    let cluster = start(options);
    let mut client = cluster.nodes[0].client();
    load(&mut client, "app", APP);
    (cluster, client)
}

#[test]
fn functions_run_in_pipelines_transactions_and_large_commands() {
    let (_cluster, mut client) = with_app(&Options { cores: 2, ..Options::default() });
    for _ in 0..100 {
        client.send(&["FCALL", "add", "1", "n", "1"]).unwrap();
        client.send(&["INCR", "n"]).unwrap();
    }
    (1..=200).for_each(|n| assert_eq!(client.reply().unwrap(), Reply::Integer(n)));
    check(
        &mut client,
        &[
            ("SET link n", "+OK"),
            ("FCALL FOLLOW 1 link", "$200"),
            ("FCALL_RO get_ro 1 n", "$200"),
            ("FCALL_RO add 1 n 1", "-ERR Can not execute a script with write flag"),
            ("FCALL set_ro 1 n", "-ERR Write commands are not allowed from read-only scripts."),
            ("MULTI", "+OK"),
            ("FCALL add 1 n 1", "+QUEUED"),
            ("FCALL missing x", "+QUEUED"),
            ("FUNCTION LIST LIBRARYNAME other", "+QUEUED"),
            ("FCALL add 1 other 5", "+QUEUED"),
            ("EXEC", "[:201 -ERR Function not found [] :5]"),
            ("MULTI", "+OK"),
            ("INCR n", "+QUEUED"),
            ("FUNCTION FLUSH", "-ERR this subcommand waits for other cores"),
            ("EXEC", "-EXECABORT"),
        ],
    );
    let id = text(&client.run("KV.SESSION")).replace(|it: char| !it.is_ascii_digit(), "");
    check(&mut client, &[(&format!("KV.ONCE n {id} 1 0 FCALL add 1 n 1"), "-SESSIONCOMMAND")]);

    let long = "v".repeat(10 << 20);
    assert_eq!(call(&mut client, &["FCALL", "measure", "1", "count", &long]), ":10485760");
    assert_eq!(call(&mut client, &["FCALL", "missing", "0", &long]), "-ERR Function not found");
    check(&mut client, &[("MULTI", "+OK")]);
    assert_eq!(call(&mut client, &["FCALL", "measure", "1", "count", &long, ""]), "+QUEUED");
    check(&mut client, &[("EXEC", "[:10485760]"), ("GET count", "$2"), ("GET n", "$201")]);
}

#[test]
fn a_transaction_calls_the_functions_of_the_time_of_its_exec() {
    let (cluster, mut client) = with_app(&Options::single());
    check(&mut client, &[("MULTI", "+OK")]);
    for line in ["FCALL add 1 n 1", "FCALL get_ro 1 n", "FCALL new_ro 0"] {
        check(&mut client, &[(line, "+QUEUED")]);
    }
    load(&mut cluster.nodes[0].client(), "app", &[("add", "return 7"), ("new_ro", "return 8")]);
    check(&mut client, &[("EXEC", "[:7 -ERR Function not found :8]")]);
}

#[test]
fn the_leader_of_a_colocated_database_runs_the_functions_of_other_nodes() {
    let cluster = Cluster::start_with_all_buckets(&Options::default());
    wait_for_level(&cluster);
    let mut clients: Vec<_> = cluster.nodes.iter().map(|node| node.client()).collect();
    clients.iter_mut().for_each(|client| check(client, &[("SELECT 100", "+OK")]));
    let mut sum = 0;
    for step in [1, 1000] {
        let body = format!("return redis.call('INCRBY', 'undeclared', {step})");
        load(&mut clients[0], "app", &[("add", &body)]);
        let delegated = |it: &mut Client| it.info::<u64>("coracle_commands_delegated");
        let before: Vec<_> = clients.iter_mut().map(delegated).collect();
        wait_until("two nodes delegate", || {
            for client in &mut clients {
                sum += step;
                assert_eq!(client.run("FCALL add 1 key"), Reply::Integer(sum));
            }
            clients.iter_mut().map(delegated).zip(&before).filter(|(now, was)| now > was).count()
                >= 2
        });
    }
}

#[test]
fn a_call_that_changes_a_variable_of_its_library_writes_nothing() {
    let (_cluster, mut client) = with_app(&Options::single());
    let source = "#!lua name=counter\nlocal count = 0 redis.register_function('count', \
        function(keys, args) redis.call('INCR', 'calls') count = count + args[1] return count end)";
    assert_eq!(call(&mut client, &["FUNCTION", "LOAD", source]), "$counter");
    // The first calls run on a thread, and later ones on the core.
    for _ in 0..5 {
        let refusal = "-ERR the function has changed a variable or table of its library";
        check(&mut client, &[("FCALL count 0 0", ":0"), ("FCALL count 0 1", refusal)]);
    }
    check(&mut client, &[("GET calls", "$5")]);
}

#[test]
fn rules_apply_to_the_call_and_to_its_commands() {
    let (options, _secret) = Options::single().with_peer_secret();
    let (cluster, mut client) = with_app(&options);
    check(
        &mut client,
        &[
            (
                "ACL SETUSER one on nopass ~a* +fcall|add +fcall|get_ro +incrby +multi +exec +eval",
                "+OK",
            ),
            ("ACL SETUSER app on nopass ~* +@role-application", "+OK"),
            ("AUTH one any", "+OK"),
            ("FCALL add 1 a 1", ":1"),
            ("FCALL add 1 b 1", "-NOPERM No permissions to access a key"),
            ("FCALL follow 1 a", "-NOPERM User one has no permissions to run the 'fcall'"),
            ("FCALL_RO get_ro 1 a", "-NOPERM User one has no permissions to run the 'fcall_ro'"),
            ("FCALL get_ro 1 a", "-ERR ACL failure in script: User one has no permissions"),
            ("MULTI", "+OK"),
            ("FCALL add 1 a 1", "+QUEUED"),
            ("EXEC", "[:2]"),
        ],
    );
    let forged = "#!\0\0\0\0\0\0\0\0\0follow";
    assert_eq!(call(&mut client, &["EVAL", forged, "1", "a"]), "-ERR Invalid script shebang");
    let mut app = cluster.nodes[0].client();
    check(&mut app, &[("AUTH app any", "+OK"), ("FUNCTION FLUSH", "-NOPERM")]);
    load(&mut app, "app", APP);
}

#[test]
fn events_tracking_monitors_and_the_slow_log_see_a_call() {
    let (cluster, mut client) = with_app(&Options::single());
    let [mut events, mut cache, mut monitor] = [(); 3].map(|()| cluster.nodes[0].client());
    check(
        &mut client,
        &[("CONFIG SET notify-keyspace-events KA slowlog-log-slower-than 0", "+OK")],
    );
    events.run("SUBSCRIBE __keyspace@0__:n");
    cache.run("HELLO 3");
    check(&mut cache, &[("CLIENT TRACKING ON", "+OK"), ("FCALL_RO get_ro 1 n", "_")]);
    check(&mut monitor, &[("MONITOR", "+OK")]);
    check(&mut client, &[("FCALL add 1 n 2", ":2")]);
    assert_eq!(words(&events.reply().unwrap()), "message __keyspace@0__:n incrby");
    assert_eq!(words(&cache.reply().unwrap()), "invalidate n");
    for want in [r#""FCALL" "add" "1" "n" "2""#, r#"lua] "INCRBY" "n" "2""#] {
        let line = show(&monitor.reply().unwrap());
        assert!(line.ends_with(want), "{line}");
    }
    wait_until("it is logged", || words(&client.run("SLOWLOG GET")).contains("FCALL add 1 n 2"));
}

#[test]
fn a_running_function_is_shown_and_is_killed_only_by_its_own_command() {
    let flags = vec!["--script-time-ms=30000".to_owned()];
    let (cluster, mut client) = with_app(&Options { flags, ..Options::single() });
    let mut other = cluster.nodes[0].client();
    check(&mut other, &[("FUNCTION KILL", "-NOTBUSY")]);
    client.send(&["FCALL", "spin", "1", "n"]).unwrap();
    let shown = "running_script name spin command fcall spin 1 n duration_ms ";
    wait_until("it is shown", || words(&other.run("FUNCTION STATS")).starts_with(shown));
    wait_until("it is spared", || text(&other.run("SCRIPT KILL")).starts_with("BUSY "));
    wait_until("it is killed", || other.run("FUNCTION KILL") == Reply::OK);
    assert!(text(&client.reply().unwrap()).starts_with("ERR Script killed by user"));
    check(&mut client, &[("GET n", "_")]);

    client.send(&["EVAL", "while true do end", "0"]).unwrap();
    wait_until("a script is spared", || text(&other.run("FUNCTION KILL")).starts_with("BUSY "));
    wait_until("it is killed", || other.run("SCRIPT KILL") == Reply::OK);
    assert!(text(&client.reply().unwrap()).starts_with("ERR Script killed by user"));
}
