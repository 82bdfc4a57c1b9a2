//! Nodes without a table of nodes: joining, waiting, and `coracle ctl init`.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::thread;

use coracle_control::NodeState;
use coracle_engine::Reply;
use serde_json::{Value, json};

use crate::common::client::{Client, bulk, text};
use crate::common::relay::Relay;
use crate::common::{CORACLE, Cluster, Node, Options, http, wait_until};

/// Nodes without a table, whose ports have room for two cores.
fn prepare(count: usize) -> Cluster {
    let mut cluster = Cluster::prepare(&Options { nodes: 0, cores: 3, ..Options::default() });
    (0..count).for_each(|_| cluster.add_node_without_table());
    cluster
}

/// Runs `coracle` in `dir`. Returns its exit status and all that it has printed.
fn run(dir: &Path, line: &str) -> (i32, String) {
    let mut command = Command::new(CORACLE);
    let output = command.env_clear().current_dir(dir).args(line.split(' ')).output().expect("run");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().expect("no signal"), text)
}

#[track_caller]
fn check(dir: &Path, line: &str, want_status: i32, part: &str) {
    let (status, text) = run(dir, line);
    assert!(status == want_status && text.contains(part), "{line}: {status}: {text}");
}

/// A line of `INFO`, once the node serves.
fn info(node: &Node, name: &str) -> String {
    let mut found = None;
    wait_until("the node serves", || {
        let reply = Client::connect(node.ports.plain).and_then(|mut it| it.call(&["INFO"]));
        found = reply.ok().and_then(|reply| coracle_dial::Info::of(&reply).get(name));
        found.is_some() && node.log().contains("ready: ")
    });
    found.expect("just seen")
}

#[test]
fn joining_nodes_get_their_id_and_counts_from_the_cluster() {
    let mut cluster = prepare(5);
    let (seed, dir) = (cluster.nodes[0].endpoint(), cluster.dir().to_owned());
    let cpus = rustix::thread::sched_getaffinity(None).expect("the CPUs of this process");
    let cpu = (0..1024).find(|&cpu| cpus.is_set(cpu)).expect("it runs on one");
    let (first, others) = cluster.nodes.split_first_mut().expect("five nodes");
    let cores = format!("{cpu},{cpu}");
    for (flag, value) in [("--cluster", "shop"), ("--cores", &cores), ("--shard-count", "4")] {
        first.set(flag, value);
    }
    first.start();
    others.iter_mut().for_each(|node| node.set("--join", &seed));
    others[0].set("--log-format", "json");
    others[..3].iter_mut().for_each(Node::start);
    let ids: Vec<_> = others[..3].iter().map(|node| info(node, "coracle_node")).collect();
    assert_eq!(BTreeSet::from_iter(&ids), ["2", "3", "4"].map(str::to_owned).iter().collect());
    for (name, want) in [("cluster", "shop"), ("cores", "2"), ("groups", "4")] {
        assert_eq!(info(&others[0], &format!("coracle_{name}")), want);
    }
    let log = others[0].log();
    let ready = log.lines().find(|line| line.contains("ready: ")).expect("it has been seen");
    assert_eq!(serde_json::from_str::<Value>(ready).expect("JSON")["node"].to_string(), ids[0]);

    // The id of a removed node is not free.
    let [two, three, four] =
        ["2", "3", "4"].map(|id| ids.iter().position(|it| it == id).expect("just compared"));
    check(&dir, &format!("ctl --endpoints {seed} node remove 4 --wait"), 0, "in effect");
    assert_eq!(others[four].wait_for_exit().code(), Some(7));
    others[3].start();
    assert_eq!(info(&others[3], "coracle_node"), "5");

    others[two].kill();
    others[two].start();
    others[three].kill();
    as_after_registration(&others[three].data_dir);
    others[three].start();
    assert_eq!([two, three].map(|at| info(&others[at], "coracle_node")), ["2", "3"]);
    assert_eq!(first.configuration().nodes.into_keys().collect::<Vec<_>>(), [1, 2, 3, 5]);
    check(&dir, &format!("ctl --endpoints {seed} init"), 0, "exists already, with 1 node");
}

/// The cluster then knows that id with another disk, which was a final refusal in the dry run.
#[test]
fn a_joining_node_whose_id_is_taken_meanwhile_gets_the_next() {
    // The dry run, and the registration.
    for request in ["ADMITS", "SET"] {
        let mut cluster = prepare(3);
        let [first, slow, fast] = &mut cluster.nodes[..] else { panic!("three nodes") };
        first.set("--shard-count", "4");
        first.start();
        assert_eq!(info(first, "coracle_node"), "1");
        let relay = Relay::start(first.ports.plain, request);
        slow.set("--join", &relay.endpoint);
        slow.start();
        relay.release_after(|| {
            fast.set("--join", &first.endpoint());
            fast.start();
            assert_eq!(info(fast, "coracle_node"), "2", "{request}");
        });
        assert_eq!(info(slow, "coracle_node"), "3", "{request}");
    }
}

/// Makes a spare's directory what a crash right after its registration leaves: no logs, and the id
/// that it had before it lost a race for that one.
fn as_after_registration(dir: &Path) {
    for path in fs::read_dir(dir).expect("a directory").map(|it| it.expect("an entry").path()) {
        if path.is_dir() {
            fs::remove_dir_all(path).expect("remove a log");
        } else if !path.ends_with("identity.json") && !path.ends_with("starts.json") {
            fs::remove_file(path).expect("remove a file");
        }
    }
    let path = dir.join("identity.json");
    let mut identity: Value =
        serde_json::from_slice(&fs::read(&path).expect("read")).expect("JSON");
    (identity["node"], identity["has_configuration"]) = (json!(2), json!(false));
    fs::write(path, identity.to_string()).expect("write");
}

#[test]
fn an_interrupted_init_is_finished_by_the_next_one() {
    let mut cluster = prepare(3);
    let dir = cluster.dir().to_owned();
    cluster.nodes.sort_by_key(|node| node.ports.plain);
    let list = cluster.nodes.iter().map(Node::endpoint).collect::<Vec<_>>().join(",");
    for node in &mut cluster.nodes {
        node.set("--join", &list);
        node.set("--shard-count", "4");
        node.start();
    }
    for node in &cluster.nodes {
        assert!(node.log_with("waits without a time limit").contains("coracle ctl init"));
    }
    let [first, second, third] = &mut cluster.nodes[..] else { panic!("three nodes") };
    let admin: u16 = first.flag("--admin-port").parse().expect("a port");
    assert_eq!(http::get(admin, "/live").expect("it answers").status, 200);
    assert_eq!([http::health(admin), http::readiness(admin)], ["waiting"; 2]);
    let refusal = text(&first.client().run("SET key value"));
    assert!(
        refusal.starts_with("CLUSTERDOWN") && refusal.contains("coracle ctl init"),
        "{refusal}"
    );
    assert!(text(&second.client().run("KV.INIT")).contains("as the first of the list"));

    // Counts are fixed for ever, so nothing is founded that a listed node could not join.
    assert_eq!(third.terminate().code(), Some(0));
    third.set("--shard-count", "8");
    third.start();
    check(&dir, &format!("ctl --endpoints {list} init"), 1, "`shard_count` is 4 on");
    third.kill();
    third.unset("--shard-count");
    third.start();

    wait_until("it founds the cluster", || first.client().run("KV.INIT") == Reply::OK);
    let admins =
        [&*first, second, third].map(|it| it.flag("--admin-port").parse().expect("a port"));
    let all_are = |word| admins.iter().all(|&port| http::readiness(port) == word);
    wait_until("all have joined", || admins.iter().all(|&port| http::health(port) == "ok"));
    assert!(all_are("founding"), "writes have one copy");
    let metrics = http::get(admin, "/metrics").expect("it answers").body;
    assert!(metrics.contains("coracle_shards_underreplicated{core=\"0\"} 4"), "{metrics}");
    // The node knows the rest of the list.
    check(&dir, &format!("ctl --endpoints {} init", second.endpoint()), 0, "ready, with 3 nodes");
    assert_eq!([&*first, second, third].map(|it| info(it, "coracle_node")), ["1", "2", "3"]);
    wait_until("all are ready", || all_are("ok"));
    assert_eq!(first.client().run("SET key value"), Reply::OK);
    first.kill();
    wait_until("the others serve", || second.client().run("GET key") == bulk("value"));

    check(&dir, &format!("ctl --endpoints {list} init"), 0, "exists already, with 3 nodes");
    first.start();
    check(&dir, &format!("ctl --endpoints {list} status --wait"), 0, "");
    wait_until("it is drained", || {
        run(&dir, &format!("ctl --endpoints {list} node drain 3")).0 == 0
    });
    wait_until("all know", || second.configuration().nodes[&3].state == NodeState::Drained);
    let (status, text) = run(&dir, &format!("ctl --endpoints {} init --json", second.endpoint()));
    let config = second.configuration().number;
    let want = json!({ "config": config, "founded": false, "added": [], "nodes": [1, 2] });
    assert_eq!((status, serde_json::from_str(&text).ok()), (0, Some(want)), "{text}");
}

/// With all that protects a cluster, and with a name in the list that is not the nodes' `host`.
#[test]
fn an_emptied_disk_founds_no_second_cluster() {
    let mut cluster = prepare(3);
    let dir = cluster.dir().to_owned();
    check(&dir, "cert ca", 0, "");
    check(&dir, "cert node localhost 127.0.0.1 --name node", 0, "");
    for name in ["password", "secret"] {
        fs::write(dir.join(name), format!("{name}-0123456789abcdef")).expect("write");
        fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o600)).expect("chmod");
    }
    let flags = "--tls-clients required --tls-peers required --tls-cert-file DIR/certs/node.crt \
                 --tls-key-file DIR/certs/node.key --tls-ca-file DIR/certs/ca.crt --shard-count 4 \
                 --requirepass-file DIR/password --peer-secret-file DIR/secret";
    let flags: Vec<_> =
        flags.split(' ').map(|it| it.replace("DIR", &dir.to_string_lossy())).collect();
    cluster.nodes.sort_by_key(|node| node.ports.plain);
    let list: Vec<_> =
        cluster.nodes.iter().map(|it| format!("localhost:{}", it.ports.plain)).collect();
    let (own, list) = (&list[0], list.join(","));
    for node in &mut cluster.nodes {
        flags.chunks(2).for_each(|pair| node.set(&pair[0], &pair[1]));
        node.set("--join", &list);
        node.start();
    }
    let login = "--cacert certs/ca.crt --requirepass-file password";
    let access = format!("--endpoints {list} {login}");
    cluster.nodes[0].log_with("waits without a time limit");
    for (flags, refusal) in [
        ("--requirepass-file password", "requires TLS"),
        ("--cacert certs/ca.crt", "NOAUTH"),
        ("--cacert certs/ca.crt --requirepass-file secret", "WRONGPASS"),
    ] {
        check(&dir, &format!("ctl init --endpoints {own} {flags}"), 1, refusal);
    }
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| check(&dir, &format!("ctl init {access}"), 0, "with 3 nodes"));
        }
    });
    check(&dir, &format!("cli {access} set key value"), 0, "ok");

    cluster.nodes.iter_mut().for_each(Node::kill);
    let (first, others) = cluster.nodes.split_first_mut().expect("three nodes");
    fs::remove_dir_all(&first.data_dir).expect("empty the disk");
    first.start();
    wait_until("it waits", || first.log().matches("waits without a time limit").count() == 2);
    check(
        &dir,
        &format!("ctl init --timeout 1 --endpoints {own} {login}"),
        1,
        "not all nodes wait",
    );
    assert!(first.is_running() && !first.data_dir.exists());

    others.iter_mut().for_each(Node::start);
    assert_eq!(first.wait_for_exit().code(), Some(5));
    let log = first.log();
    let (_, advice) = log.rsplit_once("--replaces-disk ").expect("the advice");
    first.set("--replaces-disk", advice.trim());
    first.start();
    first.log_with("all replicas are built anew");
    others[0].kill();
    wait_until("it serves", || {
        run(&dir, &format!("cli {access} get key")) == (0, "value\n".into())
    });
}
