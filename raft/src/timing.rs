//! When a replica campaigns, and how long it waits for disks.
//!
//! A driver may know more than ticks tell: that the leader's connection has ended, or that all
//! disks are slow. Neither affects safety, and PreVote keeps a wrong suspicion from deposing a
//! leader that a majority still hears.

use crate::planted::{Bug, planted};
use crate::raft::Raft;
use crate::role::Role;

/// Ticks for the other voters to notice the same loss, or for the leader to be heard again.
const FIRST_WAIT_TICKS: u32 = 2;
/// Ticks between the campaigns of two neighbouring ranks.
const RANK_TICKS: u32 = 3;
/// Early campaigns after one suspicion. Election timeouts take over from there.
const CAMPAIGNS_MAX: u32 = 3;
/// An election takes two writes in turn, each of which may wait for an earlier one.
const WRITES_PER_ELECTION: u64 = 4;
/// Slow disks add at most so many election timeouts to a wait.
const ADDED_TIMEOUTS_MAX: u64 = 10;

impl Raft {
    /// Reports evidence that the leader has failed, such as a connection that was reset. Unless it
    /// is heard again, this follower gives its vote at once, and campaigns within a few ticks.
    ///
    /// Voters should have different ranks, from 0 on, so that they campaign in turn.
    pub fn suspect_leader(&mut self, rank: u32) {
        if self.role == Role::Follower && self.leader.is_some() {
            let wait_ticks = rank.saturating_mul(RANK_TICKS).saturating_add(FIRST_WAIT_TICKS);
            self.suspicion.get_or_insert((wait_ticks, CAMPAIGNS_MAX));
        }
    }

    /// Says how long a write takes at present on the disks of a majority of the group. Timeouts
    /// that include a write grow with it, by up to ten election timeouts. Default: 0.
    #[inline]
    pub fn set_write_ticks(&mut self, ticks: u64) {
        let most = ADDED_TIMEOUTS_MAX * u64::from(self.config.election_timeout_ticks);
        let most = if planted(Bug::DiskJudgedAlone) { 0 } else { most };
        self.disk_allowance_ticks = ticks.saturating_mul(WRITES_PER_ELECTION).min(most);
    }

    /// How long a write, or an answer that follows one, may take.
    pub(crate) fn write_patience_ticks(&self) -> u64 {
        u64::from(self.config.election_timeout_ticks) + self.disk_allowance_ticks
    }

    /// Whether writes have made no progress for much longer than others need. Such a replica must
    /// not lead: its heartbeats would keep a group from electing one that can write.
    pub(crate) fn disk_is_stuck(&self) -> bool {
        self.now - self.disk_moved_at >= self.write_patience_ticks()
    }

    /// Campaigns if it is time to. Called once per tick, except on a leader.
    pub(crate) fn tick_election(&mut self) {
        let allowance = if self.is_electing { self.disk_allowance_ticks } else { 0 };
        let is_overdue = self.now - self.heard_at >= u64::from(self.timeout_ticks) + allowance;
        if self.tick_suspicion() || is_overdue {
            self.campaign();
        }
    }

    /// Leaves the election to a rival that has got this replica's pre-vote.
    pub(crate) fn yield_to_rival(&mut self) {
        if let Some((_, campaigns_left)) = &mut self.suspicion {
            *campaigns_left = 0;
        }
        if self.role == Role::PreCandidate {
            self.role = Role::Follower;
        }
    }

    /// Returns whether an early campaign is due.
    fn tick_suspicion(&mut self) -> bool {
        // The promises of all voters end together, and their ranks must still keep them apart.
        let Some((wait_ticks, left @ 1..)) = self.suspicion.filter(|_| !self.withholds_vote) else {
            return false;
        };
        let round_ticks = RANK_TICKS * self.membership().voters.len() as u32;
        let is_due = wait_ticks <= 1;
        self.suspicion =
            Some(if is_due { (round_ticks, left - 1) } else { (wait_ticks - 1, left) });
        is_due
    }
}
