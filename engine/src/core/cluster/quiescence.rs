//! Groups with nothing to do are quiescent: they get no ticks, and send no heartbeats of their own.
//!
//! Once per heartbeat interval a core lists its quiescent leaders to their followers, and pings the
//! other nodes. A follower wakes when its group is missing from the lists, in time for its usual
//! election timeout. Leaders wake when a node starts or stops answering pings, and then check their
//! quorums as usual. Anything else that happens to a group wakes it too. The lists are complete
//! each time, so a lost message or a restart leaves no group asleep without a leader.

use coracle_raft::{GroupId, LogIndex, NodeId, Term};

use crate::CoreAddr;
use crate::FeatureLevel;
use crate::api::signal::Signal;
use crate::core::Core;
use crate::core::context::Context;
use crate::core::groups::Activity;
use crate::core::lookahead::Lookahead;
use crate::group::Group;

impl Core {
    /// The combined messages of another core.
    pub(in crate::core) fn signals(&mut self, from: CoreAddr, bytes: &[u8]) {
        let me = self.ctx.config.addr;
        if from.core != me.core {
            self.ctx.counters.ignored_messages += 1;
            return;
        }
        let mut coming = Signal::all(bytes).map(Signal::stepped_group);
        let first = [coming.next().flatten(), coming.next().flatten()];
        let mut ahead = Lookahead::new(&self.ctx.groups, first);
        for signal in Signal::all(bytes) {
            ahead.advance(&self.ctx.groups, coming.next().flatten());
            if !self.ctx.take_signal(from, signal)
                && let Some((group, message)) = signal.to_message(from.node, me.node)
            {
                self.step(group, message);
            }
        }
        self.ctx.read_rounds.confirm(&mut self.ctx.groups);
    }
}

impl Context {
    /// Signals are used once all nodes know them.
    pub(in crate::core) fn update_signal_readers(&mut self) {
        let nodes = self.peer_cores().into_iter().map(|peer| peer.node);
        let are_known = self.config.map.level() >= FeatureLevel::V1;
        let readers = nodes.filter(|&node| are_known && self.is_dynamic(node));
        self.signals.set_readers(&readers.collect::<Vec<_>>());
    }

    /// Once per heartbeat interval.
    pub(in crate::core) fn tick_quiescence(&mut self) {
        let (timeout, interval) = (self.config.election_timeout_ticks, self.config.heartbeat_ticks);
        let (now, interval) = (self.ticks, u64::from(interval));
        let patience = (u64::from(timeout) / 2).max(interval);
        let peer_cores = self.peer_cores();
        let answers = |to: &&CoreAddr| self.links[*to].pong.is_some_and(|at| now - at <= patience);
        let answering: Vec<_> = peer_cores.iter().filter(answers).map(|to| to.node).collect();
        let has_changed = answering != self.answering;
        self.answering = answering;
        let mut leads = false;
        for id in self.groups.ids() {
            match *self.groups.activity(id) {
                Activity::Follows { heard, .. } if now - heard + interval >= timeout.into() => {
                    self.groups.mark(id);
                }
                Activity::Leads { .. } if has_changed => self.groups.mark(id),
                // A heartbeat has told the followers what is committed by then.
                Activity::Awake { since } if now - since > 2 * interval => self.quiesce_leader(id),
                _ => {}
            }
            match self.groups.activity(id) {
                Activity::Leads { term, followers } => {
                    leads = true;
                    for &to in followers {
                        self.signals.push(to, Signal::Quiescent(id, *term));
                    }
                }
                Activity::Awake { .. } => leads |= self.groups.are_led(id),
                Activity::Follows { .. } => {}
            }
        }
        for to in peer_cores.iter().filter(|_| leads) {
            self.signals.push(to.node, Signal::Ping);
        }
    }

    fn quiesce_leader(&mut self, id: GroupId) {
        let group = &self.groups[id];
        if self.may_quiesce(group) {
            let followers = group.raft.progress().map(|(node, _)| node).collect();
            self.groups.quiesce(id, Activity::Leads { term: group.raft.term(), followers });
        }
    }

    /// Whether a leader has a quorum, and has nothing to send to the followers that answer.
    fn may_quiesce(&self, group: &Group) -> bool {
        let raft = &group.raft;
        let answering = || raft.progress().filter(|(node, _)| self.answering.contains(node));
        self.config.map.level() >= FeatureLevel::V1
            && group.shared_time(&self.clocks).is_some()
            && group.is_idle()
            && self.has_desired_members(group)
            && !self.must_change_members(group)
            && 2 * (answering().count() + 1) > raft.membership().voters.len()
            && answering().all(|(_, progress)| progress.matched == raft.last_index())
    }

    /// Returns false if the signal has to go the way of any message of consensus.
    fn take_signal(&mut self, from: CoreAddr, signal: Signal) -> bool {
        let answer = match signal {
            Signal::Heartbeat(id, term, commit, round) => {
                let is_taken = self.take_heartbeat(id, from.node, term, commit, round);
                return is_taken && self.signals.push(from.node, Signal::Echo(id, term, round));
            }
            Signal::Echo(..) | Signal::Accepted(..) => return false,
            Signal::Quiescent(id, term) => {
                (!self.quiesce_follower(id, from.node, term)).then_some(Signal::Wake(id))
            }
            Signal::Wake(id) => {
                self.groups.wake(id);
                None
            }
            Signal::Round(round, epoch) => {
                self.read_rounds.answer(from.node, (round, epoch), &self.groups, &mut self.signals);
                None
            }
            Signal::Epoch(round, epoch) => {
                self.read_rounds.on_epoch(from.node, round, epoch);
                None
            }
            Signal::Follows(id, term, epoch) => {
                self.read_rounds.on_follows(from.node, id, term, epoch);
                None
            }
            Signal::Lease(round, at) => self
                .promise(from.node)
                .then(|| Signal::Promise(round, at, self.read_rounds.epoch())),
            Signal::Promise(round, at, epoch) => {
                if let Some(now) = self.lease_clock() {
                    self.read_rounds.on_promise(from.node, (round, at), epoch, now);
                }
                None
            }
            Signal::Ping => Some(Signal::Pong),
            Signal::Pong => {
                self.links.entry(from).and_modify(|link| link.pong = Some(self.ticks));
                None
            }
        };
        if let Some(answer) = answer {
            self.signals.push(from.node, answer);
        }
        true
    }

    /// Most heartbeats change nothing, and need no turn of their group.
    fn take_heartbeat(
        &mut self,
        id: GroupId,
        from: NodeId,
        term: Term,
        commit: LogIndex,
        round: u64,
    ) -> bool {
        self.groups.wake(id);
        let Some(group) = self.groups.get_mut(id) else { return false };
        let is_news = commit > group.raft.commit();
        let is_taken = group.raft.take_heartbeat(from, term, commit, round);
        if is_news {
            self.groups.mark(id);
        }
        is_taken
    }

    /// Returns whether the replica here needs nothing else of its leader.
    fn quiesce_follower(&mut self, id: GroupId, leader: NodeId, term: Term) -> bool {
        if self.groups.renew_quiescence(id, leader, term) {
            return true;
        }
        if !self.take_heartbeat(id, leader, term, LogIndex::ZERO, 0) {
            return false;
        }
        let group = &self.groups[id];
        let has_all = group.raft.commit() == group.raft.last_index();
        if group.is_idle() {
            self.groups.quiesce(id, Activity::Follows { leader, term, heard: self.ticks });
        }
        has_all
    }
}
