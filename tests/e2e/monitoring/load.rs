//! Where the load is: `ctl top`, `KV.HOTKEYS`, `KV.QUEUES`, and the history of a node.

use std::fs;
use std::sync::Arc;
use std::thread;

use coracle_server::HistoryPoint;
use serde_json::json;

use super::start;
use crate::common::client::{Client, text, words};
use crate::common::http::get;
use crate::common::{Cluster, Options, wait_until};
use crate::ctl_cluster::Ctl;

#[test]
fn top_names_the_hot_key_and_its_shard_and_keys_stay_text() {
    let (mut cluster, ports) = start(&Options { cores: 2, ..Options::default() });
    cluster.settle();
    let ctl = Ctl(cluster.nodes[0].ports.plain);
    let (mut client, running) = (cluster.nodes[1].client(), Arc::new(()));
    let is_wanted = Arc::downgrade(&running);
    let load = thread::spawn(move || {
        for round in (0..).take_while(|_| is_wanted.strong_count() > 0) {
            (0..8).for_each(|_| client.send(&[&b"GET"[..], b"{a}\x1b[2J\xff"]).expect("sent"));
            client.send(&["INCR", "{a}visits"]).expect("sent");
            client.send(&["GET", &format!("cold{round}")]).expect("sent");
            (0..10).for_each(|_| _ = client.reply().expect("a reply"));
        }
    });
    let mut top = json!(null);
    wait_until("both keys stand out", || {
        top = ctl.json("top --limit 2 --interval 0.5");
        top["keys"][1]["key"] == "{a}visits"
            && top["shards"][0]["entries_per_second"].as_u64() > Some(0)
    });
    let (hottest, cores) = (&top["keys"][0], top["cores"].as_array().expect("a list"));
    assert_eq!(hottest["key"], r"{a}\x1b[2J\xff", "{top:#}");
    assert_eq!([&hottest["writes_per_second"], &top["keys"][1]["reads_per_second"]], [0, 0]);
    assert_eq!(
        [&hottest["shard"], &top["shards"][0]["shard"], &top["shards"][0]["core"]],
        [3, 3, 1]
    );
    let serving = cores.iter().max_by_key(|core| core["commands_per_second"].as_u64());
    assert_eq!((cores.len(), &serving.expect("one")["node"]), (6, &json!(2)), "{top:#}");
    ctl.says("top --interval 100ms", 0, r"{a}\x1b[2J\xff");
    ctl.says("top --interval 0", 2, "0.1 to 3600 seconds");
    assert!(!get(ports[1], "/metrics").expect("an answer").body.contains("visits"));
    drop(running);
    load.join().expect("it only sends");

    cluster.nodes[2].kill();
    let top = ctl.json("top --interval 0.1");
    assert_eq!(
        (&top["missing"], &top["keys_error"]),
        (&json!({ "3": "does not answer" }), &json!(null))
    );
}

#[test]
fn hot_keys_and_queues_cover_all_kinds_of_commands_and_need_the_right_to_all_keys() {
    let (options, _secret) = Options { cores: 2, ..Options::single() }.with_peer_secret();
    let cluster = Cluster::start(&options);
    cluster.settle();
    let [mut client, mut worker] = [(); 2].map(|()| cluster.nodes[0].client());
    let lines = "SELECT 3,WATCH watched,MULTI,INCR queued,EXEC,EVAL_RO return 1 declared,SCAN 0,\
                 RPUSH jobs 1 2,BLMOVE jobs running LEFT LEFT 0,CLIENT NO-TOUCH ON,GET untouched";
    lines.split(',').for_each(|line| _ = client.run(line));
    let hot = words(&client.run("KV.HOTKEYS"));
    let mut keys: Vec<_> = hot.split(' ').skip(1).step_by(14).collect();
    keys.sort_unstable();
    assert_eq!(keys, ["declared", "jobs", "queued", "running"], "{hot}");
    assert!(words(&client.run("kv.hotkeys count 1")).starts_with("key jobs database 3 shard "));
    worker.send(&["BLPOP", "mail", "0"]).expect("sent");
    let want = "key mail database 0 waiting 1 idle 0 key jobs database 3 waiting 0 idle ";
    wait_until("both are listed", || words(&client.run("KV.QUEUES")).starts_with(want));
    assert!(!words(&client.run("KV.QUEUES")).contains("running"));
    for (line, want) in [
        ("KV.HOTKEYS COUNT -1", "ERR syntax error; KV.HOTKEYS takes COUNT"),
        ("KV.QUEUES 5", "ERR syntax error; KV.QUEUES takes COUNT"),
        ("MULTI", "OK"),
        ("KV.HOTKEYS", "ERR "),
        ("EXEC", "EXECABORT"),
        ("ACL SETUSER some on nopass +@all ~j*", "OK"),
        ("ACL SETUSER all on nopass +@read %R~*", "OK"),
        ("AUTH some x", "OK"),
        ("KV.HOTKEYS", "NOPERM"),
        ("KV.QUEUES", "NOPERM"),
        ("AUTH all x", "OK"),
        ("KV.QUEUES", "key mail"),
    ] {
        let reply = words(&client.run(line));
        assert!(reply.starts_with(want), "{line}: {reply}");
    }
}

#[test]
fn a_slow_exec_names_its_commands_and_no_password() {
    let cluster = Cluster::start(&Options::single());
    cluster.settle();
    let mut client = cluster.nodes[0].client();
    assert_eq!(text(&client.run("CONFIG SET slowlog-log-slower-than 0")), "OK");
    let lines = "MULTI,GET discarded,DISCARD,MULTI,set a value,AUTH secret".split(',');
    lines.chain(["INCR b"; 20]).chain(["EXEC"]).for_each(|line| _ = client.run(line));
    let want = format!(" EXEC SET a AUTH {}... (6 more commands) ", "INCR b ".repeat(14));
    let entry = words(&client.run("SLOWLOG GET 1"));
    assert!(entry.contains(&want), "{entry}");
}

fn history(client: &mut Client, series: &str) -> HistoryPoint {
    sum(text(&client.run(&format!("KV.STATUS HISTORY {series}"))).as_bytes())
}

fn sum(lines: &[u8]) -> HistoryPoint {
    let mut sum = HistoryPoint::default();
    HistoryPoint::parse_all(lines).for_each(|point| sum.add(&point));
    sum
}

#[test]
fn a_node_records_its_history_without_visitors_and_keeps_it_over_a_crash() {
    let mut cluster = Cluster::start(&Options::default());
    cluster.settle();
    let mut client = cluster.nodes[0].client();
    (0..50).for_each(|_| assert_eq!(text(&client.run("SET k v")), "OK"));
    let writes = |it: &HistoryPoint| it.commands.get("write").map(|it| it.iter().sum::<u64>());
    wait_until("they are recorded", || writes(&history(&mut client, "recent")) == Some(50));
    cluster.nodes[2].kill();
    let node = &mut cluster.nodes[0];
    let file = node.data_dir.join("history.jsonl");
    wait_until("the loss is saved", || sum(&fs::read(&file).unwrap_or_default()).lost.contains(&3));
    node.kill();
    node.start();
    node.wait_for_configuration(1);
    let mut client = node.client();
    wait_until("the file is read", || writes(&history(&mut client, "DAY")) == Some(50));
    wait_until("so is the other", || writes(&history(&mut client, "RECENT")) == Some(50));
    let day = history(&mut client, "DAY 0");
    assert!(day.has_started && day.lost.contains(&3) && day.core_cpu_ms.len() == 1, "{day:?}");
    assert!(![day.elections, day.cpu_ms, day.memory_bytes, day.disk_bytes].contains(&0), "{day:?}");
    assert_eq!(text(&client.run(&format!("KV.STATUS HISTORY DAY {}", i64::MAX))), "");
    assert!(text(&client.run("KV.STATUS HISTORY WEEK")).starts_with("ERR syntax error"));
}
