//! ReadIndex, batched: one confirmation round for all leaders of a core.
//!
//! A leader may serve a read if a quorum still followed it after the read arrived (thesis §6.4).
//! Asking that group by group costs more than the reads themselves, and the answers rarely change.
//! So each core counts the changes of terms and leaders among its replicas as its *epoch*. It lists
//! the groups in which it follows a core once per epoch, and answers a round with the epoch alone.
//!
//! The epoch changes before a new term is written to the log, and so before a vote or an
//! acknowledgement of that term can leave the core.
//!
//! One round is in flight at a time, so the reads that arrive meanwhile share the next.
//!
//! With [leases](super::lease) a round also asks for a promise, which stands in for later answers.

use std::sync::Arc;

use coracle_raft::{GroupId, NodeId, Term, quorum_value};

use crate::api::signal::Signal;
use crate::core::groups::Groups;
use crate::core::rounds::asks::Asks;
use crate::core::rounds::lease::Lease;
use crate::group::Group;
use crate::group::signal_queue::SignalQueue;
use crate::planted::{Bug, planted};
use crate::request::Task;
use crate::sorted::SortedMap;
use crate::{ClusterMap, CoreAddr};

/// No core has this epoch: a round that names it is answered with the list.
const UNKNOWN_EPOCH: u64 = 0;

/// The last answer of a peer core.
#[derive(Debug, Default)]
struct Follower {
    round: u64,
    epoch: u64,
    /// By the number of the group: the term in which it follows this core during `epoch`.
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
    map: Arc<ClusterMap>,
    epoch: u64,
    /// Rounds up to this one belong to other processes.
    first: u64,
    /// The newest round that was sent.
    sent: u64,
    is_due: bool,
    /// That round has no answer yet, and was sent in this tick.
    is_in_flight: bool,
    /// An answer has come since the waiting groups were looked at.
    has_news: bool,
    followers: SortedMap<CoreAddr, Follower>,
    /// Groups with reads that wait for a round.
    waiting: Vec<GroupId>,
    /// By the number of the group: the newest round that it waits for, if it is in `waiting`.
    wanted: Vec<Option<u64>>,
    /// What followers here ask their leaders with each round.
    pub(in crate::core) asks: Asks,
}

impl ReadRounds {
    /// `random` keeps rounds and epochs apart from those before a restart.
    pub(in crate::core) fn new(map: &Arc<ClusterMap>, random: u64) -> Self {
        let (first, group_count) = ((random >> 1) + 1, map.shard_count() + 1);
        Self {
            map: Arc::clone(map),
            epoch: first,
            first,
            sent: first,
            is_due: false,
            is_in_flight: false,
            has_news: false,
            followers: SortedMap::new(),
            waiting: Vec::new(),
            wanted: vec![None; group_count as usize],
            asks: Asks::new(group_count),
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
        let round = self.next_round();
        if !group.read_in_round(task, round) {
            return false;
        }
        let is_alone = group.is_sole_voter();
        if is_alone || self.use_lease(group, now) {
            // Earlier reads too, so none is overtaken.
            group.round_confirmed(round);
            return !is_alone;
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

    /// The round that confirms the reads which arrive now.
    pub(in crate::core) fn next_round(&self) -> u64 {
        self.sent + u64::from(!planted(Bug::SharedRoundReused))
    }

    /// Whether this process has sent a round.
    pub(in crate::core) const fn is_sent(&self, round: u64) -> bool {
        self.first < round && round <= self.sent
    }

    /// Has the next round ask the leader of a group for its commit index, and returns its number.
    pub(in crate::core) fn ask_leader(&mut self, id: GroupId) -> u64 {
        self.asks.add(id);
        self.is_due = true;
        self.next_round()
    }

    /// Whether a lease confirms a read of this leader. `now` is given if leases are on.
    pub(in crate::core) fn use_lease(&mut self, group: &Group, now: Option<u64>) -> bool {
        let Some(now) = now else { return false };
        for at in other_voters(&self.map, group) {
            self.followers.get_or_default(at).lease.need(now);
        }
        self.has_lease(group, now)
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
        self.follower(group, node).is_some_and(|it| it.follows(group) && it.lease.holds(now))
    }

    /// Lets the next round go to the cores whose promises are to be renewed.
    pub(in crate::core) fn renew_leases(&mut self, now: u64) {
        for follower in self.followers.values_mut().filter(|it| it.lease.is_due(now)) {
            follower.is_needed = true;
            self.is_due = true;
        }
    }

    /// Voids the leases of a node that has lost its state.
    pub(in crate::core) fn void_leases(&mut self, node: NodeId) {
        for (_, follower) in self.followers.iter_mut().filter(|(at, _)| at.node == node) {
            follower.lease.void(self.sent);
        }
    }

    pub(in crate::core) fn ask_voters(&mut self, group: &Group) {
        for at in other_voters(&self.map, group) {
            self.followers.get_or_default(at).is_needed = true;
        }
        self.is_due = true;
    }

    pub(in crate::core) const fn is_due(&self) -> bool {
        self.is_due && !self.is_in_flight
    }

    /// Lets the next round go: the last one may have gone only to nodes that are down or far away.
    pub(in crate::core) const fn tick(&mut self) {
        self.is_in_flight = false;
    }

    /// Some node has answered a round.
    pub(in crate::core) const fn note_answer(&mut self, round: u64) {
        self.is_in_flight &= round != self.sent;
    }

    /// Sends the next round, if it is due. `now` is given if leases are on.
    pub(in crate::core) fn send(
        &mut self,
        now: Option<u64>,
        groups: &Groups,
        signals: &mut SignalQueue,
    ) {
        self.send_with(now, groups, signals, |follower| follower.epoch);
    }

    fn send_with(
        &mut self,
        now: Option<u64>,
        groups: &Groups,
        signals: &mut SignalQueue,
        known: fn(&Follower) -> u64,
    ) {
        if !self.is_due() {
            return;
        }
        (self.sent, self.is_due) = (self.sent + 1, false);
        self.is_in_flight = self.asks.send(self.sent, &self.map, groups, signals);
        for (&to, follower) in self.followers.iter_mut().filter(|(_, it)| it.is_needed) {
            (follower.is_needed, self.is_in_flight) = (false, true);
            signals.push(to, Signal::Round(self.sent, known(follower)));
            if let Some(now) = now.filter(|&now| follower.lease.is_due(now)) {
                follower.lease.asked(now);
                signals.push(to, Signal::Lease(self.sent, now));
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
        self.send_with(None, groups, signals, |_| UNKNOWN_EPOCH);
    }

    /// Answers the round of a peer core, which has the list of epoch `known`.
    pub(in crate::core) fn answer(
        &self,
        to: CoreAddr,
        (round, known): (u64, u64),
        groups: &Groups,
        signals: &mut SignalQueue,
    ) {
        signals.push(to, Signal::Epoch(round, self.epoch));
        if known == self.epoch {
            return;
        }
        let shared = groups.iter().filter(|group| self.map.replica_at(group.id, to.node) == to);
        for group in shared.filter(|group| group.seen_leadership().leader == Some(to.node)) {
            signals.push(to, Signal::Follows(group.id, group.seen_leadership().term, self.epoch));
        }
    }

    pub(in crate::core) fn on_epoch(&mut self, from: CoreAddr, round: u64, epoch: u64) {
        self.note_answer(round);
        let Some(follower) = self.followers.get_mut(&from) else { return };
        if round <= follower.round.max(self.first) || round > self.sent {
            return;
        }
        if follower.epoch != epoch {
            follower.terms = vec![Term::default(); self.wanted.len()];
            follower.lease.end();
        }
        (follower.round, follower.epoch) = (round, epoch);
        if planted(Bug::RoundCoversNode) {
            let siblings = self.followers.iter_mut().filter(|(at, _)| at.node == from.node);
            siblings.filter(|(_, it)| it.round > 0).for_each(|(_, it)| it.round = round);
        }
        self.has_news = true;
    }

    pub(in crate::core) fn on_follows(
        &mut self,
        from: CoreAddr,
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
        from: CoreAddr,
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
        let reached = self.reached(&groups[id]);
        if reached < oldest {
            return true;
        }
        groups.mark(id);
        groups.change_reads(id, |group| group.round_confirmed(reached));
        groups[id].awaited_round().is_some()
    }

    /// The newest round that a quorum of a leader has answered in its term.
    pub(in crate::core) fn reached(&self, group: &Group) -> u64 {
        quorum_value(group.raft.membership(), |node| match self.follower(group, node) {
            _ if node == group.raft.node() => self.sent,
            Some(it) if it.follows(group) => it.round,
            _ => 0,
        })
    }

    /// Takes a new layout, and forgets the cores that have left the cluster.
    pub(in crate::core) fn follow(&mut self, map: &Arc<ClusterMap>) {
        self.map = Arc::clone(map);
        self.followers.retain(|&at, _| map.has_core(at));
    }

    /// Only the core that holds a replica can speak for it.
    fn follower(&self, group: &Group, node: NodeId) -> Option<&Follower> {
        self.followers.get(&self.map.replica_at(group.id, node))
    }
}

fn other_voters(map: &ClusterMap, group: &Group) -> impl Iterator<Item = CoreAddr> {
    let (me, membership) = (group.raft.node(), group.raft.membership());
    let voters = membership.voters.iter().chain(&membership.outgoing);
    voters.filter(move |&&node| node != me).map(|&node| map.replica_at(group.id, node))
}
