//! Administrative commands that treat the whole cluster as one server.

mod audit;
mod clients;
mod monitor;
mod settings;

use crate::common::client::{Client, words};
use crate::common::{Cluster, Node, Options};

/// Starts a node with the `PLANTED_BUG` of the test's own environment, if there is one.
fn start_node(node: &mut Node) {
    node.start_with(&[("PLANTED_BUG", &std::env::var("PLANTED_BUG").unwrap_or_default())]);
}

/// Three nodes of two cores, at the newest feature level.
fn start(flags: &[&str]) -> Cluster {
    let flags = flags.iter().map(|&flag| flag.to_owned()).collect();
    let mut cluster = Cluster::prepare(&Options { cores: 2, flags, ..Options::default() });
    cluster.nodes.iter_mut().for_each(start_node);
    cluster.wait_until_ready();
    cluster.nodes.iter_mut().for_each(|node| node.wait_for_configuration(1));
    cluster
}

/// Sends commands, which semicolons separate, in one write.
fn send(client: &mut Client, lines: &str) {
    client.send_raw((lines.replace("; ", "\r\n") + "\r\n").as_bytes()).expect("send");
}

/// The next replies, separated by semicolons.
fn replies(client: &mut Client, count: usize) -> String {
    (0..count).map(|_| words(&client.reply().expect("a reply"))).collect::<Vec<_>>().join("; ")
}

/// Sends a pipeline, and returns one reply for each command.
fn run(client: &mut Client, lines: &str) -> String {
    send(client, lines);
    replies(client, lines.split("; ").count())
}
