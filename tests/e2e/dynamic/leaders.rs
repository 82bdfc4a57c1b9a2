//! `ctl lead` and `ctl balance --by`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use coracle_engine::Reply;
use serde_json::json;

use crate::common::{Cluster, Options, alone, wait_until};
use crate::ctl_cluster::Ctl;

#[test]
fn two_busy_databases_get_a_core_each() {
    let _alone = alone();
    let cluster = Cluster::start_with_all_buckets(&Options { groups: 64, ..Options::default() });
    let ctl = Ctl(cluster.nodes[0].ports.plain);
    let leader = |shard: usize| ctl.json("status")["shards"][shard]["leader"].clone();
    ctl.says("lead 0 9", 1, "there is no node 9");
    ctl.says("lead 1 3 --plan", 0, "shard 1: leader 2 -> 3, pinned");
    assert_eq!((ctl.settle("lead 1 3")["stored"].clone(), leader(1)), (json!(true), json!(3)));
    ctl.says("query", 0, "pinned leaders: shard 1 on node 3");
    ctl.says("unpin 1", 0, "shard 1: its leader is unpinned");
    ctl.says("balance --by load --interval 0.2", 0, "all shards are idle");
    ctl.says("balance --by bytes", 0, "nothing was changed");

    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        for database in [100, 103] {
            let (mut client, is_over) = (cluster.nodes[0].client(), &is_over);
            assert_eq!(client.run(&format!("SELECT {database}")), Reply::OK);
            let script = "for i = 1, 20 do redis.call('INCR', KEYS[1]) end";
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed)
                    && client.call(&["EVAL", script, "1", "n"]).is_ok()
                {}
            });
        }
        let checks = scope.spawn(|| {
            let top = ctl.json("top --interval 0.5");
            let mut busy =
                Vec::from_iter((0..2).map(|at| top["shards"][at]["databases"][0].as_u64()));
            busy.sort_unstable();
            assert_eq!((busy, leader(0)), (vec![Some(100), Some(103)], leader(3)), "{top}");
            ctl.says("balance --by load --interval 1 --plan", 0, "busiest now: core 0 of node 1");
            wait_until("a leader moves", || {
                ctl.settle("balance --by load --interval 1")["stored"] == true
            });
            assert_ne!(leader(0), leader(3));
            ctl.says("balance --by load --interval 1", 0, "no move would relieve it");
        });
        let outcome = checks.join();
        is_over.store(true, Ordering::Relaxed);
        outcome.expect("the checks pass");
    });
}

#[test]
fn a_pin_against_the_preferred_leaders_is_refused() {
    let _alone = alone();
    let flags = vec!["--raft-leaders=1,2".to_owned()];
    let cluster = Cluster::start(&Options { flags, ..Options::default() });
    let ctl = Ctl(cluster.nodes[0].ports.plain);
    ctl.says("lead 0 3", 1, "`raft.leaders` gives all leaderships to nodes 1,2");
    ctl.settle("lead 0 2");
}
