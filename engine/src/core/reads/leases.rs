//! Lease reads (thesis §6.4.1): a leader needs no round while a quorum promises to elect nobody.
//!
//! A core asks for a promise together with a [read round](super::read_rounds). The promise covers
//! all groups in which the other core follows it at that moment: for [`PROMISE_MS`] those replicas
//! neither vote nor campaign, whatever becomes of their terms. The leader relies on it for
//! [`LEASE_MS`] from before it asked. Each side measures on its own boot clock, so offsets do not
//! matter, and neither do ticks, timeouts or pauses.
//!
//! A promise ends early in two ways, and the leader knows of both. It may ask for an election, by a
//! transfer: see [`coracle_raft::Raft::may_use_lease`]. Or the follower loses its disk: then it has
//! no vote until it has asked the leader about the group.

use coracle_raft::{Body, GroupId, Message, NodeId};

use crate::CoreAddr;
use crate::config::{LEASE_DRIFT_PERCENT, PROMISE_MS};
use crate::core::context::Context;
use crate::core::groups::Activity;
use crate::planted::{Bug, planted};
use crate::sorted::SortedMap;

/// How long a leader relies on a promise.
const LEASE_MS: u64 = 200;
/// The least time between two requests to a core.
const RENEWAL_MS: u64 = 50;
/// How long after the last read a lease is renewed.
const IDLE_MS: u64 = 10_000;

// The slowest leader and the fastest follower; each clock is rounded to milliseconds.
const _: () = assert!(
    (LEASE_MS + 1) * (100 + LEASE_DRIFT_PERCENT) <= (PROMISE_MS - 1) * (100 - LEASE_DRIFT_PERCENT),
    "a lease must end before its promise"
);

/// The lease that a peer core has granted to the leaders of this core. Times are of the boot
/// clock.
#[derive(Debug, Default)]
pub(in crate::core) struct Lease {
    until: u64,
    /// Answers to rounds up to this one may come from a disk that is lost.
    void_round: u64,
    renew_at: u64,
    needed_until: u64,
}

impl Lease {
    pub(in crate::core) const fn holds(&self, now: u64) -> bool {
        now < self.until
    }

    /// Records that a read could use the lease now.
    pub(super) const fn need(&mut self, now: u64) {
        self.needed_until = now + IDLE_MS;
    }

    pub(in crate::core) const fn is_due(&self, now: u64) -> bool {
        self.renew_at <= now && now < self.needed_until
    }

    pub(super) const fn asked(&mut self, now: u64) {
        self.renew_at = now + RENEWAL_MS;
    }

    /// Records the promise that was requested with `round` at `asked_at`.
    pub(super) fn promised(&mut self, round: u64, asked_at: u64, now: u64) {
        let from = if planted(Bug::LeaseFromAnswer) { now } else { asked_at };
        let length = if planted(Bug::LeaseIgnoresDrift) { PROMISE_MS } else { LEASE_MS };
        if round > self.void_round && asked_at <= now {
            self.until = self.until.max(from + length);
        }
    }

    pub(in crate::core) const fn end(&mut self) {
        self.until = 0;
    }

    /// Ends the lease, and ignores late promises for rounds up to `round`.
    pub(super) const fn void(&mut self, round: u64) {
        self.end();
        self.void_round = round;
    }
}

/// The promises that this core has given: until when its replicas elect nobody, by its boot clock.
#[derive(Debug, Default)]
pub(in crate::core) struct Promises {
    /// All of them, for what the last process may have promised. Unknown before the first tick.
    inherited: Option<u64>,
    /// Those that follow a core.
    by_leader: SortedMap<CoreAddr, u64>,
    /// Those that have followed one. This outlives a replica, because another may take its place.
    by_group: SortedMap<GroupId, u64>,
}

impl Promises {
    /// The replica of a group may not follow `leader` any longer. What it has promised stands.
    pub(in crate::core) fn carry_over(&mut self, id: GroupId, leader: Option<CoreAddr>) {
        if let Some(&until) = leader.and_then(|leader| self.by_leader.get(&leader))
            && !planted(Bug::PromiseEndsWithTerm)
        {
            let kept = self.by_group.get_or_default(id);
            *kept = until.max(*kept);
        }
    }

    /// Whether the replica of a group, last seen to follow `leader`, has to elect nobody now.
    pub(in crate::core) fn bind(&self, id: GroupId, leader: Option<CoreAddr>, now: u64) -> bool {
        let current = leader.and_then(|leader| self.by_leader.get(&leader));
        self.inherited.is_none_or(|until| now < until)
            || current.into_iter().chain(self.by_group.get(&id)).any(|&until| now < until)
    }
}

/// Renews leases; called once per tick.
pub(in crate::core) fn tick_leases(ctx: &mut Context) {
    let Some(now) = ctx.lease_clock() else { return };
    ctx.read_rounds.renew_leases(now);
    let wait = if planted(Bug::PromiseForgotten) { 0 } else { PROMISE_MS };
    ctx.promises.inherited.get_or_insert(ctx.clocks.boot_ms() + wait);
}

/// Promises `leader` to elect nobody in the groups that it leads. Returns false if it cannot.
pub(in crate::core) fn promise(ctx: &mut Context, leader: CoreAddr) -> bool {
    if !ctx.config.has_leases || !may_promise(ctx, leader) {
        return false;
    }
    let (now, promises) = (ctx.clocks.boot_ms(), &mut ctx.promises.by_leader);
    promises.retain(|_, until| now < *until);
    promises.insert(leader, now + PROMISE_MS);
    if planted(Bug::PromiseCoversNode) {
        ctx.config
            .map
            .cores_of(leader.node)
            .for_each(|it| _ = promises.insert(it, now + PROMISE_MS));
    }
    true
}

/// A promise covers what the epoch stands for, so no replica may have left that behind, perhaps
/// with a vote. And a core that has stopped leading one group must not keep that group from
/// electing another by renewing the leases of the rest.
fn may_promise(ctx: &Context, leader: CoreAddr) -> bool {
    let (timeout, interval) = (ctx.config.election_timeout_ticks, ctx.config.heartbeat_ticks);
    let patience = u64::from(((timeout - 1) / 2).max(interval));
    let is_overdue = |id, followed: Option<NodeId>, silent_ticks: u64| {
        followed.map(|node| ctx.replica_at(id, node)) == Some(leader)
            && silent_ticks > patience
            && !planted(Bug::PromisedForever)
    };
    ctx.groups.ids().into_iter().all(|id| match *ctx.groups.activity(id) {
        Activity::Leads { .. } => true,
        Activity::Follows { leader, heard, .. } => !is_overdue(id, Some(leader), ctx.ticks - heard),
        Activity::Awake { .. } => {
            let group = &ctx.groups[id];
            (!group.has_leadership_changed() || planted(Bug::PromisedAfterVote))
                && !is_overdue(id, group.raft.leader(), group.raft.silent_ticks())
        }
    })
}

/// Withholds a replica's vote while a promise binds it. Must precede anything that may let it vote
/// or campaign.
pub(in crate::core) fn keep_promise(ctx: &mut Context, id: GroupId) {
    if ctx.config.has_leases {
        let group = &mut ctx.groups[id];
        let leader = group.seen_leadership().leader.map(|it| ctx.config.map.replica_at(id, it));
        let is_bound = ctx.promises.bind(id, leader, ctx.clocks.boot_ms());
        group.raft.withhold_vote(is_bound && !planted(Bug::PromiseBroken));
    }
}

/// Keeps promises and voids leases as a message requires. Must precede stepping the replica.
pub(in crate::core) fn guard_leases(ctx: &mut Context, id: GroupId, message: &Message) {
    match message.body {
        Body::PreVote { .. } | Body::Vote { .. } => keep_promise(ctx, id),
        Body::Recovery | Body::MembershipQuery { is_lost: true, .. }
            if !planted(Bug::LeaseOutlivesDisk) =>
        {
            ctx.read_rounds.void_leases(message.from);
        }
        _ => {}
    }
}
