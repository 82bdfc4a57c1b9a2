//! The moment of the split on one core: buckets go to new replicas, and all parts take up the new
//! groups. No key is touched, and no value is moved.

use std::mem;
use std::sync::Arc;

use coracle_raft::{GroupId, HardState, LogPosition, Membership, Raft, Recovered, Term};

use crate::core::Core;
use crate::core::blocking::leader;
use crate::core::cluster::split::state::whole_group;
use crate::core::context::Context;
use crate::core::values::value_waiters;
use crate::group::{Group, GroupState};
use crate::planted::{Bug, planted};
use crate::request::{Origin, TaskOutcome};
use crate::snapshot::consistency_state::Standing;
use crate::snapshot::pieces::encode_split;
use crate::store::Bucket;

impl Core {
    /// Changes to the layout with a group for each shard. No record may be waiting for its batch.
    #[cold]
    pub(in crate::core) fn apply_split(&mut self) {
        let ctx = &mut self.ctx;
        let whole = whole_group(ctx);
        let (parent, has_led) = (whole.map(|it| it.id), whole.is_some_and(Group::leads));
        let split = whole.and_then(|it| it.next_split().filter(|at| it.founds_children(at.index)));
        let has_missed = whole.is_some_and(|it| it.founds_children(it.raft.last_index().next()))
            && whole.and_then(Group::next_split).is_none();
        let map = Arc::new((*ctx.config.map).clone().grouped(false));
        ctx.groups.are_eager = ctx.eager.review(&map, ctx.config.addr);
        ctx.config.map = map;
        self.checkpoints.forget_open(ctx);
        let buckets = parent.map(|id| self.shrink(id)).unwrap_or_default();
        self.found_children((split, has_missed), buckets);
        self.checkpoints.begin_again(&mut self.ctx, split.is_some());
        if has_led {
            let timeout = u64::from(self.ctx.config.election_timeout_ticks);
            self.split.campaigns_until = self.ctx.ticks + timeout;
            self.split.campaign(&mut self.ctx);
        }
        (self.split.stuck_since, self.split.is_repeated) = (None, false);
        self.follow_configuration();
        self.regroup_commands();
        self.review_pause();
        self.ctx.outgoing.rare().has_split = true;
    }

    /// Leaves a whole group with its own shard, and returns the other buckets.
    fn shrink(&mut self, id: GroupId) -> Vec<Bucket> {
        let ctx = &mut self.ctx;
        let mut waiters = self.value_repairs.forget(id);
        waiters.extend(ctx.reads.forget(id));
        self.value_lending.forget(&waiters);
        value_waiters::read_elsewhere(ctx, id, &waiters);
        leader::release_polls(ctx, id);
        self.gc.groups_changed();
        ctx.read_rounds.next_epoch();
        self.keyspace.scans.group_splits(ctx, id);
        let Context { groups, config, peers, out, tally, drops, .. } = ctx;
        groups.change(id, |group| {
            group.raft.limit_cache(&config.raft(id));
            group.raft.give_up_replica(false);
            group.split(|it| config.map.group_of(it) != id, peers.hasher(), (out, tally, drops))
        })
    }

    /// Makes the replicas of the new groups. Without `split` their leaders have to fill them. If a
    /// member `has_missed` that entry, they vote meanwhile, as its whole replica did.
    fn found_children(
        &mut self,
        (split, has_missed): (Option<LogPosition>, bool),
        mut buckets: Vec<Bucket>,
    ) {
        let (map, ctx) = (Arc::clone(&self.ctx.config.map), &mut self.ctx);
        let Some(parent) = map.parent_on(ctx.config.addr) else { return };
        if let Some(split) = split {
            ctx.state.push(parent, encode_split(split));
        }
        if let Some(group) = ctx.groups.get_mut(parent) {
            group.compaction.set_shared(split.is_some());
        }
        for id in map.children_of(parent) {
            let own = buckets.extract_if(.., |it| map.group_of(it.id) == id).collect();
            let stored = self.split.waiting.remove(&id);
            let is_new = stored.is_none() && self.absent.is_untouched(id);
            match (split, stored) {
                (Some(split), Some(stored)) if !planted(Bug::RepeatedSplitForgets) => {
                    resume_child(ctx, (parent, id), split, stored, own);
                }
                (Some(split), stored) if is_new || stored.is_some() => {
                    self.absent.remove(id);
                    found_child(ctx, (parent, id), split, own);
                }
                (_, stored) => {
                    assert!(!ctx.groups.contains(id), "{id} has begun before its split");
                    own.into_iter().for_each(|mut it: Bucket| it.flush(&mut ctx.drops));
                    if stored.is_some() {
                        self.absent.note_doubt(id);
                        ctx.counters.replicas_behind_split += 1;
                    } else if is_new && has_missed {
                        self.absent.remove(id);
                        found_empty_child(ctx, (parent, id));
                    }
                }
            }
        }
    }

    /// Has the commands that wait choose their groups again.
    fn regroup_commands(&mut self) {
        let ctx = &mut self.ctx;
        ctx.shards().for_each(|id| ctx.peers.note_birth(id, ctx.ticks));
        self.feeds.regroup(&ctx.config.map);
        self.keyspace.waits.regroup(&ctx.config.map);
        self.pipelines.regroup(&ctx.config.map);
        let is_poll = |origin| matches!(origin, Origin::Poll(_));
        let sent = self.forwards.take(|sent| is_poll(sent.task.origin));
        let mut tasks = Vec::from_iter(sent.into_iter().map(|sent| sent.task));
        tasks.extend(self.parked.groups().into_iter().flat_map(|id| self.parked.take(id)));
        let retries = mem::take(&mut ctx.out.retries);
        let (theirs, own): (Vec<_>, Vec<_>) = retries
            .into_iter()
            .partition(|task| task.is_pipelined || matches!(task.origin, Origin::Forwarded { .. }));
        ctx.out.retries = theirs;
        for task in own.into_iter().chain(tasks) {
            match task.origin {
                // These may have keys of several groups.
                Origin::Poll(_) => self.ctx.out.reply(task.origin, leader::NOTHING),
                Origin::Batch { .. } => self.ctx.answer(&task, TaskOutcome::OutOfOrder),
                _ => self.retry(task, None),
            }
        }
    }
}

/// Makes a replica whose log begins behind the split.
fn found_child(
    ctx: &mut Context,
    (parent, id): (GroupId, GroupId),
    split: LogPosition,
    buckets: Vec<Bucket>,
) {
    let membership = ctx.groups[parent].raft.membership_at(split.index).clone();
    let hard_state = HardState { term: split.term, vote: None };
    ctx.state.push_birth(id, (split, &membership), hard_state);
    let log = Recovered {
        hard_state,
        base: split,
        membership,
        last: split.index,
        ..Recovered::default()
    };
    let mut state = GroupState::empty(id, &ctx.config.map, ctx.peers.hasher());
    state.store.set_clock(ctx.groups[parent].store.clock());
    state.consistency = ctx.groups[parent].checks.state();
    if state.consistency.standing != Standing::Agreed {
        ctx.state.push_consistency_state(id, state.consistency);
    }
    let mut child = replica(ctx, id, (log, state), buckets);
    child.inherit(&ctx.groups[parent], split);
    ctx.groups.insert(child);
}

/// Makes a replica without keys or entries. It has promised nothing, so it may vote. But it must
/// not lead, so it takes itself for a learner until a snapshot brings the members.
fn found_empty_child(ctx: &mut Context, (parent, id): (GroupId, GroupId)) {
    let (me, mut voters) = (ctx.config.addr.node, ctx.groups[parent].members());
    voters.retain(|&node| node != me);
    let (learners, configuration) = (vec![me], ctx.config.map.number());
    let membership = Membership { learners, configuration, ..Membership::of_voters(voters) };
    let hard_state = HardState { term: Term::new(1), vote: None };
    ctx.state.push_birth(id, (LogPosition::default(), &membership), hard_state);
    let log = Recovered { hard_state, membership, ..Recovered::default() };
    let state = GroupState::empty(id, &ctx.config.map, ctx.peers.hasher());
    let child = replica(ctx, id, (log, state), Vec::new());
    ctx.groups.insert(child);
}

/// Starts a replica that has waited for the split to be repeated.
fn resume_child(
    ctx: &mut Context,
    (parent, id): (GroupId, GroupId),
    split: LogPosition,
    (log, mut state): (Recovered, GroupState),
    mut buckets: Vec<Bucket>,
) {
    if log.base != split {
        // It was filled or has compacted since, so only its own buckets fit its log.
        let stale = buckets.extract_if(.., |it| it.base.index < split.index);
        stale.for_each(|mut it| it.flush(&mut ctx.drops));
    } else if log.applied <= split.index {
        state.store.set_clock(ctx.groups[parent].store.clock());
    }
    ctx.state.keep_base(id, log.base, &log.membership);
    let child = replica(ctx, id, (log, state), buckets);
    ctx.groups.insert(child);
}

fn replica(
    ctx: &mut Context,
    id: GroupId,
    (log, mut state): (Recovered, GroupState),
    buckets: Vec<Bucket>,
) -> Group {
    buckets.into_iter().for_each(|bucket| state.store.replace_bucket(bucket, &mut ctx.drops));
    Group::new(id, Raft::new(ctx.config.raft(id), log), state, ctx.peers.hasher().clone())
}
