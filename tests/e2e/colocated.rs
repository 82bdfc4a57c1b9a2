//! Colocated databases on real nodes: the tools, and Lua at the leader.

use std::process::Command;

use coracle_engine::testing::show;
use coracle_engine::{FeatureLevel, Reply};
use tempfile::NamedTempFile;

use crate::common::client::{Client, text};
use crate::common::{CORACLE, Cluster, Node, Options, wait_until};

/// Node 1 leads all shards. The file has the peer secret.
fn start(options: Options) -> (Cluster, NamedTempFile) {
    let flags = "--raft-leaders 1 --raft-election-ticks 60".split(' ').map(str::to_owned);
    let (options, secret) = Options { flags: flags.collect(), ..options }.with_peer_secret();
    let cluster = Cluster::start_with_all_buckets(&options);
    for node in &cluster.nodes {
        wait_until("all features work", || node.configuration().level == FeatureLevel::NEWEST);
    }
    (cluster, secret)
}

fn connect(node: &Node) -> Client {
    let mut client = node.client();
    assert_eq!(client.run("SELECT 100"), Reply::OK);
    client
}

fn eval(client: &mut Client, body: &str) -> String {
    show(&client.call(&["EVAL", body, "0"]).expect("a reply"))
}

/// Repeats a call until the leader has executed it for this node.
fn until_delegated(node: &Node, mut call: impl FnMut()) {
    let count = || node.client().info::<u64>("coracle_commands_delegated");
    let before = count();
    wait_until("the leader runs the script", || {
        call();
        count() > before
    });
}

#[test]
fn a_load_uses_any_database_and_can_remove_its_keys() {
    let (cluster, _secret) = start(Options { groups: 2, ..Options::single() });
    let (node, acked) = (&cluster.nodes[0], NamedTempFile::new().expect("a file"));
    let load = |status, line: &str| {
        let mut command = Command::new(CORACLE);
        command.env_clear().env("CORACLE_ENDPOINTS", node.endpoint()).arg("load");
        command.args("--seconds 0.1 --warmup 0 --keys 1500 --preload --fail-on-error".split(' '));
        let output = command.args(line.split(' ')).output().expect("start coracle");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
        assert_eq!(output.status.code(), Some(status), "{line}: {text}");
        text
    };
    let (mut client, acked) = (connect(node), acked.path().display());
    assert_eq!(client.run("SET coracle-load:own 1"), Reply::OK);
    load(0, &format!("-u redis://{}/100 --sessions --verify-acked {acked}", node.endpoint()));
    assert_eq!(client.run("DBSIZE"), Reply::Integer(1501));
    assert!(load(0, &format!("--check-acked {acked}")).contains("No acknowledged write is lost"));

    assert!(load(0, "-n 100 --remove-keys").ends_with("Removed 1,500 keys.\n"));
    assert!(load(0, "-n 100 --remove-keys --command hset").ends_with("Removed 1,500 keys.\n"));
    assert_eq!(client.run("KEYS *"), Reply::Array(vec![Reply::Bulk(b"coracle-load:own".into())]));
    assert!(load(2, "-n 16").contains("refuses database 16"));
    assert_eq!(node.client().run("DBSIZE"), Reply::Integer(0));
}

/// Its first key alone would pass it off as one for the leader of that shard.
#[test]
fn a_transaction_of_a_follower_may_go_on_in_another_database() {
    let (cluster, _secret) = start(Options::default());
    let mut client = connect(&cluster.nodes[1]);
    until_delegated(&cluster.nodes[1], || drop(eval(&mut client, "redis.call('INCR', 'n')")));
    for round in 1..=20 {
        for line in ["SELECT 100", "MULTI", "INCR a", "APPEND b x", "SELECT 163", "INCR a"] {
            client.run(line);
        }
        let Reply::Array(replies) = client.run("EXEC") else { panic!("it is not executed") };
        assert_eq!([&replies[0], &replies[3]], [&Reply::Integer(round); 2]);
    }
}

#[test]
fn the_tools_show_colocated_databases() {
    let (cluster, _secret) = start(Options { groups: 3, ..Options::single() });
    let node = &cluster.nodes[0];
    let tool = |line: &str| {
        let mut command = Command::new(CORACLE);
        command.env_clear().env("CORACLE_ENDPOINTS", node.endpoint()).args(line.split(' '));
        String::from_utf8(command.output().expect("start coracle").stdout).expect("UTF-8")
    };
    tool("cli -n 163 set a kept");
    assert_eq!(tool(&format!("cli -u redis://{}/163 get a", node.endpoint())), "kept\n");
    assert!(text(&node.client().run("INFO keyspace")).contains("db163:keys=1,"));
    assert!(tool("ctl status").contains("slower: databases 121,142"), "{}", tool("ctl status"));
    for line in ["SELECT 99", "SELECT 164", "MOVE a 356"] {
        assert_eq!(show(&node.client().run(line)), "-ERR DB index is out of range");
    }
    assert!(show(&node.core_client().run("SELECT 100")).starts_with("-ERR"));
}

#[test]
fn the_leader_gets_the_text_of_a_script_and_its_sender_publishes_once() {
    let (cluster, _secret) = start(Options::default());
    let (node, mut subscriber) = (&cluster.nodes[1], cluster.nodes[2].client());
    subscriber.run("SUBSCRIBE done");
    let body = "local n = redis.call('INCR', 'n') redis.call('PUBLISH', 'done', n) return n --";
    let (body, mut client, mut count) = (body.to_owned() + &"x".repeat(2000), connect(node), 0);
    let sha = text(&client.call(&["SCRIPT", "LOAD", &body]).expect("a reply"));
    for _ in 0..3 {
        until_delegated(node, || {
            count += 1;
            assert_eq!(client.run(&format!("EVALSHA {sha} 0")), Reply::Integer(count));
            let message = show(&subscriber.reply().expect("a message"));
            assert_eq!(message, format!("[$message $done ${count}]"));
        });
    }
}

#[test]
fn a_script_has_the_rights_of_its_sender_at_the_leader() {
    let (cluster, _secret) = start(Options::default());
    let node = &cluster.nodes[1];
    let (mut admin, mut client) = (connect(node), connect(node));
    assert_eq!(admin.run("ACL SETUSER shop on >secret +@all ~own"), Reply::OK);
    assert_eq!(client.run("AUTH shop secret"), Reply::OK);
    let body = "return redis.call('SET', 'own', 1)";
    until_delegated(node, || assert_eq!(eval(&mut client, body), "+OK"));
    assert!(eval(&mut client, "return redis.call('SET', 'other', 1)").starts_with('-'));
    assert!(show(&admin.run("ACL LOG")).contains("other"), "its own node logs the denial");
    admin.run("DEL own");
    assert_eq!(admin.run("ACL SETUSER shop resetkeys"), Reply::OK);
    assert!(eval(&mut client, body).starts_with('-'));
    assert_eq!(admin.run("DBSIZE"), Reply::Integer(0));
}

#[test]
fn scripts_that_a_core_declines_take_effect_once() {
    let (cluster, _secret) = start(Options::default());
    let mut count = 0;
    for node in &cluster.nodes[..2] {
        let mut client = connect(node);
        for work in [
            "pcall(function() for i = 1, 3e6 do end end)",
            "pcall(string.rep, 'x', 4e6)",
            "local t = {} for i = 1, 5e4 do t[i] = -i end table.sort(t)",
            "redis.call('LCS', 'a', 'b')",
            "redis.log(redis.LOG_WARNING, 'from the script')",
        ] {
            count += 1;
            // Each text is new: a core does not try a script again that it has just declined.
            let body =
                format!("redis.call('INCR', 'a') {work} return redis.call('INCR', 'b') -- {count}");
            assert_eq!(eval(&mut client, &body), format!(":{count}"), "{work}");
            assert_eq!(text(&client.run("GET a")), count.to_string(), "{work}");
        }
        node.log_with("from the script");
    }
    let sum = |name| cluster.nodes.iter().map(|it| it.client().info::<u64>(name)).sum::<u64>();
    assert_eq!(sum("coracle_scripts_on_core"), 0);
    assert!(sum("coracle_scripts_declined") >= count);
}
