//! Nodes with disks and a network in memory.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use coracle_driver::testing::{Cluster, ClusterOptions, Watch};
use coracle_engine::command::Command;
use coracle_engine::testing::addr;
use coracle_engine::{
    Core, CoreAddr, Effects, FeatureLevel, MemoryBudget, PeerMessage, ReadMode, Reply, Via,
    set_tiny_limits,
};
use coracle_raft::Record;

use crate::{arguments, seeds};

pub(crate) const FIRST: CoreAddr = addr(1, 0);

/// A start takes as long as many inputs, but a node's log only grows.
const INPUTS_PER_NODE: u32 = 100;

/// Lends a node without keys, all of whose shards must take writes afterwards.
pub(crate) fn with_empty(run: impl FnOnce(&mut Cluster)) {
    thread_local!(static NODE: Cell<Option<(Cluster, u32)>> = const { Cell::new(None) });
    let (mut cluster, uses) = NODE.take().unwrap_or_else(|| (start(1), 0));
    run(&mut cluster);
    assert_eq!(cluster.call(FIRST, "FLUSHALL"), Reply::OK);
    if uses < INPUTS_PER_NODE && cluster.core(FIRST).stats().blocked_clients == 0 {
        NODE.set(Some((cluster, uses + 1)));
    }
}

/// A cluster whose limits and memory are so small that no command takes long.
fn start(nodes: u32) -> Cluster {
    set_tiny_limits(true);
    let mut cluster = Cluster::new(ClusterOptions {
        nodes,
        buckets: 4,
        groups: 2,
        segment_bytes: 256 << 10,
        disk_steps: 1..=1,
        ..ClusterOptions::default()
    });
    cluster.wait_for_leaders();
    cluster.configuration();
    cluster.wait_for_log_time();
    assert_eq!(cluster.map().level(), FeatureLevel::NEWEST);
    let budget = MemoryBudget::new(4 << 20);
    cluster.core_mut(FIRST).share_memory(&budget);
    budget.set_workspace_bytes(1 << 20, 1 << 20);
    cluster
}

/// The reply, which only a blocking command may lack.
pub(crate) fn execute(cluster: &mut Cluster, command: Command) -> Option<Reply> {
    let blocks = command.blocks();
    let token = cluster.submit_all(FIRST, Via::Plain, ReadMode::Leader, None, vec![command])[0];
    (!blocks || cluster.run_until(50, |it| it.answer(token).is_some())).then(|| cluster.wait(token))
}

/// What three nodes send each other while they execute the seeds.
pub(crate) fn messages() -> Vec<PeerMessage> {
    let (mut cluster, sent) = (start(3), Rc::default());
    cluster.watch(Box::new(Recorder(Rc::clone(&sent))));
    cluster.add_spare(1);
    for (number, calls) in seeds::episodes().take(60).enumerate() {
        for command in arguments::decode_all(&calls, number % 2 == 1, cluster.wall()) {
            execute(&mut cluster, command);
        }
    }
    cluster.replace_disk(2);
    cluster.run(500);
    sent.take()
}

struct Recorder(Rc<RefCell<Vec<PeerMessage>>>);

impl Watch for Recorder {
    fn started(&mut self, _: CoreAddr, _: &Core) {}

    fn stopped(&mut self, _: CoreAddr) {}

    fn drained(&mut self, _: CoreAddr, _: &Core, effects: &Effects) {
        self.0.borrow_mut().extend(effects.sends.iter().map(|(_, message)| message.clone()));
    }

    fn durable(&mut self, _: CoreAddr, _: &[Record]) {}
}
