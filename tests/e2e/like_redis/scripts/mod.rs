//! Scripts whose keys and control flow depend on what they read. Their replies and effects must be
//! those of Redis through every node, whichever keys they declare.

mod load;
mod pieces;

use std::collections::HashSet;
use std::ops::Range;

use coracle_control::FeatureLevel;
use load::Load;

use super::episode::{Databases, End, Episode};
use super::{Generator, Redis, seeds};
use crate::common::client::{Client, text};
use crate::common::{Cluster, Options, alone, wait_until};

/// A seed takes seconds, so only the first ones of a soak's range are run.
const SEED_COUNT_MAX: usize = 24;

#[test]
fn database_0_answers_as_redis() {
    compare("scripts::database_0_answers_as_redis", Databases::Sharded, 0..2);
}

#[test]
fn database_100_answers_as_redis() {
    compare("scripts::database_100_answers_as_redis", Databases::Colocated, 4..6);
}

/// Of five nodes, one leads a shard, two follow, and two have no replica of it.
fn compare(test: &str, kind: Databases, usual: Range<u64>) {
    let _alone = alone();
    // No command may fail because the machine is busy. Deadlines grow with the election timeout.
    let flags = "--script-time-ms 20000 --raft-election-ticks 60".split(' ').map(str::to_owned);
    let options = Options { nodes: 5, cores: 2, groups: 16, flags: flags.collect() };
    let mut cluster = Cluster::start_with_all_buckets(&options);
    let Some(redis) = Redis::start(test, cluster.free_ports().plain) else { return };
    for node in &cluster.nodes {
        wait_until("all features work", || node.configuration().level == FeatureLevel::NEWEST);
    }
    let seeds = seeds(usual).take(SEED_COUNT_MAX);
    let may_fail: usize = seeds.map(|seed| run(seed, &cluster, &redis, kind)).sum();
    let failed = failed_scripts(&redis);
    assert!(failed <= may_fail, "a piece is wrong: {failed} scripts failed, {may_fail} may");
}

/// Each node goes on with the data that the one before has left. Returns [`Load::may_fail`].
#[expect(clippy::print_stderr, reason = "it names the seed if a reply never comes")]
fn run(seed: u64, cluster: &Cluster, redis: &Redis, kind: Databases) -> usize {
    let mut load = Load::new(seed);
    let (count, mut compared) = (cluster.nodes.len(), HashSet::new());
    for turn in 0..count {
        let node = &cluster.nodes[(seed as usize + turn) % count];
        let (servers, protocol) = ((node.ports.plain, redis), 2 + turn as u64 % 2);
        let mut episode = Episode::new(Generator::new(seed, &[]), servers, protocol, &mut compared)
            .in_databases(kind);
        eprintln!("seed {seed}, node {}", node.id);
        let fail = |end| match end {
            End::Parted => panic!("no command here has a known difference"),
            End::Differs(how) => panic!("Redis {:?}, seed {seed}: {how}", redis.version),
        };
        let content = (turn == 0).then(|| load.content());
        for steps in content.into_iter().chain(load.pipelines()) {
            episode.pipeline(&steps).unwrap_or_else(fail);
        }
        if turn + 1 == count {
            episode.compare_contents().unwrap_or_else(fail);
        }
    }
    load.may_fail
}

/// A piece with a mistake fails alike on both servers, so only this count shows it.
fn failed_scripts(redis: &Redis) -> usize {
    let stats = Client::connect(redis.port).expect("it serves").run("INFO commandstats");
    let stats = text(&stats);
    let line = stats.lines().find(|it| it.starts_with("cmdstat_eval:")).expect("scripts have run");
    let count = line.split(',').find_map(|it| it.strip_prefix("failed_calls="));
    count.expect("Redis 7 counts them").parse().expect("a number")
}
