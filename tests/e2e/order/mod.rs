//! On the plain port, the commands of a connection take effect in the order sent.

mod applications;
mod disconnects;
mod failures;
mod limits;
mod node_commands;

use crate::common::client::{Client, words};
use crate::common::{Cluster, Node, Options};

/// Sends inline commands, which `;` separates, in one write.
fn send(client: &mut Client, commands: &str) {
    client.send_raw(format!("{}\r\n", commands.replace(';', "\r\n")).as_bytes()).expect("sent");
}

fn replies(client: &mut Client, count: usize) -> Vec<String> {
    (0..count).map(|_| words(&client.reply().expect("a reply"))).collect()
}

fn pipeline(client: &mut Client, commands: &str) -> Vec<String> {
    send(client, commands);
    replies(client, commands.split(';').count())
}

/// Compares the replies with `want`, in which a last `*` stands for the rest of a reply.
#[track_caller]
fn check(client: &mut Client, commands: &str, want: &str) {
    let (got, want) = (pipeline(client, commands), want.split("; ").collect::<Vec<_>>());
    let fits = |(got, want): (&String, &&str)| {
        want.strip_suffix('*').map_or(got == want, |start| got.starts_with(start))
    };
    assert!(got.len() == want.len() && got.iter().zip(&want).all(fits), "{commands}: {got:?}");
}

/// The commands for each number below `count`.
fn repeat(count: usize, commands: impl Fn(usize) -> String) -> String {
    (0..count).map(commands).collect::<Vec<_>>().join(";")
}

/// A subscriber of the channel `news`.
fn subscriber(node: &Node) -> Client {
    let mut client = node.client();
    check(&mut client, "SUBSCRIBE news", "subscribe news 1");
    client
}

/// A cluster that has reached the feature level of this version.
fn start(options: &Options) -> Cluster {
    let cluster = Cluster::start(options);
    cluster.nodes.iter().for_each(|node| drop(subscriber(node).run("UNSUBSCRIBE")));
    cluster
}

#[test]
fn a_connection_can_leave_the_order_of_its_node() {
    for (order, other) in [("connection", "bucket"), ("bucket", "connection")] {
        let flags = (order == "bucket").then(|| "--pipeline-order=bucket".to_owned());
        let cluster = start(&Options { flags: Vec::from_iter(flags), ..Options::single() });
        let client = &mut cluster.nodes[0].client();
        check(client, "CONFIG GET pipeline-order", &format!("pipeline-order {order}"));
        check(
            client,
            &format!("KV.ORDER; INCR n; KV.ORDER {other}; KV.ORDER; INCR n; RESET; KV.ORDER"),
            &format!("{order}; 1; OK; {other}; 2; RESET; {order}"),
        );
        check(client, "KV.ORDER any; KV.ORDER bucket bucket", "ERR syntax*; ERR syntax*");
        check(client, "MULTI; KV.ORDER BUCKET; EXEC", "OK; ERR 'kv.order' is not*; EXECABORT*");
        check(client, r#"EVAL "return redis.call('KV.ORDER')" 0"#, "ERR*");
        check(
            &mut cluster.nodes[0].core_client(),
            "KV.ORDER BUCKET; KV.ORDER CONNECTION; RESET; KV.ORDER",
            "OK; ERR the port of a core*; RESET; bucket",
        );
    }
}
