//! The section "Keyspace" of `INFO` on the plain port, which counts every acknowledged write.
//!
//! Each core of the cluster reports the keys of its replicas, and the most advanced replica of a
//! shard counts. A write may be acknowledged before it is applied, so the query is repeated until
//! each shard has applied what its leader had committed at the first one. A core has one query in
//! flight, which all its calls share. Nothing here waits for an election or a majority.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use coracle_engine::{ClusterMap, Core, Reply, ShardKeys, Token, Via};
use coracle_raft::{GroupId, NodeId};

use super::queries::answer_of;
use super::{PubSub, Waiter};
use crate::broadcast::{Kind, strings};
use crate::clients::connection::Connection;
use crate::clients::context::Context;

pub(super) const QUERY: &[u8] = b"node|keys";
/// Begins the last section.
const HEADING: &str = "# Keyspace\r\n";
/// How long a call waits for exact counts.
const PATIENCE: Duration = Duration::from_millis(250);
/// Calls of one core that wait. Further ones get the counts of this node.
const CALLS_MAX: usize = 1024;

/// The number of a database, its keys, and those that expire.
type Count = [u64; 3];
/// A log index for each shard, by its number.
type Indexes = BTreeMap<u64, u64>;

/// The calls of one core that wait for counts.
#[derive(Default)]
pub(super) struct KeyCounts {
    calls: Vec<Call>,
    is_asking: bool,
    /// The shards that a call has waited for in vain, and where they stood. Nobody waits for them
    /// again until they advance.
    stuck: Indexes,
}

struct Call {
    token: Token,
    /// Its reply up to the counts.
    text: String,
    deadline: Instant,
    /// A query has begun after it arrived.
    is_asked: bool,
    /// What the leaders had committed at that query.
    needed: Option<Rc<Indexes>>,
}

/// The merged answers to a query.
#[derive(Debug, Default)]
struct Census {
    committed: Indexes,
    /// By shard, the index and the counts of its most advanced replica.
    shards: BTreeMap<u64, (u64, Vec<Count>)>,
    /// The sums of all cores over the shards that they lead.
    led: Vec<Count>,
}

impl Census {
    fn of(answers: &[Vec<u8>]) -> Self {
        let mut census = Self::default();
        for string in answers.iter().flat_map(|answer| strings(answer)) {
            let words = string.as_chunks().0.iter().copied().map(u64::from_le_bytes);
            match Vec::from_iter(words).as_chunks() {
                (&[sum], []) => census.led.push(sum),
                ([[shard, committed, settled], counts @ ..], []) => {
                    let highest = census.committed.entry(*shard).or_default();
                    *highest = (*highest).max(*committed);
                    if census.shards.get(shard).is_none_or(|best| best.0 < *settled) {
                        census.shards.insert(*shard, (*settled, counts.to_vec()));
                    }
                }
                _ => {}
            }
        }
        census
    }

    /// The shards that have not settled what is `needed`, and where they stand.
    fn behind(&self, needed: &Indexes) -> impl Iterator<Item = (u64, u64)> {
        let all = self.shards.iter().map(|(&shard, it)| (shard, it.0));
        all.filter(|(shard, settled)| needed.get(shard).is_some_and(|it| settled < it))
    }

    /// The sums by database. If shards are missing, their leaders may have sent only sums, as
    /// those of release 0.5.0 do.
    fn sums(&self, shard_count: u32) -> BTreeMap<u64, (u64, u64)> {
        let mut all = sums(self.shards.values().flat_map(|it| &it.1).copied());
        if self.shards.len() < shard_count as usize {
            for (number, led) in sums(self.led.iter().copied()) {
                let sum = all.entry(number).or_default();
                *sum = led.max(*sum);
            }
        }
        all
    }
}

fn sums(counts: impl Iterator<Item = Count>) -> BTreeMap<u64, (u64, u64)> {
    let mut sums = BTreeMap::<_, (u64, u64)>::new();
    for [number, keys, expires] in counts.filter(|it| it[1] > 0) {
        let sum = sums.entry(number).or_default();
        *sum = (sum.0.saturating_add(keys), sum.1.saturating_add(expires));
    }
    sums
}

/// The sums over the replicas of this node.
fn own_sums(context: &Context<'_>) -> BTreeMap<u64, (u64, u64)> {
    let all = context.shared.stats(context.me.core, context.core).databases.into_iter().flatten();
    sums(all.map(|(number, it)| [number.get().into(), it.keys, it.keys_with_expiry]))
}

fn has_all_shards(map: &ClusterMap, node: NodeId) -> bool {
    (0..map.group_count()).all(|shard| map.replicas(GroupId::new(shard)).any(|it| it == node))
}

/// Answers an `INFO` whose text has the keys of this node. It never waits for room in the
/// broadcast, since an overloaded node must still be observable.
pub(in crate::clients) fn answer_info(
    connection: &mut Connection,
    mut text: String,
    context: &mut Context<'_>,
) {
    let (core, pubsub) = (&*context.core, &mut *context.pubsub);
    let is_exact = || {
        core.config().map.cores().count() == 1
            && core.keys_by_shard().all(|it| it.settled >= it.committed)
    };
    let may_ask = connection.state.via == Via::Plain
        && pubsub.has_room()
        && !pubsub.is_starting()
        && pubsub.key_counts.calls.len() < CALLS_MAX;
    let Some(start) = text.rfind(HEADING).filter(|_| may_ask && !is_exact()) else {
        return connection.answer(Reply::Verbatim(text));
    };
    text.truncate(start + HEADING.len());
    let (token, deadline) = (connection.expect_exclusive(), Instant::now() + PATIENCE);
    pubsub.key_counts.calls.push(Call { token, text, deadline, is_asked: false, needed: None });
    pubsub.ask_for_keys();
}

/// This core's answer, as strings of words. One has a [`Count`] of the shards that it leads. A
/// longer one has a shard, the two indexes of [`ShardKeys`], and its counts.
pub(super) fn answer(core: &Core) -> Vec<u8> {
    let led = core.keys_by_database().into_iter().filter(|(_, it)| it.keys_led > 0);
    let led =
        led.map(|(number, it)| vec![number.get().into(), it.keys_led, it.keys_led_with_expiry]);
    let shards = core.keys_by_shard().map(|ShardKeys { shard, committed, settled, databases }| {
        let counts = databases.into_iter().flat_map(|it| [it.0.get().into(), it.1, it.2]);
        [shard.get().into(), committed.get(), settled.get()].into_iter().chain(counts).collect()
    });
    let bytes = |words: Vec<u64>| Vec::from_iter(words.into_iter().flat_map(u64::to_le_bytes));
    answer_of(led.chain(shards).map(bytes))
}

impl PubSub {
    fn ask_for_keys(&mut self) {
        if !std::mem::replace(&mut self.key_counts.is_asking, true) {
            self.key_counts.calls.iter_mut().for_each(|it| it.is_asked = true);
            self.share(Kind::Query, answer_of([QUERY].iter()), Waiter::KeyCounts);
        }
    }
}

/// Repeats the query. If a node delays it, a node with all shards answers by itself. Returns the
/// replies.
pub(super) fn tick(context: &mut Context<'_>) -> Vec<(Token, Reply)> {
    let KeyCounts { calls, is_asking, .. } = &mut context.pubsub.key_counts;
    let Some(oldest) = calls.first() else { return Vec::new() };
    let now = Instant::now();
    if !*is_asking {
        context.pubsub.ask_for_keys();
    } else if oldest.deadline <= now && has_all_shards(&context.core.config().map, context.me.node)
    {
        let overdue = calls.extract_if(.., |it| it.deadline <= now).collect();
        return replies(overdue, &own_sums(context));
    }
    Vec::new()
}

/// Takes the answers to the query. Returns the replies.
pub(super) fn answered(answers: &[Vec<u8>], context: &mut Context<'_>) -> Vec<(Token, Reply)> {
    let (mut census, now) = (Census::of(answers), Instant::now());
    let committed = Rc::new(std::mem::take(&mut census.committed));
    let KeyCounts { calls, is_asking, stuck } = &mut context.pubsub.key_counts;
    let is_done = |call: &mut Call| {
        if !call.is_asked {
            return false;
        }
        let mut behind = census.behind(call.needed.get_or_insert_with(|| Rc::clone(&committed)));
        if call.deadline <= now {
            stuck.extend(behind);
            return true;
        }
        behind.all(|(shard, settled)| stuck.get(&shard) == Some(&settled))
    };
    let done: Vec<_> = calls.extract_if(.., is_done).collect();
    *is_asking = false;
    if calls.iter().any(|it| !it.is_asked) {
        context.pubsub.ask_for_keys();
    }
    let map = &context.core.config().map;
    let lacks_shards = census.shards.len() < map.group_count() as usize;
    let sums = match lacks_shards && has_all_shards(map, context.me.node) {
        true => own_sums(context),
        false => census.sums(map.group_count()),
    };
    replies(done, &sums)
}

fn replies(calls: Vec<Call>, sums: &BTreeMap<u64, (u64, u64)>) -> Vec<(Token, Reply)> {
    let line = |(number, (keys, expires)): (_, &(u64, u64))| {
        format!("db{number}:keys={keys},expires={expires},avg_ttl=0\r\n")
    };
    let reply = |Call { token, mut text, .. }| {
        text.extend(sums.iter().map(line));
        (token, Reply::Verbatim(text))
    };
    calls.into_iter().map(reply).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn census(cores: &[&[&[u64]]]) -> Census {
        let bytes = |words: &&[u64]| Vec::from_iter(words.iter().flat_map(|it| it.to_le_bytes()));
        Census::of(&Vec::from_iter(cores.iter().map(|rows| answer_of(rows.iter().map(bytes)))))
    }

    /// Two replicas of shard 0 claim to lead, and none of shard 1.
    #[test]
    fn each_shard_counts_once_by_its_most_advanced_replica() {
        let old: &[&[u64]] = &[&[0, 5, 0], &[0, 10, 10, 0, 5, 0], &[1, 0, 7, 0, 1, 1, 3, 2, 0]];
        let new: &[&[u64]] = &[&[0, 4, 1], &[0, 13, 12, 0, 4, 1], &[1, 0, 6, 0, 0, 0]];
        for census in [census(&[old, new]), census(&[new, old])] {
            assert_eq!(census.sums(2), [(0, (5, 2)), (3, (2, 0))].into());
            assert_eq!(Vec::from_iter(census.behind(&census.committed)), [(0, 12)]);
        }
    }

    #[test]
    fn shards_that_only_older_nodes_have_count_by_their_leaders() {
        let census = census(&[&[&[0, 4, 0], &[0, 9, 9, 0, 4, 0]], &[&[0, 3, 1]], &[&[7]]]);
        assert_eq!(census.sums(2), [(0, (7, 1))].into());
    }
}
