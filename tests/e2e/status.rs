//! What a node tells of the cluster and of itself, and that it never waits for whoever is told.

use std::time::{Duration, Instant};

use coracle_engine::Reply;

use crate::common::client::{Client, text};
use crate::common::stored::info;
use crate::common::{Cluster, Node, Options, alone, is_too_slow, wait_until, wait_within};

/// How long a node with a log that nobody reads may take to stop.
const STOP_MAX: Duration = Duration::from_secs(10);

/// A node that has lost the others counts no leaders, and its log tells so in one line. A start and
/// a failover are no reason for that.
#[test]
fn a_node_that_is_left_alone_says_so() {
    let _alone = alone();
    let mut cluster = Cluster::start(&Options::default());
    cluster.nodes[2].kill();
    cluster.wait_until_ready();
    cluster.nodes[1].kill();
    let mut client = cluster.nodes[0].client();
    for line in ["coracle_groups_with_leader", "coracle_groups_with_preferred_leader"] {
        wait_until(&format!("{line} is 0"), || client.info_line(line).expect("a reply") == "0");
    }
    assert_eq!(info(&mut client, "coracle_groups_leaderless"), 4);
    let told = text(&client.run("CLUSTER INFO"));
    assert!(told.contains("cluster_state:fail") && told.contains("cluster_slots_ok:0"), "{told}");
    let warning = "groups without a leader serve nothing";
    cluster.nodes[0].log_with(warning);
    cluster.nodes[1].start();
    cluster.nodes[2].start();
    let log = cluster.nodes[0].log_with("all groups have a leader again");
    assert_eq!(log.matches(warning).count(), 1, "{log}");
}

/// Peers may be given by name, and one whose name leads nowhere holds up nobody. Nor does a
/// terminal that is closed.
#[test]
fn a_peer_that_cannot_be_found_is_only_away() {
    let mut cluster = Cluster::prepare(&Options::default());
    cluster.nodes[0].look_for(2, "localhost");
    // No label is that long, so no name service is asked.
    cluster.nodes[0].look_for(3, &"x".repeat(64));
    cluster.nodes[0].start();
    cluster.nodes[1].start();
    cluster.wait_until_ready();
    assert_eq!(cluster.nodes[0].client().run("SET key value"), Reply::OK);
    cluster.nodes[0].log_with("cannot look up the host of a peer");
    cluster.nodes[0].hang_up();
    assert_eq!(cluster.nodes[0].terminate().code(), Some(0), "in order, by the signal after it");
}

/// Whether `CLUSTER NODES` of one node says that it is connected to the other.
fn is_connected(from: &Node, to: &Node) -> bool {
    let nodes = text(&from.client().run("CLUSTER NODES"));
    let address = format!(":{}@", to.ports.core);
    let line = nodes.lines().find(|line| line.contains(&address)).expect("all are listed");
    line.split(' ').nth(7) == Some("connected")
}

/// Whoever is killed or stands still is shown as gone, and soon as back, also by a node that has
/// nothing to tell it: both only follow.
#[test]
fn a_node_that_is_gone_is_shown() {
    let _alone = alone();
    let flags = vec!["--raft-leaders".to_owned(), "1".to_owned()];
    let mut cluster = Cluster::start(&Options { flags, ..Options::default() });
    let shown = |cluster: &Cluster, as_there: bool| {
        let (from, to) = (&cluster.nodes[1], &cluster.nodes[2]);
        wait_until(&format!("shown as there: {as_there}"), || is_connected(from, to) == as_there);
        let line = format!("port={},reachable={}", to.ports.plain, u8::from(as_there));
        wait_until(&line, || text(&from.client().run("INFO cluster")).contains(&line));
    };
    shown(&cluster, true);
    cluster.nodes[2].kill();
    shown(&cluster, false);
    cluster.nodes[2].start();
    shown(&cluster, true);
    cluster.nodes[2].pause();
    shown(&cluster, false);
    cluster.nodes[2].resume();
    shown(&cluster, true);
}

/// What `redis-cli --stat` and monitoring read.
#[test]
fn connections_and_commands_are_counted() {
    const CLIENTS_MAX: u64 = 8;
    let flags = vec!["--maxclients".to_owned(), CLIENTS_MAX.to_string()];
    let cluster = Cluster::start(&Options { flags, ..Options::single() });
    let mut client = cluster.nodes[0].client();
    let mut count = |name| info(&mut client, name);
    let (received, rejected) = ("total_connections_received", "rejected_connections");
    let before = count(received) + count(rejected);
    let others: Vec<_> = (0..CLIENTS_MAX).map(|_| cluster.nodes[0].client()).collect();
    wait_until("all are counted", || {
        count(received) + count(rejected) == before + CLIENTS_MAX && count(rejected) > 0
    });
    drop(others);
    let (input, output) = (count("total_net_input_bytes"), count("total_net_output_bytes"));
    wait_until("commands are counted", || {
        assert_eq!(client.run("SET key value"), Reply::OK);
        info(&mut client, "instantaneous_ops_per_sec") > 0
    });
    wait_until("they are over", || info(&mut client, "instantaneous_ops_per_sec") == 0);
    assert!(info(&mut client, "total_net_input_bytes") > input);
    assert!(info(&mut client, "total_net_output_bytes") > output);
}

/// A log that nobody reads fills the pipe, then the queue before it. From then on lines are dropped
/// and counted; neither writes nor a stop wait for them.
#[test]
fn a_log_that_nobody_reads_holds_up_nothing() {
    let _alone = alone();
    let mut cluster = Cluster::prepare(&Options::single());
    cluster.nodes[0].start_unheard();
    cluster.wait_until_ready();
    let port = cluster.nodes[0].ports.plain;
    let mut client = cluster.nodes[0].client();
    let mut dropped = 0;
    for _ in 0..2 {
        let before = dropped;
        wait_within(Duration::from_secs(120), "lines are dropped", || {
            for _ in 0..500 {
                // Each browser is worth a line.
                let mut browser = Client::connect(port).expect("the node serves");
                browser.send_raw(b"Host: example.org\r\n").expect("the kernel takes it");
            }
            assert_eq!(client.run("SET key value"), Reply::OK);
            dropped = info(&mut client, "coracle_log_lines_dropped");
            dropped > before
        });
    }
    let stopping = Instant::now();
    assert_eq!(cluster.nodes[0].terminate().code(), Some(0));
    assert!(!is_too_slow(stopping.elapsed(), STOP_MAX), "{:?}", stopping.elapsed());
}

/// `INFO` shows each stage of a write at its leader, and the log's writes on the others too.
#[test]
fn info_shows_where_the_time_of_a_write_goes() {
    let cluster = Cluster::start(&Options::default());
    let median = |client: &mut Client, name: &str| {
        let (all, start) =
            (text(&client.run("INFO latencystats")), format!("coracle_usec_{name}:"));
        let line = all.lines().find_map(|line| line.strip_prefix(&start))?;
        let (p50, p99) = line.strip_prefix("p50=")?.split_once(",p99=")?;
        let (p50, p99): (u32, u32) = (p50.parse().ok()?, p99.parse().ok()?);
        assert!(p50 <= p99, "{all}");
        Some(p50)
    };
    let mut clients: Vec<_> = cluster.nodes.iter().map(Node::client).collect();
    assert_eq!(median(&mut clients[0], "write_total"), None, "nothing was written");
    // Through every node, because only the leader times it.
    let mut timed = None;
    wait_until("a write is timed", || {
        clients.iter_mut().for_each(|client| drop(client.run("SET timed 1")));
        timed = clients.iter_mut().position(|client| median(client, "write_total").is_some());
        timed.is_some()
    });
    let client = &mut clients[timed.expect("it was waited for")];
    for stage in ["batch", "disk", "replicas", "apply", "reply"] {
        assert!(median(client, &format!("write_{stage}")).is_some(), "{stage}");
    }
    assert!(median(client, "write_disk") > Some(0));
    for client in &mut clients {
        wait_until("the log and the loop are timed", || {
            median(client, "log_write").is_some() && median(client, "wake_up").is_some()
        });
    }
}
