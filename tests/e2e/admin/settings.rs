//! `CONFIG SET` stores settings once, and every node uses them.

use std::process::Command;

use super::{replies, run, send, start, start_node};
use crate::common::client::Client;
use crate::common::process::succeed;
use crate::common::{CORACLE, Cluster, Node, Options, wait_until};

const EVENTS: &str = "notify-keyspace-events";

fn value(node: &Node, name: &str) -> String {
    let mut client = None;
    wait_until("the node listens", || {
        client = Client::connect(node.ports.plain).ok();
        client.is_some()
    });
    run(&mut client.expect("it listens"), &format!("CONFIG GET {name}"))
        .replace(name, "")
        .trim()
        .to_owned()
}

fn tool(node: &Node, line: &str) -> String {
    let mut command = Command::new(CORACLE);
    succeed(command.env_clear().env("CORACLE_ENDPOINTS", node.endpoint()).args(line.split(' ')))
}

/// Finds the planted bug `concurrent-change-is-lost`.
#[test]
fn changes_through_any_node_are_in_force_on_all_when_they_are_answered() {
    let cluster = start(&["--notify-keyspace-events=Kl"]);
    let (nodes, client) = (&cluster.nodes, &mut cluster.nodes[0].client());
    let check =
        |name: &str, want| nodes.iter().for_each(|it| assert_eq!(value(it, name), want, "{name}"));
    check(EVENTS, "lK");
    check("tracking-table-max-keys", "1000000");

    let names = ["slowlog-max-len", "tracking-table-max-keys", "hash-max-ziplist-value", "timeout"];
    let mut clients: Vec<_> = nodes.iter().cycle().map(Node::client).zip(names).collect();
    for round in ["701", "702", "703"] {
        clients.iter_mut().for_each(|(it, name)| send(it, &format!("CONFIG SET {name} {round}")));
        clients.iter_mut().for_each(|(it, _)| assert_eq!(replies(it, 1), "OK"));
        names.iter().for_each(|name| check(name, round));
    }
    assert_eq!(run(client, "CONFIG SET timeout 703"), "OK");
    for bad in ["notify-keyspace-events Km", "notify-keyspace-events q", "maxmemory 1", "port 1"] {
        let refusal = run(client, &format!("CONFIG SET timeout 9 {bad}"));
        assert!(refusal.starts_with("ERR CONFIG SET failed"), "{refusal}");
    }
    assert_eq!(client.info::<u64>("coracle_settings_version"), 12, "none of these is stored");

    let lines = format!("MULTI; INCR n; CONFIG SET {EVENTS} Egx; PUBLISH c m; CONFIG GET {EVENTS}");
    run(client, &lines);
    assert_eq!(run(client, "EXEC"), format!("1 OK 0 {EVENTS} gxE"));
    check(EVENTS, "gxE");
    assert!(!tool(&nodes[1], "ctl config unset notify_keyspace_events").contains(EVENTS));
    check(EVENTS, "lK");

    assert!(tool(&nodes[1], "ctl config set timeout 1").contains("timeout \"1\""));
    assert!(client.read_to_close().is_ok(), "an idle client of another node is closed");
}

/// Finds the planted bug `restart-forgets-settings`.
#[test]
fn settings_reach_absent_nodes_and_survive_restarts_and_restores() {
    let mut cluster = start(&[]);
    cluster.nodes[2].terminate();
    let line = format!("CONFIG SET {EVENTS} nEA slowlog-log-slower-than -1");
    wait_until("it is stored", || run(&mut cluster.nodes[0].client(), &line) == "OK");
    let joining = cluster.add_node();
    for index in [2, joining] {
        start_node(&mut cluster.nodes[index]);
        wait_until("it has caught up", || value(&cluster.nodes[index], EVENTS) == "AE");
    }
    let stored = "notify-keyspace-events \"AnE\"\nslowlog-log-slower-than \"-1\"\n";
    let dir = cluster.dir().display().to_string();
    tool(&cluster.nodes[0], &format!("backup create {dir}/online"));
    cluster.nodes.iter_mut().for_each(Node::kill);
    let node = &mut cluster.nodes[0];
    tool(node, &format!("backup create {dir}/rescued --from-data {}", node.data_dir.display()));
    start_node(node);

    let new = Cluster::start(&Options::single());
    for backup in ["online", "rescued"] {
        tool(&new.nodes[0], &format!("restore {dir}/{backup}"));
        assert_eq!(tool(&new.nodes[0], "ctl config"), stored);
        tool(&new.nodes[0], &format!("ctl config unset {EVENTS}"));
    }
    let kept: String = node.client().info(&format!("coracle_stored_{EVENTS}"));
    assert_eq!(kept, "AnE", "the copy needs no majority");
}
