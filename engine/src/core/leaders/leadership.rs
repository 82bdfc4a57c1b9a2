//! Leader balancing: the preferred leader of a group campaigns first at the start, and gets
//! leadership back once it has been caught up for a while. A node that is about to stop hands over
//! everything, and so does a slow one.

use coracle_raft::{GroupId, NodeId, Progress, Role, SendState, TransferError};

use crate::CoreAddr;
use crate::core::context::Context;
use crate::core::leaders::demand::Demand;
use crate::core::space::disk_space;
use crate::store::stable_hash;

/// Ticks between two looks at a group led away from its preferred leader.
const CHECK_TICKS: u64 = 16;
/// Ticks between two attempts of a preferred leader to start the first election.
const FIRST_CAMPAIGN_TICKS: u64 = 3;
/// Entries the preferred leader may be behind and still count as caught up.
const BEHIND_ENTRIES_MAX: u64 = 1024;
/// How many times longer the wait becomes at most when hand-overs do not last.
const BACK_OFF_MAX: u64 = 16;
/// How many times the usual wait a leader stays with the clients that it has gone to: a minute.
const STAY_WAITS: u64 = 12;
/// Times one leadership is handed over by a core that resigns: when all nodes stop at once, it
/// must not go round for ever.
const RESIGNATIONS_MAX: u8 = 3;

/// The state of leader balancing for one group led here.
#[derive(Clone, Copy, Debug, Default)]
struct Balance {
    /// Tick since which the preferred leader has been caught up.
    ready_since: u64,
    /// Tick of the last hand-over.
    handed_over_at: u64,
    /// Ticks to wait beyond the configured ones; grows while hand-overs do not last.
    extra_wait: u64,
    /// The preferred leader was not there yet, because the cluster starts or the shard moves. It
    /// has not failed, so it takes over at once.
    is_interim: bool,
    /// The node that the wait is for.
    wanted: Option<NodeId>,
    /// It has come here for the clients, and follows no others before this tick.
    stays_until: u64,
    /// Times it was handed over because this core resigns.
    resignations: u8,
}

impl Balance {
    /// Leadership has come here at `tick`.
    const fn became_leader(&mut self, tick: u64, is_interim: bool) {
        self.ready_since = tick;
        self.is_interim = is_interim;
        if tick - self.handed_over_at > 4 * self.extra_wait {
            self.extra_wait = 0;
        }
    }
}

/// The state of leader balancing on one core.
#[derive(Debug)]
pub(in crate::core) struct Leaderships {
    /// By the number of the group.
    balance: Vec<Balance>,
    pub(in crate::core) demand: Demand,
}

impl Leaderships {
    /// `count` is the number of groups in the cluster.
    pub(in crate::core) fn new(count: u32) -> Self {
        Self { balance: vec![Balance::default(); count as usize], demand: Demand::default() }
    }

    fn of(&mut self, id: GroupId) -> &mut Balance {
        &mut self.balance[id.get() as usize]
    }

    /// Records an election that is won now; see [`Balance::is_interim`].
    pub(in crate::core) fn won(&mut self, ctx: &Context, id: GroupId, is_interim: bool) {
        let follows = ctx.config.map.follows_clients(id);
        let is_wanted = self.demand.wanted_leader(ctx, id) == Some(ctx.config.addr.node);
        let waits = if follows && is_wanted { STAY_WAITS } else { 0 };
        self.of(id).stays_until = ctx.ticks + waits * u64::from(ctx.config.balance_after_ticks);
        self.of(id).became_leader(ctx.ticks, is_interim);
    }

    /// Balances the leadership of one group; called once per tick.
    pub(in crate::core) fn tick(&mut self, id: GroupId, ctx: &mut Context) {
        let me = ctx.config.addr.node;
        if ctx.config.map.preferred_leader(id) == me {
            campaign_first(ctx, id);
        }
        if ctx.config.balance_after_ticks == 0 || !ctx.ticks.is_multiple_of(CHECK_TICKS) {
            return;
        }
        let (wanted, balance) = (self.demand.wanted_leader(ctx, id), self.of(id));
        let follows = ctx.config.map.follows_clients(id);
        // Clients overrule the first placement for good.
        balance.is_interim &= !follows || wanted.is_none();
        let wanted = wanted.or(balance.is_interim.then(|| ctx.config.map.preferred_leader(id)));
        if std::mem::replace(&mut balance.wanted, wanted) != wanted && follows {
            balance.ready_since = ctx.ticks;
        }
        let stays = follows && ctx.ticks < balance.stays_until;
        if let Some(to) = wanted.filter(|&to| to != me && !stays) {
            self.hand_over(id, to, ctx);
        }
    }

    /// Transfers every leadership here to the most up-to-date follower. Returns how many are still
    /// here that another replica could take.
    pub(in crate::core) fn resign(&mut self, ctx: &mut Context) -> usize {
        let led = ctx.groups.ids().into_iter().filter(|&id| ctx.groups.are_led(id));
        let led: Vec<_> = led.collect();
        led.into_iter().filter(|&id| self.resign_group(id, ctx)).count()
    }

    /// Whether it makes sense to wait for this leadership to move.
    fn resign_group(&mut self, id: GroupId, ctx: &mut Context) -> bool {
        let group = &ctx.groups[id];
        let fit = |node| {
            ctx.peers.is_linked(ctx.replica_at(id, node)) && !group.checks.has_diverged(node)
        };
        let followers = group.successors().filter(|&(node, _)| fit(node));
        let merit = |&(node, progress): &(_, &Progress)| {
            (!is_hampered(ctx, ctx.replica_at(id, node)), progress.matched)
        };
        let Some((to, progress)) = followers.max_by_key(merit) else {
            return false;
        };
        if progress.state != SendState::Replicate {
            // Its answer, or the rest of what it lacks, is on the way.
            return true;
        }
        if self.of(id).resignations >= RESIGNATIONS_MAX {
            return false;
        }
        match ctx.groups[id].raft.transfer_leadership(to) {
            Ok(()) => {
                self.of(id).resignations += 1;
                ctx.groups.mark(id);
                true
            }
            Err(error) => matches!(error, TransferError::InProgress { .. }),
        }
    }

    /// Hands leadership to the node that should have it, if that has been safe for long enough.
    fn hand_over(&mut self, id: GroupId, preferred: NodeId, ctx: &mut Context) {
        let at = ctx.replica_at(id, preferred);
        let is_unfit = is_hampered(ctx, at) || disk_space::is_short_of_space(ctx, at);
        let (now, balance) = (ctx.ticks, self.of(id));
        let group = &mut ctx.groups[id];
        let is_outdated = group.raft.membership().configuration > ctx.config.map.number();
        if !group.leads() || group.checks.has_diverged(preferred) || is_outdated {
            return;
        }
        let commit = group.raft.commit();
        let caught_up = !is_unfit
            && group.raft.progress().any(|(node, progress)| {
                node == preferred
                    && progress.state == SendState::Replicate
                    && commit.since(progress.matched) <= BEHIND_ENTRIES_MAX
            });
        if !caught_up {
            balance.ready_since = now;
            return;
        }
        let wait = u64::from(ctx.config.balance_after_ticks);
        let due = if balance.is_interim { 0 } else { wait } + balance.extra_wait;
        if now - balance.ready_since < due || group.is_flushing() {
            return;
        }
        if group.raft.transfer_leadership(preferred).is_ok() {
            balance.ready_since = now;
            balance.handed_over_at = now;
            balance.extra_wait = (2 * balance.extra_wait + wait).min(BACK_OFF_MAX * wait);
            ctx.counters.balanced += 1;
            ctx.groups.mark(id);
        }
    }
}

/// Hastens the elections of the groups that a core leads, because a link to it has ended.
pub(in crate::core) fn suspect(ctx: &mut Context, lost: CoreAddr) {
    let (me, leader) = (ctx.config.addr.node, lost.node);
    for id in ctx.groups.ids() {
        let raft = &ctx.groups[id].raft;
        let follows = raft.leader() == Some(leader) && ctx.replica_at(id, leader) == lost;
        if follows && raft.membership().is_voter(me) {
            let rivals = raft.membership().voters.iter().filter(|&&node| node != leader);
            let ahead = rivals.filter(|&&it| succession(ctx, id, it) < succession(ctx, id, me));
            let rank = ahead.count() as u32;
            ctx.groups.wake(id);
            ctx.groups[id].raft.suspect_leader(rank);
        }
    }
}

/// Transfers a leadership of this slow core, if a follower is fit for it.
pub(in crate::core) fn shed_to_faster(ctx: &mut Context, id: GroupId) {
    let group = &ctx.groups[id];
    let fit = group.successors().filter(|&(node, progress)| {
        ctx.delays.is_well(ctx.replica_at(id, node), ctx.clocks.boot_ms())
            && progress.state == SendState::Replicate
            && group.raft.commit().since(progress.matched) <= BEHIND_ENTRIES_MAX
            && !group.checks.has_diverged(node)
            && !disk_space::is_short_of_space(ctx, ctx.replica_at(id, node))
    });
    if let Some(to) = fit.map(|(node, _)| node).min_by_key(|&node| succession(ctx, id, node)) {
        shed_leadership_to(ctx, id, |node| node == to);
    }
}

/// Whether a core would keep clients waiting as a leader.
fn is_hampered(ctx: &Context, at: CoreAddr) -> bool {
    let is_here = at == ctx.config.addr;
    ctx.is_slow(at)
        || if is_here { ctx.delays.own.is_replaying } else { ctx.delays.is_replaying(at) }
}

/// Sorts the successors of a leader alike on all nodes, and differently in each group.
pub(in crate::core) fn succession(ctx: &Context, id: GroupId, node: NodeId) -> impl Ord + use<> {
    let lot = stable_hash(&node.get().to_le_bytes(), id.get().into());
    (is_hampered(ctx, ctx.replica_at(id, node)), node != ctx.config.map.preferred_leader(id), lot)
}

/// At the start the preferred leader of a group does not wait for the others to time out.
fn campaign_first(ctx: &mut Context, id: GroupId) {
    // The controller begins later than the shards.
    let is_unborn = id == ctx.config.map.controller() && ctx.groups[id].raft.term().get() == 0;
    let early = is_unborn || ctx.ticks <= u64::from(ctx.config.election_timeout_ticks);
    let raft = &mut ctx.groups[id].raft;
    let due = ctx.ticks % FIRST_CAMPAIGN_TICKS == 1;
    if early && due && raft.leader().is_none() && raft.role() == Role::Follower {
        raft.campaign();
        ctx.groups.mark(id);
    }
}

/// Transfers a leadership to the most up-to-date replicating follower, if there is one, because
/// this replica cannot serve the group.
pub(in crate::core) fn shed_leadership(ctx: &mut Context, id: GroupId) {
    shed_leadership_to(ctx, id, |_| true);
}

/// As [`shed_leadership`], to one of those that are `fit`.
pub(in crate::core) fn shed_leadership_to(
    ctx: &mut Context,
    id: GroupId,
    fit: impl Fn(NodeId) -> bool,
) {
    let group = &mut ctx.groups[id];
    let followers = group.successors().filter(|&(node, progress)| {
        progress.state == SendState::Replicate && !group.checks.has_diverged(node) && fit(node)
    });
    let Some((to, _)) = followers.max_by_key(|(_, progress)| progress.matched) else { return };
    if group.leads() && group.raft.transfer_leadership(to).is_ok() {
        ctx.counters.leaderships_shed += 1;
        ctx.groups.mark(id);
    }
}
