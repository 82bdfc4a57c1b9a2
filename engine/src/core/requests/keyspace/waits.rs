//! `WAIT`: how many replicas beside the leader have the earlier writes of a client.
//!
//! The core asks the leader of each shard that the client has written to. The first question is a
//! linearizable read, so the commit index in its answer covers those writes. Later ones name that
//! index, and so do not chase the writes of other clients. The lowest count is the reply.

use std::collections::BTreeMap;

use coracle_raft::{GroupId, NodeId};
use smallvec::SmallVec;

use crate::command::encoding::{Header, Op};
use crate::command::{self, Command};
use crate::core::context::Context;
use crate::core::requests::keyspace::step::Step;
use crate::request::{Origin, TaskOutcome};
use crate::{ClientId, ClusterMap, Reply, WallMillis};

/// Rounds of questions without a pause: a healthy follower is only a write to its disk behind.
/// After them, one shard is asked per tick.
const EAGER_ROUNDS: u32 = 16;

/// In place of an index: the leader's commit index.
const COMMITTED: i64 = -1;

/// The shards that a client has sent writes to, a bit for each.
#[derive(Debug, Default)]
pub(in crate::core) struct Written(SmallVec<[u64; 1]>);

impl Written {
    #[inline(always)]
    pub(in crate::core) fn insert(&mut self, group: GroupId) {
        let word = group.get() as usize / 64;
        if word >= self.0.len() {
            self.0.resize(word + 1, 0);
        }
        self.0[word] |= 1 << (group.get() % 64);
    }

    /// Adds the groups that have split from its own.
    pub(in crate::core) fn regroup(&mut self, map: &ClusterMap) {
        for child in (0..map.group_count()).map(GroupId::new) {
            if map.parent_of(child).is_some_and(|parent| self.contains(parent)) {
                self.insert(child);
            }
        }
    }

    pub(in crate::core) fn count(&self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }

    fn contains(&self, group: GroupId) -> bool {
        let word = self.0.get(group.get() as usize / 64);
        word.is_some_and(|word| word & 1 << (group.get() % 64) != 0)
    }
}

/// The `WAIT`s under way on one core: at most one for each client, whose later commands wait.
#[derive(Debug, Default)]
pub(in crate::core) struct Waits {
    open: BTreeMap<u64, Wait>,
}

#[derive(Debug)]
struct Wait {
    origin: Origin,
    at: WallMillis,
    wanted: u64,
    is_aof: bool,
    /// By the boot clock.
    until_ms: u64,
    /// By ascending number.
    shards: Vec<Shard>,
    unanswered: usize,
    eager_rounds: u32,
}

#[derive(Clone, Copy, Debug)]
struct Shard {
    group: GroupId,
    /// The entry that a replica must have.
    index: i64,
    /// The replicas that had it when the leader answered last.
    count: u64,
}

impl Waits {
    pub(super) fn contains(&self, id: u64) -> bool {
        self.open.contains_key(&id)
    }

    pub(super) fn forget(&mut self, is_gone: impl Fn(Origin) -> bool) {
        self.open.retain(|_, wait| !is_gone(wait.origin));
    }

    /// Asks the groups that have split too. Their indexes go on from those of the whole group.
    pub(in crate::core) fn regroup(&mut self, map: &ClusterMap) {
        for Wait { shards, .. } in self.open.values_mut() {
            for parent in shards.clone() {
                shards.extend(map.children_of(parent.group).map(|group| Shard { group, ..parent }));
            }
            shards.sort_by_key(|shard| shard.group);
        }
    }

    /// Takes an [`Op::Wait`].
    pub(super) fn begin(
        &mut self,
        ctx: &Context,
        id: u64,
        origin: Origin,
        command: &Command,
        written: &Written,
    ) -> Step {
        let (view, map) = (command.view(), &ctx.config.map);
        let all = (0..map.group_count()).map(GroupId::new);
        // As in Redis, every replica that is connected has the writes of a client without any.
        let has_written = all.clone().any(|group| written.contains(group));
        let groups = all.filter(|&group| !has_written || written.contains(group));
        let index = if has_written { COMMITTED } else { 0 };
        let until_ms = match view.number(1).cast_unsigned() {
            0 => u64::MAX,
            timeout_ms => ctx.clocks.boot_ms().saturating_add(timeout_ms),
        };
        let mut wait = Wait {
            origin,
            at: view.at,
            wanted: view.number(0).cast_unsigned(),
            is_aof: view.flags & command::Wait::AOF != 0,
            until_ms,
            shards: groups.map(|group| Shard { group, index, count: 0 }).collect(),
            unanswered: 0,
            eager_rounds: EAGER_ROUNDS,
        };
        let step = wait.ask(ctx, id, |_| true);
        self.open.insert(id, wait);
        step
    }

    /// Handles the answer of a shard's leader, or the failure to reach it.
    pub(super) fn answered(
        &mut self,
        ctx: &Context,
        id: u64,
        group: GroupId,
        outcome: TaskOutcome,
    ) -> Step {
        let Some(wait) = self.open.get_mut(&id) else { return Step::Wait };
        wait.take_answer(ctx, group, outcome);
        let wanted = wait.wanted;
        if wait.unanswered > 0 {
            Step::Wait
        } else if wait.count() >= wanted {
            self.open.remove(&id).map_or(Step::Wait, Wait::done)
        } else if wait.eager_rounds > 0 {
            wait.eager_rounds -= 1;
            wait.ask(ctx, id, |shard| shard.count < wanted)
        } else {
            Step::Wait
        }
    }

    /// Answers the commands that have timed out, and polls again for the others.
    pub(in crate::core) fn tick(
        &mut self,
        ctx: &Context,
        is_leaving: impl Fn(ClientId) -> bool,
    ) -> Vec<Step> {
        let is_over = |_: &u64, wait: &mut Wait| {
            let is_left = matches!(wait.origin, Origin::Client(it) if is_leaving(it.client));
            let gives_up = is_left && wait.unanswered == 0;
            gives_up || wait.until_ms <= ctx.clocks.boot_ms()
        };
        let mut steps: Vec<_> =
            self.open.extract_if(.., is_over).map(|(_, it)| it.done()).collect();
        for (&id, wait) in self.open.iter_mut().filter(|(_, it)| it.unanswered == 0) {
            // No other shard matters before the one with the lowest count has a higher one.
            let lowest = wait.shards.iter().min_by_key(|shard| shard.count).map(|it| it.group);
            steps.push(wait.ask(ctx, id, |shard| Some(shard.group) == lowest));
        }
        steps
    }
}

impl Wait {
    fn count(&self) -> u64 {
        self.shards.iter().map(|shard| shard.count).min().unwrap_or(0)
    }

    fn done(self) -> Step {
        let count = Reply::Integer(self.count().cast_signed());
        // The "local" server is the cluster, which acknowledges only durable writes.
        let reply = if self.is_aof { Reply::Array(vec![Reply::Integer(1), count]) } else { count };
        Step::Done(self.origin, reply.into())
    }

    fn ask(&mut self, ctx: &Context, id: u64, is_asked: impl Fn(&Shard) -> bool) -> Step {
        let question = |&Shard { group, index, .. }: &Shard| {
            let header = Header::new(Op::Holders, ctx.config.map.first_slot(group), self.at);
            (group, header.encode(&[&index.to_le_bytes()]))
        };
        let parts: Vec<_> = self.shards.iter().filter(|it| is_asked(it)).map(question).collect();
        self.unanswered = parts.len();
        Step::Ask { id, at: self.at, parts }
    }

    fn take_answer(&mut self, ctx: &Context, group: GroupId, outcome: TaskOutcome) {
        self.unanswered -= 1;
        let TaskOutcome::Done(Reply::Array(numbers)) = outcome else { return };
        let [Reply::Integer(index), holders @ ..] = &numbers[..] else { return };
        // A leader remembers what a follower had when it died.
        let is_connected = |holder: &&Reply| {
            let &&Reply::Integer(node) = holder else { return false };
            let node = NodeId::new(node as u32);
            node == ctx.config.addr.node || ctx.peers.is_linked(ctx.replica_at(group, node))
        };
        let count = holders.iter().filter(is_connected).count() as u64;
        let position = self.shards.partition_point(|shard| shard.group < group);
        let shard = &mut self.shards[position];
        if count > shard.count {
            // The replica may have caught up in the other shards too.
            self.eager_rounds = self.eager_rounds.max(1);
        }
        (shard.index, shard.count) = (*index, count);
    }
}
