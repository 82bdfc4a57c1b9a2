//! Deep pipelines on many keys. However a node groups their commands, each must get the reply and
//! have the effect that it has in Redis, which executes them one by one.

mod bursts;
mod mix;

use std::collections::HashSet;
use std::ops::Range;
use std::sync::LazyLock;

use coracle_control::FeatureLevel;

use super::episode::Databases::{self, Colocated, Sharded};
use super::episode::{End, Episode, Step};
use super::forms::{ALL_TYPES, THEMES};
use super::wire::call;
use super::{Generator, Redis, payloads_of, seeds};
use crate::common::{Cluster, Options, wait_until};

/// The least number of commands in each pipeline of an episode. A node reads 1,024 at a time.
const DEPTHS: [usize; 8] = [16, 16, 16, 40, 40, 130, 300, 1100];
/// Of the seeds of a soak run: one has as many commands as twenty of the other comparison.
const SEED_COUNT_MAX: usize = 30;

/// Every fifth is in the same bucket.
static KEYS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let name = |number| format!("{}{number}", if number % 5 == 0 { "{t}" } else { "k" });
    (0..300).map(|number| &*name(number).leak()).collect()
});

#[test]
fn one_core_answers_as_redis() {
    compare("one_core_answers_as_redis", &Options::single(), Sharded, 0..4);
}

#[test]
fn two_cores_answer_as_redis() {
    compare("two_cores_answer_as_redis", &Options { cores: 2, ..Options::single() }, Sharded, 4..7);
}

#[test]
fn three_nodes_answer_as_redis() {
    compare("three_nodes_answer_as_redis", &Options::default(), Sharded, 7..10);
}

/// Through the leader, and through both followers.
#[test]
fn database_100_answers_as_redis() {
    compare("database_100_answers_as_redis", &Options::default(), Colocated, 10..13);
}

fn compare(test: &str, options: &Options, kind: Databases, usual: Range<u64>) {
    // No command may fail because the machine is busy. Deadlines grow with the election timeout.
    let flags = "--script-time-ms 20000 --raft-election-ticks 60".split(' ').map(str::to_owned);
    let mut cluster = Cluster::start_with_all_buckets(&Options {
        groups: 16,
        flags: flags.collect(),
        ..*options
    });
    let Some(redis) = Redis::start(&format!("pipelines::{test}"), cluster.free_ports().plain)
    else {
        return;
    };
    for node in &cluster.nodes {
        wait_until("all features work", || node.configuration().level == FeatureLevel::NEWEST);
    }
    let payloads = payloads_of(&redis);
    let (mut compared, mut differences) = (HashSet::new(), Vec::new());
    for seed in seeds(usual).take(SEED_COUNT_MAX) {
        let mut generator = Generator::new(seed, &payloads);
        let keys = &KEYS[..generator.pick(&[21, 70, KEYS.len()])];
        let theme = if seed % 2 == 0 { &ALL_TYPES } else { &THEMES[seed as usize % THEMES.len()] };
        let port = cluster.nodes[seed as usize % cluster.nodes.len()].ports.plain;
        let (generator, protocol) = (generator.on(keys, theme), 2 + seed / 2 % 2);
        let episode = Episode::new(generator, (port, &redis), protocol, &mut compared);
        match run(episode.in_databases(kind), seed, keys.len()) {
            Ok(()) => {}
            Err(End::Parted) => panic!("seed {seed}: `may_part` lacks a command"),
            Err(End::Differs(how)) => differences.push(format!("seed {seed}: {how}")),
        }
    }
    assert!(differences.is_empty(), "Redis {:?}\n{}", redis.version, differences.join("\n"));
}

fn run(mut episode: Episode<'_>, seed: u64, key_count: usize) -> Result<(), End> {
    episode.avoids_parting = true;
    let content = (0..key_count).flat_map(|_| episode.generator.content(false));
    let steps: Vec<_> = [call("FLUSHALL")].into_iter().chain(content).map(Step::Plain).collect();
    episode.pipeline(&steps)?;
    let mut depths = DEPTHS;
    episode.generator.rng.shuffle(&mut depths);
    for (kind, depth) in mix::KINDS.into_iter().zip(depths) {
        let mut steps = Vec::new();
        while steps.len() < depth {
            steps.extend(kind(&mut episode));
        }
        episode.pipeline(&steps)?;
    }
    for calls in bursts::pipelines(seed) {
        episode.pipeline(&calls.into_iter().map(Step::Plain).collect::<Vec<_>>())?;
    }
    episode.compare_contents()
}
