//! The crate `coracle-client` against real nodes.

#[allow(dead_code, reason = "its `main` takes the command line")]
#[path = "../../../client/examples/bank.rs"]
mod bank;
mod calls;
mod collections;
mod errors;
mod failures;
mod lost_replies;
mod order;
mod proxy;

use std::time::{Duration, Instant};

use coracle_client::{Client, Cmd, Options};
use proxy::Proxy;

use crate::common;
use crate::common::{Cluster, PATIENCE};

/// One node, and a client that has a session and reaches it only through a proxy.
async fn proxied(options: Options) -> (Cluster, Proxy, Client) {
    let cluster = Cluster::start(&common::Options::single());
    let proxy = Proxy::start(cluster.nodes[0].ports.plain);
    let options = Options { discover: false, ..options };
    let client = Client::connect_with([proxy.endpoint()], options).await.expect("connected");
    client.set("first", 1).await.expect("written");
    (cluster, proxy, client)
}

/// For tests that count attempts: a slow machine causes none.
fn patient() -> Options {
    Options { attempt_timeout: PATIENCE, ..Options::default() }
}

fn command(line: &str) -> Cmd {
    Cmd::new().arg(line.split_whitespace().collect::<Vec<_>>()).take()
}

/// As [`common::wait_until`], while other tasks run.
async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < PATIENCE, "still waiting until {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
