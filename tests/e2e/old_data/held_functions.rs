//! The commands of Redis 7.4 wait for the end of an upgrade, and so does the version that nodes
//! report. Until then functions leave nothing in a data directory.

use std::net::SocketAddr;
use std::thread;

use coracle_control::{Change, FeatureLevel, Node};
use coracle_engine::testing::show;

use super::recordings::{recordings, unpack};
use crate::common::relay::Relay;
use crate::common::{Cluster, wait_until};
use crate::ctl_cluster::Ctl;

const SOURCE: &str = "#!lua name=app\nredis.register_function('f',function()return(1)end)";

fn held_upgrade() -> Cluster {
    let folder =
        recordings("jobs").into_iter().find(|it| it.to_string_lossy().contains("a7a95321"));
    let mut cluster = unpack(&folder.expect("release 0.4.0 has this recording"), 1);
    cluster.nodes[0].set("--upgrade", "manual");
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    cluster
}

#[test]
fn functions_are_refused_while_an_upgrade_is_held() {
    let cluster = held_upgrade();
    let node = &cluster.nodes[0];
    let mut client = node.client();
    let mut call = |line: &str| {
        let args = line.split(' ').map(|word| if word == "SOURCE" { SOURCE } else { word });
        show(&client.call(&args.collect::<Vec<_>>()).expect("a reply"))
    };
    let held = "-ERR this command needs feature level 7, and the upgrade is held at level 6; \
        upgrade all nodes, and run 'coracle ctl upgrade finish'";
    for (line, want) in [
        ("FUNCTION LOAD SOURCE", held),
        ("FUNCTION RESTORE x", held),
        ("FUNCTION DELETE app", held),
        ("FUNCTION DUMP", held),
        ("FCALL f 0", held),
        ("FUNCTION LIST", "[]"),
        ("FUNCTION FLUSH", "+OK"),
        ("MULTI", "+OK"),
        ("FUNCTION FLUSH", "+QUEUED"),
        ("EXEC", "[+OK]"),
        ("MULTI", "+OK"),
        ("FCALL_RO f 0", held),
        ("DISCARD", "+OK"),
        ("HTTL k FIELDS 1 f", held),
        ("EVAL return(redis.REDIS_VERSION) 0", "$7.2.4"),
        ("EVAL redis.pcall('HTTL','k','FIELDS',1,'f')return(1) 0", ":1"),
    ] {
        assert_eq!(call(line), want, "{line}");
    }
    assert!(call("HELLO").contains("$7.2.4") && call("INFO server").contains("version:7.2.4"));
    assert!(!node.data_dir.join("libraries.bin").exists());
    Ctl(node.ports.plain).settle("upgrade finish");
    wait_until("the level rises", || node.configuration().level == FeatureLevel::NEWEST);
    assert_eq!([call("FUNCTION LOAD SOURCE"), call("FCALL f 0")], ["$app", ":1"]);
    assert!(call("HELLO").contains("$7.4.0") && call("INFO server").contains("version:7.4.0"));
    assert_eq!(call("EVAL return(redis.REDIS_VERSION) 0"), "$7.4.0");
}

/// A node, restarted for the upgrade, announces its new address while `ctl` stores the level.
#[test]
fn an_upgrade_is_finished_although_a_node_announces_its_address() {
    let cluster = held_upgrade();
    let port = cluster.nodes[0].ports.plain;
    wait_until("it has announced itself", || cluster.configuration().nodes[&1].plain_port == port);
    let node = cluster.configuration().nodes[&1].clone();
    let relay = Relay::start(port, "\r\nSET\r\n");
    let plain_port = relay.endpoint.parse::<SocketAddr>().expect("an address").port();
    cluster.change(&Change::Readdress { id: 1, node: Node { plain_port, ..node.clone() } });
    let base = cluster.configuration().number;
    let finish = thread::spawn(move || Ctl(port).settle("upgrade finish"));
    relay.release_after(|| cluster.change(&Change::Readdress { id: 1, node }));
    assert_eq!(finish.join().expect("it succeeds")["config"], base + 2);
    assert_eq!(cluster.configuration().level, FeatureLevel::NEWEST);
}
