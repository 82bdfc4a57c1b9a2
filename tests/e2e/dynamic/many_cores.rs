//! Nodes with several cores: their placement, their links, and the files that those take.

use std::net::TcpStream;
use std::process::Command;

use coracle_control::Configuration;

use super::load::Load;
use crate::common::client::{Client, text, words};
use crate::common::stored::info;
use crate::common::{CORACLE, Cluster, Node, Options, alone, wait_until};
use crate::ctl_cluster::Ctl;

/// The connections that the peer ports of these nodes have accepted, by proc_net(5).
pub(super) fn link_count(nodes: &[Node], cores: u16) -> usize {
    let ports = nodes.iter().flat_map(|it| it.ports.peer..it.ports.peer + cores);
    let ports: Vec<_> = ports.collect();
    let links = procfs::net::tcp().expect("Linux has it").into_iter();
    let open = links.filter(|it| it.state == procfs::net::TcpState::Established);
    open.filter(|it| ports.contains(&it.local_address.port())).count()
}

/// Checks that a message of each core reaches a subscriber on each core once.
pub(super) fn check_messages(nodes: &[Node], cores: u16, channel: &str) {
    let ports = nodes.iter().flat_map(|it| it.ports.core..it.ports.core + cores);
    let connect = |port| Client::connect(port).expect("it serves");
    let mut subscribers: Vec<_> = ports.clone().map(connect).collect();
    subscribers.iter_mut().for_each(|it| _ = it.run(&format!("SUBSCRIBE {channel}")));
    let all = format!("{channel} {}", subscribers.len());
    for port in ports {
        let mut publisher = connect(port);
        wait_until("all are counted", || {
            words(&publisher.run(&format!("PUBSUB NUMSUB {channel}"))) == all
        });
        publisher.run(&format!("PUBLISH {channel} {port}"));
        for subscriber in &mut subscribers {
            assert_eq!(
                words(&subscriber.reply().expect("it comes")),
                format!("message {channel} {port}")
            );
        }
    }
}

#[test]
fn a_new_cluster_uses_all_cores_and_an_uneven_one_is_balanced() {
    let _alone = alone();
    let cluster = Cluster::start(&Options { nodes: 4, cores: 4, groups: 16, ..Options::default() });
    let (founded, ctl) = (cluster.settle(), Ctl(cluster.nodes[0].ports.plain));
    let leading = |it: &Configuration| {
        std::collections::BTreeSet::from_iter((0..4).cycle().zip(&it.leaders)).len()
    };
    assert_eq!((founded.number, leading(&founded)), (1, 16));
    wait_until("each core has one link to each node", || link_count(&cluster.nodes, 4) == 48);
    check_messages(&cluster.nodes, 4, "news");

    // As earlier versions found it.
    let Configuration { shards, leaders, .. } =
        Configuration::first(founded.nodes.clone(), 4, founded.buckets, 16);
    let uneven = Configuration { number: 2, shards, leaders, ..founded };
    let stored = cluster.nodes[0].client().call(&[b"KV.CONFIG", &b"SET"[..], &uneven.encode()]);
    assert_eq!(text(&stored.expect("a reply")), "OK");
    wait_until("cores with shards lead", || leading(&cluster.configuration()) == 12);
    cluster.settle();
    ctl.says("status", 0, "no shard is on core 1 of node 1");
    let load = Load::start(&cluster.nodes);
    ctl.settle("balance");
    load.check(&cluster.nodes[3]);
    assert_eq!(ctl.json("status")["empty_cores"], serde_json::json!({}));
    assert_eq!(leading(&cluster.configuration()), 16);
    ctl.says("balance", 0, "nothing was changed");
}

#[test]
fn clients_give_way_to_the_files_of_new_links() {
    let _alone = alone();
    let mut cluster = Cluster::prepare(&Options { cores: 7, groups: 7, ..Options::single() });
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -n 640 && exec \"$0\" \"$@\"", CORACLE]).env_clear();
    cluster.nodes[0].start_by(limited);
    cluster.wait_until_ready();
    cluster.settle();
    let mut first = cluster.nodes[0].client();
    assert_eq!(info(&mut first, "maxclients"), 128);
    let connect =
        |_| TcpStream::connect(("127.0.0.1", cluster.nodes[0].ports.plain)).expect("open");
    let _idle: Vec<_> = (0..100).map(connect).collect();
    // Each core of the first node is then a peer of all their cores.
    cluster.set_cores(6);
    cluster.join(2);
    cluster.nodes[0].log_with("client closed: the node needs its file");
    wait_until("clients are closed", || info(&mut first, "connected_clients") <= 64 + 16);
    assert_eq!(words(&first.run("CONFIG GET maxclients")), "maxclients 64");
    assert_eq!(text(&first.run("MSET a 1 b 2")), "OK");
}
