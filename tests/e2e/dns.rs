//! Links between nodes while the name service fails or hangs.

use std::fs;
use std::path::Path;

use crate::common::client::text;
use crate::common::{Cluster, Node, Options, preload, wait_until};

/// Starts a node for which all names have the address in the file `answer`.
fn start(node: &mut Node, library: &Path, answer: &Path) {
    let [library, answer] = [library, answer].map(|it| it.to_str().expect("UTF-8"));
    node.start_with(&[("LD_PRELOAD", library), ("NAME_SERVICE", answer)]);
}

/// Node 1 loses its name service. Node 2 restarts, first at its address and then at another.
fn check(outage: &str) {
    let mut cluster = Cluster::prepare(&Options { nodes: 2, ..Options::default() });
    let library = preload::build("names", cluster.dir());
    let [first, second] = ["dns-1", "dns-2"].map(|it| cluster.dir().join(it));
    for (node, answer) in cluster.nodes.iter_mut().zip([&first, &second]) {
        fs::write(answer, "127.0.0.1").expect("write");
        node.look_for(2, "localhost");
        start(node, &library, answer);
    }
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].client();
    let mut is_reached = || !text(&client.run("INFO cluster")).contains("reachable=0");
    wait_until("the link is up", &mut is_reached);
    for (answer, address) in [(outage, "127.0.0.1"), ("127.0.0.2", "127.0.0.2")] {
        fs::write(&first, answer).expect("write");
        cluster.nodes[1].kill();
        wait_until("the link is down", || !is_reached());
        cluster.nodes[1].set("--bind", address);
        start(&mut cluster.nodes[1], &library, &second);
        wait_until(&format!("the link to {address} is up"), &mut is_reached);
        cluster.nodes[0].log_with("its last address is dialled");
    }
}

#[test]
fn a_link_returns_while_lookups_fail() {
    check("fail");
}

#[test]
fn a_link_returns_while_lookups_hang() {
    check("hang");
}
