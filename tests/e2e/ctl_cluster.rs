//! `coracle ctl` on a running cluster: what it shows, what it changes, and what it refuses.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use coracle_control::{Change, Node, Policy};
use coracle_engine::Reply;
use serde_json::{Value, json};

use crate::common;
use crate::common::client::{Client, bulk};
use crate::common::{CORACLE, Cluster, Options, wait_until};

/// `coracle ctl` with the plain port of one node.
pub(crate) struct Ctl(pub(crate) u16);

impl Ctl {
    fn spawn(&self, line: &str) -> Child {
        let mut command = Command::new(CORACLE);
        command.env_clear().arg("ctl").args(line.split_whitespace());
        command.args(["--endpoints", &format!("127.0.0.1:{}", self.0)]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("start coracle")
    }

    pub(crate) fn run(&self, line: &str, code: i32) -> String {
        finish(self.spawn(line), code)
    }

    pub(crate) fn succeeds(&self, line: &str) -> bool {
        self.spawn(line).wait_with_output().expect("it ends").status.success()
    }

    pub(crate) fn says(&self, line: &str, code: i32, want: &str) {
        let text = self.run(line, code);
        assert!(text.contains(want), "{line}: '{want}' is not in\n{text}");
        if code != 2 {
            assert_fits(&text);
        }
    }

    /// While a leader hands over, its shard has none, and `status` says that nothing may fail.
    pub(crate) fn wait_for_status(&self, want: &str) {
        wait_until(want, || {
            let text = self.run("status", 0);
            let is_said = text.contains(want);
            if is_said {
                assert_fits(&text);
            }
            is_said
        });
    }

    pub(crate) fn json(&self, line: &str) -> Value {
        let text = self.run(&format!("{line} -o json"), 0);
        serde_json::from_str(&text).expect(&text)
    }

    pub(crate) fn settle(&self, line: &str) -> Value {
        self.json(&format!("{line} --wait --timeout 90"))
    }
}

fn assert_fits(text: &str) {
    assert!(text.lines().all(|line| line.len() <= 80), "too wide:\n{text}");
}

fn finish(child: Child, code: i32) -> String {
    let output = child.wait_with_output().expect("it ends");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

fn with_spares(options: &Options, spares: usize) -> (Cluster, Ctl) {
    let mut cluster = Cluster::start(options);
    if options.nodes == 1 {
        cluster.forbid_founding();
    }
    for _ in 0..spares {
        let at = cluster.add_node();
        cluster.nodes[at].start();
        wait_until("it has joined", || Client::connect(cluster.nodes[at].ports.plain).is_ok());
    }
    let ctl = Ctl(cluster.nodes[0].ports.plain);
    ctl.settle("status");
    (cluster, ctl)
}

#[test]
fn no_cluster_grows_around_a_node_that_would_found_another() {
    const WARNING: &str = "warning: node 1 would found a second cluster";
    let mut cluster = Cluster::start(&Options::single());
    let ctl = Ctl(cluster.nodes[0].ports.plain);
    assert!(!ctl.run("status", 0).contains(WARNING), "a single node needs no setting");
    // As an earlier release would have let it.
    cluster.change(&Change::Policy(Policy::Auto { timeout_seconds: 300 }));
    cluster.join(1);
    cluster.nodes[0].log_with("the auto policy adds no node until node 1 has `allow_founding");
    ctl.run("policy manual", 0);
    let init = format!("init --endpoints {}", cluster.nodes[1].endpoint());
    for line in ["node add 2", "node add 2 --plan", "join 2=2", "policy auto", &init] {
        ctl.says(line, 1, "founding is still allowed on node 1");
    }
    ctl.says("node add 2", 1, " allow_founding = false\n");
    assert_eq!(ctl.json("query")["sets"], json!({"1": [1]}));

    ctl.says(&format!("{init} --accept-founding"), 0, "ready, with 2 nodes");
    ctl.says("status", 0, WARNING);
    assert_eq!(ctl.json("status")["unguarded_founders"], json!([1]));
    cluster.forbid_founding();
    cluster.join(1);
    ctl.settle("node add 3");
    assert!(!ctl.run("status", 0).contains("would found"));

    // Any member may lose the setting that has guarded it.
    cluster.nodes[2].kill();
    cluster.nodes[2].unset("--join");
    cluster.nodes[2].start();
    cluster.nodes[2].log_with("this node would found a second cluster");
    ctl.wait_for_status("warning: node 3 would found a second cluster");
}

#[test]
fn sets_join_and_leave_as_planned() {
    let (mut cluster, ctl) = with_spares(&Options { groups: 10, ..Options::default() }, 3);
    let (keys, value) = (Cluster::keys("k", 50), "v".repeat(500));
    let mut client = cluster.nodes[0].client();
    keys.iter().for_each(|key| assert_eq!(client.run(&format!("SET {key} {value}")), Reply::OK));
    let before = ctl.json("query");
    assert_eq!(
        (&before["shards"], &before["sets"]),
        (&json!(vec![1; 10]), &json!({"1": [1, 2, 3]}))
    );
    assert_eq!(before["nodes"]["4"]["port"], cluster.nodes[3].ports.plain);
    assert_eq!(ctl.json("query 0")["shards"], json!([]));

    ctl.says("join 2=4,5,6 --plan", 0, "5 shards to move");
    let plan = ctl.json("JOIN 2=4,5,6 --PLAN");
    let [a, b, c] = [3, 4, 5].map(|at| cluster.nodes[at].ports.plain);
    for nodes in ["4,5,6".to_owned(), format!(":{a},localhost:{b},127.0.0.1:{c}")] {
        assert_eq!(ctl.json(&format!("join 2 {nodes} --plan"))["moves"], plan["moves"]);
    }
    assert_eq!(ctl.json("query"), before);
    let done = ctl.settle(&format!("join 2=4,5,6 --expect {}", plan["config"]));
    assert_eq!(done["moves"], plan["moves"]);
    ctl.settle("move 0 2");
    ctl.says("Query", 0, "2 1 1 1 1 2 2 2 2 2\n");
    ctl.says("unpin 0", 0, "shard 0: unpinned");
    assert_eq!(ctl.json(&format!("query {}", before["config"])), before);
    ctl.says("digest", 0, "10 groups, 0 with different replicas, 0 replicas without");

    ctl.says("leave 1", 0, "node 1: active -> spare");
    wait_until("nothing moves", || ctl.json("status")["moving"] == 0);
    cluster.nodes[..3].iter_mut().for_each(|node| assert!(node.terminate().success()));
    let ctl = Ctl(cluster.nodes[3].ports.plain);
    assert_eq!(ctl.settle("status")["unhealthy"], 0);
    ctl.says("digest", 0, "10 groups, 0 with different replicas, 0 replicas without");
    let mut client = cluster.nodes[3].client();
    keys.iter().for_each(|key| assert_eq!(client.run(&format!("GET {key}")), bulk(&value)));
}

#[test]
fn every_change_has_a_plan_that_changes_nothing() {
    let (_cluster, ctl) = with_spares(&Options { groups: 6, ..Options::single() }, 3);
    let planned = |line: &str| {
        let before = ctl.json("query");
        let plan = ctl.json(&format!("{line} --plan"));
        assert_eq!(ctl.json("query"), before, "{line}");
        assert_eq!(ctl.settle(line)["moves"], plan["moves"], "{line}");
        assert_ne!(ctl.json("query"), before, "{line}");
    };
    ["node add 2", "node replace 2 3", "node drain 3", "node remove 3"]
        .into_iter()
        .for_each(planned);
    ["join 8=4 9=1,4", "move 0 8", "unpin 0", "leave 8", "policy auto"]
        .into_iter()
        .for_each(planned);
}

#[test]
fn nodes_come_and_go_and_leave_sound_directories() {
    let flags = ["--checkpoint-period", "1"].map(str::to_owned).to_vec();
    let (mut cluster, ctl) = with_spares(&Options { cores: 2, flags, ..Options::default() }, 2);
    let mut client = cluster.nodes[0].client();
    for key in Cluster::keys("k", 50) {
        assert_eq!(client.call(&["SET", &key, &"v".repeat(500)]).expect("reply"), Reply::OK);
    }
    ctl.settle("node add 4");
    assert_eq!(ctl.json("status")["nodes"]["4"]["replicas"], 3);
    cluster.nodes[1].kill();
    wait_until("it shows", || ctl.json("status")["unhealthy"] == 4);
    ctl.says("status", 0, "node 2 is down");
    ctl.settle("status");
    ctl.settle("node replace 2 5");
    ctl.settle("node drain 1");
    assert_eq!(ctl.json("status")["nodes"]["1"]["replicas"], 0);
    // Through the very node that goes.
    ctl.settle("node remove 1");
    assert_eq!(cluster.nodes[0].wait_for_exit().code(), Some(7));
    Ctl(cluster.nodes[2].ports.plain).says("query", 0, "removed: nodes 1,2");

    cluster.nodes.iter_mut().for_each(common::Node::kill);
    for node in &cluster.nodes {
        for command in [&["check"][..], &["wal", "verify"], &["wal", "dump"]] {
            let output =
                Command::new(CORACLE).arg("ctl").args(command).arg(&node.data_dir).output();
            assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{command:?}: {output:?}");
        }
    }
}

#[test]
fn bad_input_is_explained_and_changes_nothing() {
    let (mut cluster, ctl) = with_spares(&Options::default(), 1);
    cluster.nodes[3].kill();
    let before = ctl.json("query");
    for (line, code, want) in [
        ("query 99", 1, "there is no configuration 99"),
        ("join 2", 2, "as in 2=4,5,6"),
        ("join 2=1 2=3", 1, "2 is named twice"),
        ("join 1=2", 1, "set 1 exists already"),
        ("join 2 :1", 1, "there is no node at :1"),
        ("join 2=1,2,9", 1, "there is no node 9"),
        ("join 2=3,4", 1, "set 2 has no majority of live nodes"),
        ("leave 7", 1, "there is no set 7"),
        ("leave 1", 1, "last replicas"),
        ("move 4 1", 1, "there is no shard 4"),
        ("move 0 1 --expect 1", 1, "changed in the meantime"),
        ("unpin 0", 1, "not pinned"),
        ("node add 4", 1, "node 4 is down"),
        ("node remove 1,2 3", 1, "last replicas"),
        ("node drain 1 --plan", 0, "one failure stops shards 0-3"),
        ("node drain 1 --plan", 0, "one failure stops the controller"),
        ("replicas 4", 2, "must be 3, 5 or 7"),
        ("replicas --computed", 2, "<N>"),
        ("replicas 5", 1, "5 replicas need 5 active data nodes"),
        ("replicas 3", 0, "nothing was changed"),
        ("policy auto 1", 1, "too short"),
        ("policy manual", 0, "nothing was changed"),
    ] {
        ctl.says(line, code, want);
    }
    assert_eq!(ctl.json("query"), before);
    Ctl(cluster.nodes[3].ports.plain).says("status", 3, "nobody listens there");

    // A move that cannot end says why, and can be taken back.
    ctl.says("join 2=1,2,4", 0, "warning: node 4 is down");
    wait_until("it shows", || ctl.run("status", 0).contains("the move waits for node 4"));
    ctl.says("status --wait --timeout 1", 1, "2 shards moving");
    ctl.settle("leave 2");

    cluster.nodes[1..].iter_mut().for_each(common::Node::kill);
    wait_until("it shows", || ctl.run("status", 0).contains("shards 0-3: no majority"));
    ctl.says("query", 0, "warning: the controller does not answer");
    assert!(ctl.run("move 0 1", 1).contains("the controller does not answer"));
}

#[test]
fn digest_notices_shards_whose_replicas_are_all_down() {
    let (mut cluster, ctl) = with_spares(&Options::single(), 1);
    ctl.settle("join 2=2");
    cluster.nodes[1].kill();
    ctl.says("digest --timeout 5", 1, "4 groups, 0 with different replicas, 2 replicas without");
}

#[test]
fn the_prompt_goes_on_after_errors_and_a_watch_ends_with_its_reader() {
    let (mut cluster, ctl) = with_spares(&Options::single(), 0);
    let mut prompt = ctl.spawn("");
    let lines = b"HELP\nqeury\nleave 5\n\nPOLICY Auto 9\nquery\nstatus -o json\nEXIT\nmove 0 1\n";
    prompt.stdin.take().expect("a pipe").write_all(lines).expect("it reads");
    let text = finish(prompt, 1);
    for want in ["unpin", "'qeury'", "no set 5", "policy auto (9 s)", "\"moving\""] {
        assert!(text.contains(want), "'{want}' is not in\n{text}");
    }
    // The node follows the new policy a moment after it is stored.
    cluster.nodes[0].wait_for_configuration(2);
    let newest = cluster.settle().number;
    let mut watch = ctl.spawn("status --watch -o json");
    let frames = BufReader::new(watch.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    let number = |line: String| serde_json::from_str::<Value>(&line).expect(&line)["config"].take();
    assert_eq!(frames.take(2).map(number).collect::<Vec<_>>(), [newest; 2]);
    finish(watch, 0);
}

/// Node 1 answers clients, but looks for its peers at ports where nobody listens.
#[test]
fn a_node_that_is_cut_off_does_not_hide_the_controller() {
    let (mut cluster, ctl) = with_spares(&Options::default(), 0);
    cluster.nodes[0].wait_for_configuration(1);
    cluster.nodes.iter_mut().for_each(common::Node::kill);
    let ports = [cluster.nodes[0].ports, cluster.free_ports(), cluster.free_ports()];
    cluster.nodes[0].set_node_addresses(&[ports[0].of(1), ports[1].of(2), ports[2].of(3)]);
    cluster.nodes.iter_mut().for_each(common::Node::start);
    cluster.nodes[0].wait_for_configuration(1);
    ctl.run("status --wait --timeout 30", 0);
    ctl.says("node drain 1", 0, "configuration 2 is stored");
}

/// Node 1 looks for node 2 at a port where nobody listens. Both reach node 3.
#[test]
fn status_shows_a_broken_link() {
    let (mut cluster, ctl) = with_spares(&Options::default(), 0);
    cluster.nodes.iter_mut().for_each(|node| node.wait_for_configuration(1));
    wait_until("all is well", || ctl.json("status")["unhealthy"] == 0);
    assert_eq!(ctl.json("status")["broken_links"], json!([]));
    cluster.nodes[0].kill();
    let ports = [cluster.nodes[0].ports, cluster.free_ports(), cluster.nodes[2].ports];
    cluster.nodes[0].set_node_addresses(&[ports[0].of(1), ports[1].of(2), ports[2].of(3)]);
    cluster.nodes[0].start();
    let ctl = Ctl(cluster.nodes[2].ports.plain);
    wait_until("it shows", || {
        let status = ctl.json("status");
        status["broken_links"] == json!([[1, 2]]) && status["unhealthy"] == 5
    });
    ctl.says("status", 0, "the link between nodes 1 and 2 is broken");
    ctl.says("status", 0, "3 of 3 nodes up, 4 shards, 0 moving, 4 unhealthy");
}

#[test]
fn status_waits_for_a_cluster_that_does_not_run_yet() {
    let mut cluster = Cluster::prepare(&Options::single());
    let ctl = Ctl(cluster.nodes[0].ports.plain);
    ctl.says("status --wait --timeout 1", 3, "nobody listens there");
    let mut waiting = ctl.spawn("status --wait --timeout 60");
    let mut told = String::new();
    BufReader::new(waiting.stderr.as_mut().expect("a pipe")).read_line(&mut told).expect("a line");
    assert!(told.contains("still waiting"), "{told}");
    cluster.nodes[0].start();
    assert!(finish(waiting, 0).contains("1 of 1 node up"));
}

/// `ctl` asks all nodes between reading a configuration and storing the next. Here the test holds
/// the port of one, and stores another configuration meanwhile.
#[test]
fn a_change_is_repeated_only_after_the_clusters_own_follow_up() {
    let (mut cluster, ctl) = with_spares(&Options::single(), 1);
    cluster.nodes[1].kill();
    let node = cluster.configuration().nodes[&2].clone();
    let same = Change::Readdress { id: 2, node: node.clone() };
    let moved = Change::Readdress { id: 2, node: Node { host: "localhost".into(), ..node } };
    for (line, between, code, want) in [
        ("policy auto 900", &same, 0, "is stored"),
        ("policy auto 700", &moved, 0, "is stored"),
        ("policy auto 800", &Change::Policy(Policy::Manual), 1, "somebody else"),
        ("move 0 1 --expect N", &same, 1, "changed in the meantime"),
    ] {
        let mut listener = None;
        wait_until("the port is free", || {
            listener = TcpListener::bind(("127.0.0.1", cluster.nodes[1].ports.core)).ok();
            listener.is_some()
        });
        let change = ctl.spawn(&line.replace('N', &cluster.configuration().number.to_string()));
        let asked = listener.expect("just seen").accept().expect("ctl asks");
        cluster.change(between);
        drop(asked);
        let text = finish(change, code);
        assert!(text.contains(want), "{line}: {text}");
        ctl.settle("status");
    }
}

/// The keys need more than the whole node has.
#[test]
fn a_node_with_too_little_memory_is_refused() {
    let (mut cluster, ctl) = with_spares(&Options::single(), 0);
    let keys = Cluster::keys(&format!("{{tag}}{}", "k".repeat(4000)), 17_000);
    common::stored::write(&mut cluster.nodes[0].client(), &keys, 0, 1);
    let small = cluster.add_node();
    cluster.nodes[small].set("--maxmemory", "64MiB");
    cluster.nodes[small].start();
    cluster.nodes[small].wait_for_configuration(2);
    let before = ctl.json("query");
    for line in ["node add 2", "node replace 1 2"] {
        ctl.says(line, 1, "node 2 has too little memory");
    }
    assert_eq!(ctl.json("query"), before);
}
