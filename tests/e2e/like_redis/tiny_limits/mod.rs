//! Every command, transaction and script gets the reply and the effect of Redis, or an error and no
//! effect. The nodes have tiny limits, so that little data reaches all of them, and most
//! commands on collections are large.
//!
//! Coracle gets a pipeline first. Redis then gets whatever Coracle has not refused.

mod load;
mod readers;

use std::collections::BTreeSet;
use std::ops::Range;

use coracle_engine::FeatureLevel;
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
    let ports: Vec<_> = cluster.nodes.iter().map(|node| node.ports.plain).collect();
    let seeds = seeds.start..seeds.end.min(seeds.start + SEED_COUNT_MAX);
    let client = |number| {
        let mut judge = Judge { redis: redis.port, ..Judge::default() };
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
    assert!(large > 20 * (seeds.end - seeds.start), "only {large} commands were large");
    met
}

#[derive(Default)]
struct Judge {
    redis: u16,
    seed: u64,
    met: BTreeSet<&'static str>,
    executed: usize,
    refused: usize,
}

impl Judge {
    fn episode(&mut self, seed: u64, ports: &[u16]) {
        self.seed = seed;
        let mut load = Load::new(seed);
        for number in 0..PIPELINES {
            let units = if number == 0 { load.first_pipeline() } else { load.pipeline() };
            let reader = [Reader::Fast, Reader::Slow, Reader::Late][load.rng.usize(..3)];
            let refused = self.pipeline(reader, ports[load.rng.usize(..ports.len())], &units).len();
            self.executed += units.len() - refused;
            self.refused += refused;
        }
        for (kind, key) in load.keys() {
            let mut reads = self.reads_of(kind, &key);
            wait_until("the contents are compared", || {
                reads = self.pipeline(Reader::Fast, ports[0], &reads);
                reads.is_empty()
            });
        }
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
