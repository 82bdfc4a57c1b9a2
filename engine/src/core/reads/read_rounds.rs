//! ReadIndex, batched: one confirmation round for all leaders of a core.
//!
//! A leader may serve a read if a quorum still followed it after the read arrived (thesis §6.4).
//! Asking that group by group costs more than the reads themselves, and the answers rarely change.
//! So each core counts the changes of terms and leaders among its replicas as its *epoch*. It lists
//! the groups in which it follows a node once per epoch, and answers a round with the epoch alone.
//!
//! The epoch changes before a new term is written to the log, and so before a vote or an
//! acknowledgement of that term can leave the core.
//!
//! With [leases](super::leases) a round also asks for a promise, which stands in for later answers.

use coracle_raft::{GroupId, NodeId, Term, quorum_value};

use crate::api::signal::Signal;
use crate::core::groups::Groups;
use crate::core::reads::leases::Lease;
use crate::group::Group;
use crate::group::signal_queue::SignalQueue;
use crate::planted::{Bug, planted};
use crate::request::Task;
use crate::sorted::SortedMap;

/// No core has this epoch: a round that names it is answered with the list.
const UNKNOWN_EPOCH: u64 = 0;

/// The last answer of another node.
#[derive(Debug, Default)]
struct Follower {
    round: u64,
    epoch: u64,
    /// By the number of the group: the term in which it follows this node during `epoch`.
    terms: Vec<Term>,
    /// A read waits for its answer to the next round.
    is_needed: bool,
    /// What it has promised during `epoch`.
    lease: Lease,
}

impl Follower {
    fn follows(&self, group: &Group) -> bool {
        self.terms.get(group.id.get() as usize) == Some(&group.raft.term())
    }
}

/// The leader side and the follower side of one core's read rounds.
#[derive(Debug)]
pub(in crate::core) struct ReadRounds {
    epoch: u64,
    /// Rounds up to this one belong to other processes.
    first: u64,
    /// The newest round that was sent.
    sent: u64,
    is_due: bool,
    /// An answer has come since the waiting groups were looked at.
    has_news: bool,
    followers: SortedMap<NodeId, Follower>,
    /// Groups with reads that wait for a round.
    waiting: Vec<GroupId>,
    /// By the number of the group: the newest round that it waits for, if it is in `waiting`.
    wanted: Vec<Option<u64>>,
}

impl ReadRounds {
    /// `random` keeps rounds and epochs apart from those before a restart.
    pub(in crate::core) fn new(group_count: u32, random: u64) -> Self {
        let first = (random >> 1) + 1;
        Self {
            epoch: first,
            first,
            sent: first,
            is_due: false,
            has_news: false,
            followers: SortedMap::new(),
            waiting: Vec::new(),
            wanted: vec![None; group_count as usize],
        }
    }

    pub(in crate::core) const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Starts a new epoch: a replica here has another term or leader, or is deleted.
    pub(in crate::core) fn next_epoch(&mut self) {
        self.epoch += u64::from(!planted(Bug::EpochKept));
    }

    /// Lets a read wait for the next round, unless its group needs a round of its own. `now` is
    /// given if leases are on. Returns whether one has confirmed the read instead.
    pub(in crate::core) fn read(
        &mut self,
        group: &mut Group,
        task: Task,
        now: Option<u64>,
    ) -> bool {
        let round = self.sent + u64::from(!planted(Bug::SharedRoundReused));
        if !group.read_in_round(task, round) {
            return false;
        }
        if let Some(now) = now {
            other_voters(group)
                .for_each(|node| self.followers.get_or_default(node).lease.need(now));
            if self.has_lease(group, now) {
                // Earlier reads too, so none is overtaken.
                group.round_confirmed(round);
                return true;
            }
        }
        let before = self.wanted[group.id.get() as usize].replace(round);
        if before.is_none() {
            self.waiting.push(group.id);
        }
        if before != Some(round) {
            self.ask_voters(group);
        }
        false
    }

    /// Whether this core holds the leader lease of a group.
    pub(in crate::core) fn has_lease(&self, group: &Group, now: u64) -> bool {
        let raft = &group.raft;
        let is_bound = |node| node == raft.node() || self.has_promise(node, group, now);
        (raft.may_use_lease() || (planted(Bug::LeaseOutlivesTransfer) && group.leads()))
            && quorum_value(raft.membership(), |node| is_bound(node).into()) > 0
    }

    /// Whether the leader of a group here may rely on a node to elect nobody now.
    pub(in crate::core) fn has_promise(&self, node: NodeId, group: &Group, now: u64) -> bool {
        self.followers.get(&node).is_some_and(|it| it.follows(group) && it.lease.holds(now))
    }

    /// Lets the next round go to the nodes whose promises are to be renewed.
    pub(super) fn renew_leases(&mut self, now: u64) {
        for follower in self.followers.values_mut().filter(|it| it.lease.is_due(now)) {
            follower.is_needed = true;
            self.is_due = true;
        }
    }

    /// Voids the lease of a node that has lost its state.
    pub(super) fn void_lease(&mut self, node: NodeId) {
        if let Some(follower) = self.followers.get_mut(&node) {
            follower.lease.void(self.sent);
        }
    }

    fn ask_voters(&mut self, group: &Group) {
        for node in other_voters(group) {
            self.followers.get_or_default(node).is_needed = true;
        }
        self.is_due = true;
    }

    pub(in crate::core) const fn is_due(&self) -> bool {
        self.is_due
    }

    /// Sends the next round. `now` is given if leases are on.
    pub(in crate::core) fn send(&mut self, now: Option<u64>, signals: &mut SignalQueue) {
        self.send_with(now, signals, |follower| follower.epoch);
    }

    fn send_with(
        &mut self,
        now: Option<u64>,
        signals: &mut SignalQueue,
        known: fn(&Follower) -> u64,
    ) {
        if !std::mem::take(&mut self.is_due) {
            return;
        }
        self.sent += 1;
        for (&node, follower) in self.followers.iter_mut().filter(|(_, it)| it.is_needed) {
            follower.is_needed = false;
            signals.push(node, Signal::Round(self.sent, known(follower)));
            if let Some(now) = now.filter(|&now| follower.lease.is_due(now)) {
                follower.lease.asked(now);
                signals.push(node, Signal::Lease(self.sent, now));
            }
        }
    }

    /// Repeats the round once per heartbeat interval: a message may be lost, or the voters may have
    /// changed.
    pub(in crate::core) fn repeat(&mut self, groups: &mut Groups, signals: &mut SignalQueue) {
        self.has_news = true;
        self.confirm(groups);
        for id in self.waiting.clone() {
            self.ask_voters(&groups[id]);
        }
        self.send_with(None, signals, |_| UNKNOWN_EPOCH);
    }

    /// Answers the round of another node, which has the list of epoch `known`.
    pub(in crate::core) fn answer(
        &self,
        to: NodeId,
        (round, known): (u64, u64),
        groups: &Groups,
        signals: &mut SignalQueue,
    ) {
        signals.push(to, Signal::Epoch(round, self.epoch));
        if known == self.epoch {
            return;
        }
        for group in groups.iter().filter(|group| group.seen_leadership().leader == Some(to)) {
            signals.push(to, Signal::Follows(group.id, group.seen_leadership().term, self.epoch));
        }
    }

    pub(in crate::core) fn on_epoch(&mut self, from: NodeId, round: u64, epoch: u64) {
        let Some(follower) = self.followers.get_mut(&from) else { return };
        if round <= follower.round.max(self.first) || round > self.sent {
            return;
        }
        if follower.epoch != epoch {
            follower.terms = vec![Term::default(); self.wanted.len()];
            follower.lease.end();
        }
        (follower.round, follower.epoch) = (round, epoch);
        self.has_news = true;
    }

    pub(in crate::core) fn on_follows(
        &mut self,
        from: NodeId,
        id: GroupId,
        term: Term,
        epoch: u64,
    ) {
        let follower = self.followers.get_mut(&from).filter(|it| it.epoch == epoch);
        if let Some(known) = follower.and_then(|it| it.terms.get_mut(id.get() as usize)) {
            *known = term;
            self.has_news = true;
        }
    }

    pub(in crate::core) fn on_promise(
        &mut self,
        from: NodeId,
        (round, at): (u64, u64),
        epoch: u64,
        now: u64,
    ) {
        let follower = self.followers.get_mut(&from).filter(|it| it.epoch == epoch);
        if let Some(follower) = follower.filter(|_| round > self.first && round <= self.sent) {
            follower.lease.promised(round, at, now);
        }
    }

    /// Releases the reads whose round a quorum of their group has answered.
    pub(in crate::core) fn confirm(&mut self, groups: &mut Groups) {
        if !std::mem::take(&mut self.has_news) {
            return;
        }
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|&id| {
            let waits = self.confirm_group(id, groups);
            if !waits {
                self.wanted[id.get() as usize] = None;
            }
            waits
        });
        self.waiting = waiting;
    }

    /// Returns whether reads of the group still wait.
    fn confirm_group(&self, id: GroupId, groups: &mut Groups) -> bool {
        let Some(oldest) = groups.get(id).and_then(Group::awaited_round) else { return false };
        let raft = &groups[id].raft;
        let reached = quorum_value(raft.membership(), |node| match self.followers.get(&node) {
            _ if node == raft.node() => self.sent,
            Some(it) if it.follows(&groups[id]) => it.round,
            _ => 0,
        });
        if reached < oldest {
            return true;
        }
        groups.mark(id);
        groups.change_reads(id, |group| group.round_confirmed(reached));
        groups[id].awaited_round().is_some()
    }

    /// Forgets nodes that have left the cluster.
    pub(in crate::core) fn retain(&mut self, stays: impl Fn(NodeId) -> bool) {
        self.followers.retain(|&node, _| stays(node));
    }
}

fn other_voters(group: &Group) -> impl Iterator<Item = NodeId> {
    let (me, membership) = (group.raft.node(), group.raft.membership());
    membership.voters.iter().chain(&membership.outgoing).copied().filter(move |&node| node != me)
}
