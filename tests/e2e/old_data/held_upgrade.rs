//! A node on older data works at feature level 7 at once, and holds only the step to level 8.

use std::net::SocketAddr;
use std::thread;

use coracle_control::{Change, FeatureLevel, Node};
use coracle_engine::command::KEY_OF_LEVEL_8;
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
    wait_until("level 7 is stored", || cluster.configuration().level == FeatureLevel::OLDEST);
    cluster
}

#[test]
fn only_commands_of_level_8_wait_for_the_end_of_an_upgrade() {
    let cluster = held_upgrade();
    let (node, newer) = (&cluster.nodes[0], format!("INCR {KEY_OF_LEVEL_8}"));
    let mut client = node.client();
    assert_eq!(show(&client.call(&["FUNCTION", "LOAD", SOURCE]).expect("a reply")), "$app");
    let mut call = |line: &str| show(&client.run(line));
    assert_eq!([call("FCALL f 0"), call("HTTL k FIELDS 1 f")], [":1", "[:-2]"]);
    assert_eq!(
        call(&newer),
        "-ERR this command needs feature level 8, and the upgrade is held at level 7; upgrade all \
         nodes, and run 'coracle ctl upgrade finish'"
    );
    Ctl(node.ports.plain).settle("upgrade finish");
    wait_until("the level rises", || node.configuration().level == FeatureLevel::NEWEST);
    assert_eq!(call(&newer), ":1");
}

/// A node, restarted for the upgrade, announces its new address while `ctl` stores the level.
#[test]
fn an_upgrade_is_finished_although_a_node_announces_its_address() {
    let cluster = held_upgrade();
    let port = cluster.nodes[0].ports.plain;
    wait_until("it has announced itself", || cluster.configuration().nodes[&1].plain_port == port);
    // Until that thread has seen its success, it would correct the relay's address too.
    wait_until("its announcer has ended", || {
        let threads = cluster.nodes[0].in_procfs().tasks().expect("it runs").flatten();
        threads.flat_map(|it| it.stat()).all(|it| it.comm != "announcer")
    });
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
