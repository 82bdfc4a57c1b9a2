//! What monitoring and provisioning tools ask of a Redis server.

use std::process::Command;
use std::time::{Duration, Instant};

use coracle_engine::Reply;

use crate::common::client::{bulk, text};
use crate::common::process::succeed;
use crate::common::{CORACLE, Cluster, Options, PATIENCE, wait_until};

/// Two cores, so that a new connection may be served by another one.
fn node() -> Cluster {
    Cluster::start(&Options { cores: 2, ..Options::single() })
}

#[test]
fn encoding_thresholds_are_validated_and_read_back_under_both_names() {
    let cluster = node();
    let run = |line: &str| cluster.nodes[0].client().run(line);
    let shows = |name: &str, value: &str| {
        assert_eq!(run(&format!("CONFIG GET {name}")), Reply::Array(vec![bulk(name), bulk(value)]));
    };
    shows("list-max-ziplist-size", "-2");
    let set = "CONFIG SET LIST-MAX-ZIPLIST-SIZE -5 hash-max-listpack-value 2Kb";
    assert_eq!(run(set), Reply::OK);
    shows("list-max-listpack-size", "-5");
    shows("hash-max-ziplist-value", "2048");
    for bad in [
        "set-max-intset-entries -1",
        "set-max-intset-entries 1k",
        "list-compress-depth 2147483648",
        "hll-sparse-max-bytes 9223372036854775807kb",
        "stream-node-max-bytes kb",
        "port 1",
    ] {
        let refusal = text(&run(&format!("CONFIG SET list-max-listpack-size 7 {bad}")));
        assert!(refusal.starts_with("ERR CONFIG SET failed"), "{bad}: {refusal}");
    }
    shows("list-max-listpack-size", "-5");
}

#[tokio::test]
async fn our_tools_find_the_cores_behind_a_standalone_port() {
    let flags = vec!["--plain-port-mode=standalone".to_owned()];
    let cluster = Cluster::start(&Options { cores: 2, flags, ..Options::single() });
    let node = &cluster.nodes[0];
    assert!(text(&node.client().run("CLUSTER SLOTS")).ends_with("cluster support disabled"));

    let _client = coracle_client::Client::connect([node.endpoint()]).await.expect("connected");
    let (second_core, start) = (format!("laddr=127.0.0.1:{}", node.ports.core + 1), Instant::now());
    while !text(&node.client().run("CLIENT LIST")).contains(&second_core) {
        assert!(start.elapsed() < PATIENCE, "the Rust client stays on the plain port");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let load = "load --cluster --seconds 0.1 --warmup 0 --connections 2 --fail-on-error --quiet";
    for line in [load, "ctl status", "ctl digest", "export all.rdb"] {
        let mut tool = Command::new(CORACLE);
        tool.args(line.split(' ')).env_clear().env("CORACLE_ENDPOINTS", node.endpoint());
        succeed(tool.current_dir(cluster.dir()));
    }
}

#[test]
fn errors_are_counted_by_their_code_until_a_reset() {
    let cluster = node();
    let mut client = cluster.nodes[0].client();
    client.run("CONFIG RESETSTAT");
    for line in ["NOSUCH", "EVALSHA 0 0", "MULTI", "SET k v", "INCR k", "EXEC"] {
        client.run(line);
    }
    let run = |line: &str| text(&cluster.nodes[0].client().run(line));
    let counts = "# Errorstats\r\nerrorstat_ERR:count=2\r\nerrorstat_NOSCRIPT:count=1\r\n";
    assert_eq!(run("INFO errorstats"), counts);
    assert!(run("INFO stats").contains("\ntotal_error_replies:3\r"));
    client.run("CONFIG RESETSTAT");
    assert_eq!(run("INFO errorstats"), "# Errorstats\r\n");
    assert!(run("INFO stats").contains("\ntotal_error_replies:0\r"));
}

/// Three replicas apply a transaction, and a coordinator fetches before it executes. Neither
/// counts.
#[test]
fn each_key_of_a_read_is_one_hit_or_one_miss_in_the_whole_cluster() {
    let cluster = Cluster::start(&Options::default());
    let sum = |name: &str| -> u64 {
        cluster.nodes.iter().map(|node| node.client().info::<u64>(name)).sum()
    };
    let mut client = cluster.nodes[0].client();
    let cases: [(&[&str], u64, u64); 7] = [
        (&["SET a 1", "INCR a", "HSET h f v", "WATCH a b", "UNWATCH", "GET a"], 1, 0),
        (&["GET b", "HLEN b"], 0, 2),
        (&["HGET h other", "GET h", "TYPE h"], 3, 0),
        (&["MGET a {a}b a"], 2, 1),
        (&["EXISTS a b c h"], 2, 2),
        (&["MULTI", "INCR a", "GET a", "TTL {a}b", "EXEC"], 1, 1),
        (&["EVAL redis.call('incr','a');redis.call('get','a');redis.call('get','b') 2 a b"], 1, 1),
    ];
    let mut want = (0, 0);
    for (lines, hits, misses) in cases {
        lines.iter().for_each(|line| drop(client.run(line)));
        want = (want.0 + hits, want.1 + misses);
        let counts = || (sum("keyspace_hits"), sum("keyspace_misses"));
        // Other cores publish their counts with the next tick.
        wait_until("the lookups are counted", || counts() >= want);
        assert_eq!(counts(), want, "{lines:?}");
    }
}
