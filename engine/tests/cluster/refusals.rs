//! No write passes a refusal that Redis would not give (`docs/internals/pipelines.md`).

use coracle_driver::testing::Cluster;
use coracle_engine::command::KEY_OF_LEVEL_8;
use coracle_engine::testing::{addr, show};
use coracle_engine::{DiskSpace, FeatureLevel, Reply, UpgradeConsent};

use crate::connection_order::{Connection, spread};
use crate::cross_shard::{call, cluster_at, cluster_of};
use crate::shared_batches::TICK;

/// Keys that make the commands a lane, stretches, overlapped writes or a batch, by their number.
const SHAPES: [(&str, usize); 4] = [("{k}#", 1), ("{k}#", 12), ("#", 1), ("#", 12)];

/// Turns a fault of a node on or off.
type Fault = fn(&mut Cluster, u32, bool);

/// Sends a command between deletions, through each node. Those behind it must not be executed.
fn check(nodes: u32, refused: &str, want: &str, fault: Fault) {
    check_on(&mut cluster_of(nodes, 1), nodes, refused, want, fault);
}

fn check_on(cluster: &mut Cluster, nodes: u32, refused: &str, want: &str, fault: Fault) {
    call(cluster, 1, "SET k 1");
    let switch = |cluster: &mut Cluster, is_on| {
        (1..=nodes).for_each(|node| fault(cluster, node, is_on));
        cluster.run(10 * TICK);
    };
    for (node, (key, count)) in (1..=nodes).flat_map(|node| SHAPES.map(|it| (node, it))) {
        let [sets, mut lines, reads] =
            [format!("SET {key} 1"), format!("DEL {key}"), format!("EXISTS {key}")]
                .map(|line| spread(cluster, &line, 2 * count));
        let client = Connection::open(cluster, node);
        client.call(cluster, &sets);
        lines.insert(count, refused.to_owned());
        switch(cluster, true);
        let got = client.call(cluster, &lines);
        switch(cluster, false);
        let case = format!("{refused} through node {node}, {key}: {got:?}");
        assert!(got[count].starts_with(want), "{case}");
        assert_eq!(got[count + 1..], vec![show(&Reply::stopped()); count], "a write passes {case}");
        assert_eq!(
            client.call(cluster, &reads),
            [[":0"].repeat(count), [":1"].repeat(count)].concat(),
            "{case}"
        );
    }
}

#[test]
pub(crate) fn no_write_passes_a_limit() {
    for refused in
        ["OBJECT IDLETIME k", "EVAL SET lost 1;STOP", "EVAL SET lost 1;OBJECT IDLETIME k"]
    {
        [1, 4].into_iter().for_each(|nodes| check(nodes, refused, "-ERR", |_, _, _| ()));
    }
}

#[test]
fn no_deletion_passes_a_write_that_a_full_disk_refuses() {
    let fill = |cluster: &mut Cluster, node, is_on| {
        cluster.set_disk_space(node, if is_on { DiskSpace::Low } else { DiskSpace::Ample });
    };
    for refused in ["SET k 2", "MSET k 2 a 2 b 2", "EVAL SET k 2"] {
        [1, 4].into_iter().for_each(|nodes| check(nodes, refused, "-OOM", fill));
    }
}

#[test]
fn frozen_leaders_refuse_the_writes_of_all_nodes_and_serve_reads() {
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    let freeze = |cluster: &mut Cluster, is_on| {
        (1..=3).for_each(|node| cluster.core_mut(addr(node, 0)).set_frozen(is_on));
    };
    call(&mut cluster, 1, "MSET a 1 b 1 c 1 d 1");
    call(&mut cluster, 1, "RPUSH l 1");
    freeze(&mut cluster, true);
    for node in 1..=4 {
        for line in ["SET a 2", "MSET a 2 b 2 c 2", "RENAME d e", "LPOP l", "DEL a", "FLUSHALL"] {
            let got = call(&mut cluster, node, line);
            assert!(got.starts_with("-TRYAGAIN"), "{line} through node {node}: {got}");
        }
        assert_eq!(call(&mut cluster, node, "MGET a b c d"), "[$1 $1 $1 $1]");
        assert_eq!(call(&mut cluster, node, "SUNION a b")[..10], *"-WRONGTYPE");
        assert_eq!(call(&mut cluster, node, "DBSIZE"), ":5");
    }
    freeze(&mut cluster, false);
    assert_eq!(call(&mut cluster, 4, "DEL a b c d l"), ":5");
}

/// Only applying the write shows that its session refuses it. Those behind it share its lane, its
/// forwarded batch or its queue.
#[test]
pub(crate) fn no_write_passes_the_refusal_of_a_session() {
    for nodes in [1, 4] {
        let cluster = &mut cluster_of(nodes, 1);
        let id = call(cluster, 1, "KV.SESSION")[1..].to_owned();
        assert_eq!(call(cluster, 1, &format!("KV.ONCE k {id} 5 3 SET k 1")), "+OK");
        for (write, want) in [
            ("5 3 DEL k", "-SESSIONREUSED"),
            ("2 0 SET k 2", "-SESSIONACKED"),
            ("2 0 RENAME k other", "-SESSIONACKED"),
        ] {
            check_on(cluster, nodes, &format!("KV.ONCE k {id} {write}"), want, |_, _, _| ());
        }
    }
}

/// Redis would execute a `GETDEL`, and refuse a `SET`.
#[test]
fn at_maxmemory_a_session_stops_its_pipeline_only_for_the_reply_that_it_cannot_save() {
    let cluster = &mut cluster_of(1, 1);
    let id = call(cluster, 1, "KV.SESSION")[1..].to_owned();
    call(cluster, 1, "SET k 1");
    cluster.core_mut(addr(1, 0)).set_memory_budget(1);
    for (write, next) in [("GETDEL k", Reply::stopped()), ("SET k 2", Reply::Integer(1))] {
        let lines = [format!("KV.ONCE k {id} 1 0 {write}"), "DEL k".to_owned()];
        let got = Connection::open(cluster, 1).call(cluster, &lines);
        assert!(got[0].starts_with("-OOM") && got[1] == show(&next), "{write}: {got:?}");
    }
}

#[test]
fn no_write_passes_a_command_that_a_held_upgrade_refuses() {
    let cluster = &mut cluster_at(FeatureLevel::OLDEST, 3, 1);
    for node in 1..=3 {
        cluster.core_mut(addr(node, 0)).set_upgrade_consent(UpgradeConsent::Withheld);
    }
    check_on(cluster, 3, &format!("DEL {KEY_OF_LEVEL_8}"), "-ERR this command needs", |_, _, _| ());
}

#[test]
fn reads_go_on_until_the_next_write() {
    let cluster = &mut cluster_of(3, 1);
    call(cluster, 1, "SET k 1");
    for node in 1..=3 {
        let client = Connection::open(cluster, node);
        let lines = ["OBJECT IDLETIME k", "EXISTS k", "EXISTS other", "DEL k", "EXISTS k"];
        let tokens = client.send(cluster, &lines.map(str::to_owned));
        let got: Vec<_> = tokens.iter().map(|&it| cluster.wait(it)).collect();
        assert_eq!(
            got[1..],
            [Reply::Integer(1), Reply::Integer(0), Reply::stopped(), Reply::stopped()]
        );
        let effects = std::mem::take(cluster.unused_effects(addr(node, 0)));
        assert_eq!((effects.refused, effects.stopped), (vec![tokens[0]], vec![tokens[3]]));
    }
}
