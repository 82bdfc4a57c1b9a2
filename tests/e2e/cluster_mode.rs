//! Which databases show a cluster. `old_data` checks that clusters of releases keep their answers.

use std::process::Command;

use coracle_control::{Change, Configuration};
use coracle_engine::Reply;

use crate::common::client::{text, words};
use crate::common::{CORACLE, Cluster, Node, Options, wait_until};

/// Whether a client of a database is told of a cluster, which must not depend on how it asks.
pub(crate) fn shows_cluster(node: &Node, database: u8) -> bool {
    let mut client = node.client();
    assert_eq!(client.run(&format!("SELECT {database}")), Reply::OK);
    let shows = text(&client.run("INFO cluster")).contains("cluster_enabled:1");
    for name in ["INFO", "NODES", "SLOTS", "SHARDS"] {
        let reply = words(&client.run(&format!("CLUSTER {name}")));
        assert_eq!(reply != "ERR This instance has cluster support disabled", shows, "{reply}");
    }
    assert!(words(&client.run("HELLO")).contains("mode standalone"));
    shows
}

/// Both outputs of a tool that must succeed, on one line. It runs in the directory of `home`.
fn run(home: &Cluster, line: &str, node: &Node) -> String {
    let mut command = Command::new(CORACLE);
    command.current_dir(home.dir()).args(line.split(' ')).env("CORACLE_ENDPOINTS", node.endpoint());
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{line}: {output:?}");
    let both = [output.stdout, output.stderr].concat();
    Vec::from_iter(String::from_utf8_lossy(&both).split_whitespace()).join(" ")
}

/// A node that answers as if an earlier version had founded its cluster.
fn like_an_old_cluster() -> Cluster {
    let mut cluster = Cluster::start(&Options::single());
    let node = &mut cluster.nodes[0];
    node.wait_for_configuration(1);
    let next = Configuration { number: 2, ..node.configuration() };
    let json = String::from_utf8(next.with_standalone_databases(false).encode()).expect("JSON");
    assert_eq!(node.client().call(&["KV.CONFIG", "SET", &json]).expect("a reply"), Reply::OK);
    node.wait_for_configuration(2);
    cluster
}

#[test]
fn a_new_cluster_shows_only_in_database_0_from_its_first_moment() {
    let check =
        |node| assert_eq!([0, 5, 100].map(|it| shows_cluster(node, it)), [true, false, false]);
    let mut cluster = Cluster::prepare(&Options { nodes: 2, ..Options::default() });
    for at in 0..2 {
        cluster.nodes[at].start();
        cluster.nodes[at].log_with("listening");
        assert!(!shows_cluster(&cluster.nodes[at], 5));
        cluster.nodes[at].kill();
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_until_ready();
    cluster.join(1);
    cluster.change(&Change::Add(vec![3]));
    cluster.settle();
    cluster.nodes.iter().for_each(check);
    let mut client = cluster.nodes[2].client();
    for (database, want) in [(5, "cluster_enabled:0"), (0, "cluster_enabled:1")] {
        client.run(&format!("SELECT {database}"));
        wait_until(want, || words(&client.run("EVAL return(redis.call('INFO')) 0")).contains(want));
    }
}

#[test]
fn a_node_that_joins_answers_as_its_cluster_does() {
    let mut cluster = like_an_old_cluster();
    cluster.join(1);
    assert!(shows_cluster(&cluster.nodes[1], 5));
}

#[test]
fn a_restore_brings_the_answer_along_and_other_loads_name_the_setting() {
    let (mut new, old) = (Cluster::start(&Options::single()), like_an_old_cluster());
    let (source, target) = (&new.nodes[0], &old.nodes[0]);
    let mut client = source.client();
    client.run("SELECT 5");
    wait_until("it is written", || client.run("SET setting volume") == Reply::OK);
    run(&old, "backup create of-old", target);
    run(&old, "backup create of-new", source);
    run(&old, "export dump.rdb", source);
    for (line, node, is_named) in [
        ("import dump.rdb --match *", source, false),
        ("import dump.rdb --match * --map-db 5:0", source, true),
        ("import dump.rdb --match *", target, true),
        ("restore of-new --match *", source, false),
        ("restore of-new --match *", target, true),
    ] {
        let told = run(&old, line, node);
        assert_eq!(told.contains("plain_port_mode = \"standalone\""), is_named, "{line}: {told}");
    }
    assert!(shows_cluster(target, 5));
    assert!(new.nodes[0].terminate().success());
    run(
        &old,
        &format!("backup create of-data --from-data {}", new.nodes[0].data_dir.display()),
        target,
    );
    for (backup, shows) in [("of-new", false), ("of-old", true), ("of-data", false)] {
        assert_eq!(target.client().run("FLUSHALL"), Reply::OK);
        run(&old, &format!("restore {backup}"), target);
        assert_eq!(shows_cluster(target, 5), shows, "{backup}");
    }
}
