//! Every command, transaction and script gets the reply and the effect of Redis, or an error and no
//! effect. The nodes have tiny limits, so that little data reaches all of them, and most
//! commands on collections are large.
//!
//! Coracle gets a pipeline first. Redis then gets whatever Coracle has not refused.

mod crowd;
mod load;
mod readers;

use std::collections::BTreeSet;
use std::ops::Range;

use coracle_engine::FeatureLevel;
use crowd::Crowd;
use load::{Load, Unit};
use readers::Reader;

use super::tree::Tree;
use super::wire::{call, show};
use super::{Redis, seeds};
use crate::common::client::text;
use crate::common::stored::info;
use crate::common::{Cluster, Node, Options, wait_until};

/// Seeds that run at the same time, and so compete for the memory of clients.
const CLIENTS: usize = 4;
const PIPELINES: usize = 12;
const SEEDS_FOR_ALL_LIMITS: u64 = 24;
/// A seed takes seconds, so only the first ones of a soak's range are run.
const SEED_COUNT_MAX: u64 = 48;
/// With `LIKE_REDIS_SHORT`, all seeds of a range are run, with so many pipelines on smaller keys.
const SHORT_PIPELINES: usize = 3;

/// Words of the errors for limits. Each must be met.
const LIMITS: &[&str] = &["key is longer", "exceeds maximum allowed size", "too long for LCS"];
/// The errors of a node that is full or busy.
const OVERLOADS: &[&str] = &["OOM ", "TRYAGAIN ", "CLUSTERDOWN "];

#[test]
fn one_node_does_what_redis_does_or_nothing() {
    let seeds = seeds(0..SEEDS_FOR_ALL_LIMITS);
    let met = run("one_node", &Options { cores: 2, ..Options::single() }, seeds.clone());
    if met.is_empty() || seeds.end - seeds.start < SEEDS_FOR_ALL_LIMITS {
        return;
    }
    let missed: Vec<_> = LIMITS.iter().filter(|it| !met.contains(*it)).collect();
    assert!(missed.is_empty(), "never met: {missed:?}");
}

/// Each node leads some shards, follows others, and has no replica of the rest.
#[test]
fn six_nodes_do_what_redis_does_or_nothing() {
    run("six_nodes", &Options { nodes: 6, cores: 1, ..Options::default() }, seeds(100..108));
}

/// The last node gets half of all pipelines.
#[test]
fn a_node_without_a_replica_does_what_redis_does_or_nothing() {
    run("no_replica", &Options { nodes: 4, groups: 1, ..Options::default() }, seeds(200..204));
}

/// Returns the refusals that were met; none if the test is skipped.
fn run(name: &str, options: &Options, seeds: Range<u64>) -> BTreeSet<&'static str> {
    let mut cluster = Cluster::prepare(options);
    let Some(redis) = Redis::start(&format!("tiny_limits::{name}"), cluster.free_ports().plain)
    else {
        return BTreeSet::new();
    };
    cluster.nodes.iter_mut().for_each(|node| node.start_with(&[("TINY_LIMITS", "1")]));
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        wait_until("all features work", || {
            let info = text(&node.client().run("INFO cluster"));
            info.contains(&format!("coracle_feature_level:{}", FeatureLevel::NEWEST))
        });
    }
    let mut ports: Vec<_> = cluster.nodes.iter().map(|node| node.ports.plain).collect();
    if options.groups == 1 {
        let last = cluster.nodes.last().expect("there are nodes");
        assert_eq!(info(&mut last.client(), "coracle_groups_hosted"), 0, "it has a replica");
        ports.extend([last.ports.plain; 2]);
    }
    let is_short = std::env::var_os("LIKE_REDIS_SHORT").is_some();
    let seeds = match is_short {
        true => seeds,
        false => seeds.start..seeds.end.min(seeds.start + SEED_COUNT_MAX),
    };
    let client = |number| {
        let mut judge = Judge { redis: redis.port, is_short, ..Judge::default() };
        let own = seeds.clone().skip(number).step_by(CLIENTS);
        own.for_each(|seed| judge.episode(seed, &ports));
        let Judge { executed, refused, .. } = judge;
        assert!(executed >= refused, "{executed} were executed, and {refused} refused");
        judge.met
    };
    let met: BTreeSet<_> = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|it| scope.spawn(move || client(it))).collect();
        clients.into_iter().flat_map(|it| it.join().expect("no seed fails")).collect()
    });
    let large = |node: &Node| info(&mut node.client(), "coracle_large_commands");
    let large: u64 = cluster.nodes.iter().map(large).sum();
    assert!(
        large > if is_short { 5 } else { 20 } * (seeds.end - seeds.start),
        "only {large} commands were large"
    );
    met
}

#[derive(Default)]
struct Judge {
    redis: u16,
    is_short: bool,
    seed: u64,
    met: BTreeSet<&'static str>,
    executed: usize,
    refused: usize,
}

impl Judge {
    fn episode(&mut self, seed: u64, ports: &[u16]) {
        self.seed = seed;
        let mut load = Load::new(seed);
        let (pipelines, fills) = if self.is_short { (SHORT_PIPELINES, 2) } else { (PIPELINES, 7) };
        for number in 0..pipelines {
            let units = if number == 0 { load.first_pipeline(fills) } else { load.pipeline() };
            let reader = [Reader::Fast, Reader::Slow, Reader::Late][load.rng.usize(..3)];
            let refused = self.pipeline(reader, ports[load.rng.usize(..ports.len())], &units).len();
            self.executed += units.len() - refused;
            self.refused += refused;
        }
        for (kind, key) in load.keys() {
            self.insist(ports[0], self.reads_of(kind, &key));
        }
        for unit in load.long_key_units() {
            self.insist(ports[load.rng.usize(..ports.len())], vec![unit]);
        }
        for crowd in Crowd::all(seed, &mut load.rng) {
            self.insist(ports[0], crowd.setup);
            std::thread::scope(|scope| {
                for units in &crowd.clients {
                    let (port, judge) = (ports[load.rng.usize(..ports.len())], &*self);
                    // In one pipeline, all would be in the log before the first leap.
                    scope.spawn(move || units.iter().for_each(|it| judge.among_others(port, it)));
                }
            });
            self.insist(ports[0], crowd.reads);
        }
    }

    /// Compares units that no limit may refuse.
    fn insist(&mut self, port: u16, mut units: Vec<Unit>) {
        wait_until(&format!("seed {} has its units executed", self.seed), || {
            units = self.pipeline(Reader::Fast, port, &units);
            units.is_empty()
        });
    }

    /// Sends a unit whose reply depends on other clients. Only an overload may refuse it.
    fn among_others(&self, port: u16, unit: &Unit) {
        let replies = Reader::Fast.exchange(port, unit);
        let last = &replies[unit.len() - 1];
        let why = replies.iter().find_map(refusal).filter(|_| last.kind == b'-');
        if why.is_some_and(|it| OVERLOADS.contains(&it)) {
            return;
        }
        if let Some(error) = last.items.iter().chain([last]).find(|it| it.kind == b'-') {
            let shown: Vec<_> = unit.iter().map(|it| format!("{:.80}", show(it))).collect();
            panic!("seed {}: {} for {shown:?}", self.seed, error.text.escape_ascii());
        }
        Reader::Fast.exchange(self.redis, unit);
    }

    /// Compares the replies to a pipeline. Returns the units that Coracle has refused.
    fn pipeline(&mut self, reader: Reader, port: u16, units: &[Unit]) -> Vec<Unit> {
        let mut replies = reader.exchange(port, &units.concat()).into_iter();
        let (mut calls, mut ours, mut refused) = (Vec::new(), Vec::new(), Vec::new());
        for unit in units {
            let replies: Vec<_> = replies.by_ref().take(unit.len()).collect();
            let has_failed = replies[unit.len() - 1].kind == b'-';
            if let Some(why) = replies.iter().find_map(refusal).filter(|_| has_failed) {
                self.met.insert(why);
                refused.push(unit.clone());
                continue;
            }
            calls.extend_from_slice(unit);
            ours.extend(replies);
        }
        let theirs = Reader::Fast.exchange(self.redis, &calls);
        for (at, (ours, theirs)) in ours.iter().zip(&theirs).enumerate() {
            if let Some(how) = difference(ours, theirs) {
                let last = calls[at.saturating_sub(6)..=at].iter();
                let last: Vec<_> = last.map(|it| format!("{:.400}", show(it))).collect();
                panic!("seed {}, {reader:?}: {how} after\n{}", self.seed, last.join("\n"));
            }
        }
        refused
    }

    /// Commands that show all that Redis has in a key, and that there is no more.
    fn reads_of(&self, kind: char, key: &str) -> Vec<Unit> {
        let (summaries, all): (&[&str], _) = match kind {
            'l' => (&["LLEN #"], "LRANGE # 0 -1"),
            'h' => (&["HLEN #"], "HKEYS #"),
            't' => (&["SCARD #"], "SMEMBERS #"),
            'z' => (&["ZCARD #"], "ZRANGE # 0 -1"),
            'x' => (&["XLEN #", "XPENDING # g"], "XRANGE # - +"),
            _ => (&["GET #"], "TYPE #"),
        };
        let on_key = |line: &str| vec![call(&line.replace('#', key))];
        let elements = Reader::Fast.exchange(self.redis, &on_key(all)).remove(0).items;
        let read = |(rank, element): (usize, &Tree)| {
            let name = String::from_utf8_lossy(&element.items.first().unwrap_or(element).text);
            on_key(&match kind {
                'l' => format!("LINDEX # {rank}"),
                'h' => format!("HGET # {name}"),
                't' => format!("SISMEMBER # {name}"),
                'z' => format!("ZSCORE # {name}"),
                _ => format!("XRANGE # {name} {name}"),
            })
        };
        summaries.iter().copied().map(on_key).chain(elements.iter().enumerate().map(read)).collect()
    }
}

fn refusal(reply: &Tree) -> Option<&'static str> {
    let text = (reply.kind == b'-').then(|| String::from_utf8_lossy(&reply.text))?;
    [LIMITS, OVERLOADS].concat().into_iter().find(|words| text.contains(words))
}

/// The first place where two replies differ. Errors of scripts end differently.
fn difference(ours: &Tree, theirs: &Tree) -> Option<String> {
    fn head(tree: &Tree) -> (u8, &[u8], usize) {
        let len = if tree.kind == b'-' { tree.text.len().min(15) } else { tree.text.len() };
        (tree.kind, &tree.text[..len], tree.items.len())
    }
    if head(ours) == head(theirs) {
        return ours.items.iter().zip(&theirs.items).find_map(|(a, b)| difference(a, b));
    }
    let [ours, theirs] = [ours, theirs].map(|it| {
        let text = String::from_utf8_lossy(&it.text);
        format!("{}{text:.200} with {} items", char::from(it.kind), it.items.len())
    });
    Some(format!("Coracle has {ours}, and Redis {theirs}"))
}
