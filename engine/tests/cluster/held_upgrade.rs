//! The feature level waits for the consent of every node, or for an operator.

use coracle_control::Configuration;
use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::KEY_OF_LEVEL_8;
use coracle_engine::testing::{addr, show};
use coracle_engine::{FeatureLevel, Reply, UpgradeConsent};

use crate::moves::{cluster_of, options};

/// All nodes have the newest version. The spare, which does not run the controller, objects.
fn upgraded(consent: UpgradeConsent) -> Cluster {
    let mut cluster = cluster_of(ClusterOptions { level: FeatureLevel::OLDEST, ..options() }, 1);
    cluster.core_mut(addr(4, 0)).set_upgrade_consent(consent);
    (1..=4).for_each(|node| cluster.set_level(node, FeatureLevel::NEWEST));
    cluster.run(2000);
    assert_eq!(cluster.map().level(), FeatureLevel::OLDEST, "it has risen");
    cluster
}

fn finish(cluster: &mut Cluster) -> Reply {
    let (now, level) = (cluster.configuration(), FeatureLevel::NEWEST);
    cluster.store(2, Configuration { number: now.number + 1, level, ..Configuration::clone(&now) })
}

/// An upgrade became final a second before its last node was ready.
#[test]
pub(crate) fn the_level_waits_until_the_last_node_has_caught_up() {
    let mut cluster = upgraded(UpgradeConsent::Pending);
    assert!(
        show(&cluster.call(addr(1, 0), &format!("GET {KEY_OF_LEVEL_8}"))).starts_with("-TRYAGAIN")
    );
    cluster.core_mut(addr(4, 0)).set_upgrade_consent(UpgradeConsent::Given);
    assert!(cluster.run_until(2000, |it| it.map().level() == FeatureLevel::NEWEST));
}

#[test]
pub(crate) fn an_operator_finishes_a_held_upgrade_once_all_nodes_run_it() {
    let mut cluster = upgraded(UpgradeConsent::Withheld);
    let reply = show(&cluster.call(addr(1, 0), &format!("GET {KEY_OF_LEVEL_8}")));
    assert!(reply.starts_with("-ERR") && reply.contains("ctl upgrade finish"), "{reply}");
    cluster.set_level(3, FeatureLevel::OLDEST);
    cluster.run(200);
    assert!(show(&finish(&mut cluster)).ends_with("node 3 has only feature level 7"));
    cluster.set_level(3, FeatureLevel::NEWEST);
    cluster.run(200);
    cluster.kill(3);
    cluster.run(200);
    let reply = show(&finish(&mut cluster));
    assert!(reply.ends_with("does not reach node 3"), "it has risen: {reply}");
    cluster.start(3);
    cluster.run(500);
    assert_eq!(finish(&mut cluster), Reply::OK);
    assert!(cluster.run_until(2000, |it| it.map().level() == FeatureLevel::NEWEST));
}
