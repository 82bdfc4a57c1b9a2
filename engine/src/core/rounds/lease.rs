//! The two sides of a lease. [`crate::core::reads::leases`] explains and applies them.

use coracle_raft::GroupId;

use crate::CoreAddr;
use crate::config::{LEASE_DRIFT_PERCENT, PROMISE_MS};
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
    pub(in crate::core) inherited: Option<u64>,
    /// Those that follow a core.
    pub(in crate::core) by_leader: SortedMap<CoreAddr, u64>,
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
