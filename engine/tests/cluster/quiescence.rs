//! Idle groups get no ticks, and still notice everything in time.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::Reply;
use coracle_engine::testing::{addr, show};

const GROUPS: u32 = 30;
/// Steps of the shortest election timeout.
const TIMEOUT: u64 = 200;

fn quiet_cluster() -> Cluster {
    let (groups, buckets) = (GROUPS, 64);
    let mut cluster = Cluster::new(ClusterOptions { groups, buckets, ..Default::default() });
    wait_until_quiet(&mut cluster);
    cluster
}

fn wait_until_quiet(cluster: &mut Cluster) {
    let is_quiet = |it: &Cluster| {
        (1..=3).all(|node| !it.is_up(node) || it.core(addr(node, 0)).groups_awake() == 0)
    };
    assert!(cluster.run_until(20 * TIMEOUT, is_quiet), "groups stay awake");
}

fn leaders(cluster: &Cluster, node: u32) -> u64 {
    cluster.core(addr(node, 0)).stats().leaders
}

#[test]
fn a_command_wakes_only_its_group_and_no_leader_changes() {
    let mut cluster = quiet_cluster();
    let changes = cluster.core(addr(1, 0)).stats().leader_changes;
    cluster.run(5 * TIMEOUT);
    assert_eq!(cluster.call(addr(1, 0), "SET k v"), Reply::OK);
    assert_eq!(cluster.core(addr(1, 0)).groups_awake(), 1);
    wait_until_quiet(&mut cluster);
    cluster.assert_replicas_agree();
    assert_eq!(show(&cluster.call(addr(2, 0), "GET k")), "$v");
    assert_eq!(cluster.core(addr(1, 0)).stats().leader_changes, changes);
}

#[test]
fn a_silent_leader_is_replaced_as_soon_as_ever() {
    let mut cluster = quiet_cluster();
    cluster.pause(1, true);
    cluster.run(2 * TIMEOUT + 20);
    assert!(
        leaders(&cluster, 2) + leaders(&cluster, 3) >= u64::from(GROUPS) - 2,
        "but split votes"
    );
}

#[test]
fn a_leader_without_a_quorum_steps_down() {
    let mut cluster = quiet_cluster();
    (2..=3).for_each(|node| cluster.pause(node, true));
    assert!(cluster.run_until(2 * TIMEOUT, |it| leaders(it, 1) == 0));
}

#[test]
fn groups_rest_while_a_node_is_down_and_bring_it_up_to_date() {
    let mut cluster = quiet_cluster();
    cluster.kill(3);
    cluster.run(4 * TIMEOUT);
    assert_eq!(cluster.call(addr(1, 0), "SET k v"), Reply::OK);
    wait_until_quiet(&mut cluster);
    cluster.start(3);
    assert!(cluster.run_until(TIMEOUT, |it| it.core(addr(3, 0)).keys_hosted() == 1));
    assert!(cluster.run_until(20 * TIMEOUT, |it| leaders(it, 3) == 10), "it leads again");
}

#[test]
fn keys_expire_and_replicas_are_compared_in_quiescent_groups() {
    let mut cluster = quiet_cluster();
    assert_eq!(cluster.call(addr(1, 0), "SET k v EX 5"), Reply::OK);
    wait_until_quiet(&mut cluster);
    assert_eq!(cluster.core(addr(1, 0)).stats().keys, 1);
    assert!(cluster.run_until(6 * TIMEOUT, |it| it.core(addr(1, 0)).stats().keys == 0));
    let are_checked = |it: &Cluster| it.core(addr(1, 0)).stats().checks >= GROUPS.into();
    assert!(cluster.run_until(20 * TIMEOUT, are_checked));
}
