//! An upgrade with `upgrade = "manual"` can be undone, whatever the new version has written.

use std::collections::BTreeMap;
use std::env;
use std::process::Command;

use coracle_control::FeatureLevel;
use coracle_engine::Reply;
use serde_json::json;

use super::load::Load;
use super::lose_disk;
use crate::common::client::{Client, text, words};
use crate::common::process::succeed;
use crate::common::stored::info;
use crate::common::{CORACLE, Cluster, Node, Options, alone, skip, wait_until};
use crate::ctl_cluster::Ctl;

/// The databases that are compared. The load writes into database 0.
const DATABASES: [u32; 2] = [1, 100];
/// `%` stands for the round, and `*N` for a word of N bytes.
const WRITES: &[&str] = &[
    "MSET a% 1 b% *100 c% *70000",
    "SET mortal% 1 EX 100000",
    "HSET small% field value other *20",
    "HSET large% field *300 other *5000",
    "RPUSH list% x y *400",
    "SADD set% 1 2 x",
    "ZADD ranks% 2 x 1 y",
    "XADD stream% 1-1 field value",
    "XGROUP CREATE stream% group 0",
    "XREADGROUP GROUP group me STREAMS stream% >",
    "PFADD visitors% x y z",
    "SETRANGE long% 9000000 end",
    "MULTI",
    "APPEND c0 *50",
    "SETBIT c% 9 1",
    "INCR counter",
    "HINCRBY small0 count 1",
    "LMOVE list% list0 LEFT RIGHT",
    "EXEC",
    "EVAL redis.call('SETRANGE',KEYS[1],5,redis.call('TIME')[1]) 2 c% a%",
    "COPY large% copy%",
    "RENAME b% renamed%",
    "RPUSH jobs one two",
];

#[test]
fn a_rolling_upgrade_that_is_held_can_be_undone() {
    const TEST: &str = "a_rolling_upgrade_that_is_held_can_be_undone";
    let Ok(release) = env::var("RELEASED_CORACLE") else {
        return skip(
            TEST,
            "RELEASED_CORACLE is not set; `cargo xtask soak upgrade` runs this test",
        );
    };
    let _alone = alone();
    let flags = "--checkpoint-bytes=1MiB --redeliver=jobs".split(' ').map(str::to_owned).collect();
    let (options, _secret) = Options { cores: 2, groups: 8, flags, nodes: 3 }.with_peer_secret();
    let mut cluster = Cluster::prepare(&options);
    cluster.nodes.iter_mut().for_each(|node| start(node, &release));
    wait_until_healthy(&mut cluster);
    let (level, ctl) = (cluster.configuration().level, Ctl(cluster.nodes[0].ports.plain));
    write(&cluster.nodes[0], 0);
    let load = Load::start(&cluster.nodes);

    for at in 0..3 {
        replace(&mut cluster, at, CORACLE);
        write(&cluster.nodes[at], 1 + at);
        if at == 0 {
            ctl.says("upgrade finish", 1, "node 2 runs an earlier version");
        }
    }
    ctl.says("status", 0, "level 8 is available; nodes can still go back");
    let spare = use_the_new_version(&mut cluster);
    let backup = cluster.dir().join("backup");
    let endpoint = cluster.nodes[0].endpoint();
    succeed(Command::new(CORACLE).args(["backup", "create", "-u", &endpoint]).arg(&backup));
    write(&cluster.nodes[2], 5);
    let data = contents(&cluster.nodes[0]);
    assert_eq!(cluster.configuration().level, level);

    // Two go back after a crash, and the others after a stop.
    for at in [spare, 2, 1, 0] {
        if at % 2 == 0 {
            cluster.nodes[at].kill();
        }
        replace(&mut cluster, at, &release);
        load.wait_for_writes();
    }
    for node in &cluster.nodes {
        let now = contents(node);
        assert!(now.keys().eq(data.keys()), "{:?}, and not {:?}", now.keys(), data.keys());
        for ((key, (old, old_ms)), (new, new_ms)) in data.iter().zip(now.values()) {
            assert!(old == new, "{key:?} was {:.400}, and is {:.400}", words(old), words(new));
            // A time to live goes by log time, which may stand still while a shard has no leader.
            assert!((-100..10_000).contains(&(new_ms - old_ms)), "{key:?}: {old_ms}, {new_ms}");
        }
    }
    let old = |words: &[&str]| {
        succeed(Command::new(&release).args(words).env("CORACLE_ENDPOINTS", &endpoint))
    };
    old(&["ctl", "digest"]);
    old(&["backup", "verify", &backup.display().to_string()]);
    let mut client = cluster.nodes[2].client();
    assert_eq!(words(&client.run("CONFIG GET timeout")), "timeout 3600");
    assert_eq!(client.run("AUTH worker secret"), Reply::OK);
    write(&cluster.nodes[1], 6);

    (0..4).for_each(|at| replace(&mut cluster, at, CORACLE));
    cluster.nodes[spare].kill();
    ctl.says("upgrade finish", 1, "node 4 is down: start it, or use `node remove 4`");
    start(&mut cluster.nodes[spare], CORACLE);
    assert_eq!(ctl.settle("upgrade finish")["feature_level"], json!(FeatureLevel::NEWEST));
    ctl.says("upgrade finish", 0, "nothing was changed");
    cluster.nodes[0].log_with("no node can go back");
    load.check(&cluster.nodes[0]);
    cluster.nodes[1].kill();
    start(&mut cluster.nodes[1], &release);
    assert!(!cluster.nodes[1].wait_for_exit().success());
}

/// Lets it make directories, receive snapshots and write checkpoints. Returns the index of a spare.
fn use_the_new_version(cluster: &mut Cluster) -> usize {
    let mut client = cluster.nodes[1].client();
    for line in [
        "CONFIG SET timeout 3600",
        "ACL SETUSER worker on >secret ~* +@all -@dangerous",
        "SELECT 2",
        "SET gone 1",
        "FLUSHDB",
        "SELECT 0",
    ] {
        assert_eq!(client.run(line), Reply::OK, "{line}");
    }
    // A job whose worker has failed, and one that a worker holds.
    client.run("RPUSH jobs one two");
    cluster.nodes[0].client().run("BLPOP jobs 0");
    client.run("BLPOP jobs 0");
    wait_for_checkpoints(cluster);
    let lost = lose_disk(&mut cluster.nodes[2]);
    cluster.nodes[2].set("--replaces-disk", &lost);
    start(&mut cluster.nodes[2], CORACLE);
    let spare = cluster.add_node();
    start(&mut cluster.nodes[spare], CORACLE);
    wait_until_healthy(cluster);
    assert!(info(&mut cluster.nodes[2].client(), "coracle_snapshots_installed") > 0);
    write(&cluster.nodes[spare], 4);
    wait_for_checkpoints(cluster);
    spare
}

/// Three on each core, after which no start reads an earlier one.
fn wait_for_checkpoints(cluster: &Cluster) {
    let bulk = "b".repeat(1 << 20);
    for node in &cluster.nodes[..3] {
        let count = || info(&mut node.client(), "coracle_checkpoints");
        let enough = count() + 6;
        wait_until("there are new checkpoints", || {
            for key in Cluster::keys("bulk", 16) {
                assert_eq!(node.client().call(&["SET", &key, &bulk]).expect("a reply"), Reply::OK);
            }
            count() >= enough
        });
    }
}

/// An earlier version ignores the variable.
fn start(node: &mut Node, program: &str) {
    let mut command = Command::new(program);
    command.env_clear().env("CORACLE_UPGRADE", "manual");
    node.start_by(command);
}

fn replace(cluster: &mut Cluster, at: usize, program: &str) {
    if cluster.nodes[at].is_running() {
        assert!(cluster.nodes[at].terminate().success());
    }
    start(&mut cluster.nodes[at], program);
    wait_until_healthy(cluster);
}

fn wait_until_healthy(cluster: &mut Cluster) {
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        let is_ok = || node.client().info::<String>("coracle_health") == "ok";
        wait_until("it is healthy", || is_ok() && node.configuration().number > 0);
    }
}

fn write(node: &Node, round: usize) {
    for database in DATABASES {
        let mut client = node.client();
        client.run(&format!("SELECT {database}"));
        for line in WRITES {
            let word = |word: &str| match word.strip_prefix('*') {
                Some(bytes) => "w".repeat(bytes.parse().expect("a number")),
                None => word.replace('%', &round.to_string()),
            };
            let reply = client.call(&Vec::from_iter(line.split(' ').map(word))).expect("a reply");
            assert!(!matches!(reply, Reply::Error(_)), "{line}: {}", text(&reply));
        }
    }
}

/// The value and the expiry of each key.
fn contents(node: &Node) -> BTreeMap<(u32, String), (Reply, i64)> {
    let mut all = BTreeMap::new();
    for database in DATABASES {
        let mut client: Client = node.client();
        client.run(&format!("SELECT {database}"));
        for key in words(&client.run("KEYS *")).split(' ') {
            let read = match &*text(&client.run(&format!("TYPE {key}"))) {
                "string" => format!("GET {key}"),
                "hash" => format!("HGETALL {key}"),
                "list" => format!("LRANGE {key} 0 -1"),
                "set" => format!("SORT_RO {key} ALPHA"),
                "zset" => format!("ZRANGE {key} 0 -1 WITHSCORES"),
                _ => format!("XINFO STREAM {key} FULL"),
            };
            let [value, expiry] = [read, format!("PEXPIRETIME {key}")].map(|it| client.run(&it));
            assert!(!matches!(value, Reply::Error(_)), "{key}: {}", text(&value));
            let Reply::Integer(expiry_ms) = expiry else { panic!("{key}: {expiry:?}") };
            all.insert((database, key.to_owned()), (value, expiry_ms));
        }
    }
    assert!(all.len() > 100, "{:?}", all.keys());
    all
}
