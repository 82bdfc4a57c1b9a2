//! Which configurations a core takes from other nodes.

use coracle_control::Configuration;
use coracle_driver::testing::Cluster;
use coracle_engine::testing::addr;
use coracle_engine::{Input, PeerMessage};
use coracle_raft::Payload;

use crate::moves::{cluster_of, options};

/// Whether node 1 follows a configuration that `from` sends it.
fn takes(cluster: &mut Cluster, from: u32, configuration: &Configuration) -> bool {
    let bytes = [&[0][..], &configuration.encode()].concat();
    let message = PeerMessage::Control(Payload::new(bytes, 0));
    cluster.core_mut(addr(1, 0)).handle(Input::Peer { from: addr(from, 0), message });
    cluster.run(50);
    cluster.core(addr(1, 0)).config().map.number() == configuration.number
}

#[test]
fn a_configuration_of_another_cluster_is_ignored() {
    let mut cluster = cluster_of(options(), 0);
    let ours = Configuration { number: 5, ..Configuration::clone(&cluster.configuration()) };
    cluster.run(100);
    let theirs = Configuration { cluster_id: !ours.cluster_id, ..ours.clone() };
    assert!(!takes(&mut cluster, 2, &theirs));
    assert!(takes(&mut cluster, 2, &ours));
}

#[test]
fn a_stranger_is_believed_only_when_the_controller_is_lost() {
    let mut cluster = cluster_of(options(), 0);
    let later = Configuration { number: 5, ..Configuration::clone(&cluster.configuration()) };
    cluster.run(2000);
    assert!(!takes(&mut cluster, 9, &later), "against a controller that works");
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start(1);
    assert!(!takes(&mut cluster, 9, &later), "before its peers had time to start");
    cluster.run(1000);
    assert!(takes(&mut cluster, 9, &later));
}
