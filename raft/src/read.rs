//! ReadIndex: linearizable reads without log entries (thesis §6.4).
//!
//! A read is confirmed by echoes of a quorum to a round that was sent after the read arrived.
//! Reads that arrive between two sends share a round; there are no contexts on the wire that
//! could be taken for those of another leader.

use std::collections::VecDeque;

use crate::catch_up::CatchUp;
use crate::planted::{Bug, planted};
use crate::raft::Raft;
use crate::role::Role;
use crate::{Body, LogIndex, NodeId, ReadState, Term};

/// The origin of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Asker {
    /// `None`: this replica's own driver.
    node: Option<NodeId>,
    context: u64,
}

/// Pending ReadIndex requests.
#[derive(Debug)]
pub(crate) struct Reads {
    max: usize,
    /// Leader: reads that wait for the first commit of the term.
    early: Vec<Asker>,
    /// Leader: reads that wait for the next round to be sent.
    unsent: Vec<(Asker, LogIndex)>,
    /// Leader: reads that wait for a quorum to echo their round; ascending.
    sent: VecDeque<(u64, Asker, LogIndex)>,
    /// Follower: reads forwarded to the leader, as context and tick.
    forwarded: VecDeque<(u64, u64)>,
}

impl Reads {
    pub(crate) const fn new(max: usize) -> Self {
        Self {
            max,
            early: Vec::new(),
            unsent: Vec::new(),
            sent: VecDeque::new(),
            forwarded: VecDeque::new(),
        }
    }

    /// Whether reads wait for a send.
    pub(crate) fn wants_round(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Assigns the waiting reads to `round`, which is being sent now.
    pub(crate) fn round_sent(&mut self, round: u64) {
        if self.wants_round() {
            self.sent.extend(self.unsent.drain(..).map(|(asker, index)| (round, asker, index)));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn is_full(&self) -> bool {
        self.len() >= self.max
    }

    fn len(&self) -> usize {
        self.early.len() + self.unsent.len() + self.sent.len() + self.forwarded.len()
    }
}

impl Raft {
    /// Requests a read index: reads served after applying it are linearizable. The answer arrives
    /// exactly once in [`crate::Ready::reads`]. Its index is `None` if leadership or term changed
    /// or the leader did not answer; retry then. Contexts must be unique and below 2^63; larger
    /// ones are reserved for the replica's internal reads.
    pub fn read_index(&mut self, context: u64) {
        let asker = Asker { node: None, context };
        if self.role == Role::Leader {
            return self.read_as_leader(asker);
        }
        match self.leader {
            Some(_) if planted(Bug::FollowerReadsOwnCommit) => {
                self.answer(asker, Some(self.log.commit()));
            }
            Some(leader) if !self.reads.is_full() => {
                self.reads.forwarded.push_back((context, self.now));
                self.send(leader, Body::ReadIndex { context });
            }
            _ => self.answer(asker, None),
        }
    }

    /// Refuses a [`Body::ReadIndex`], in place of [`Raft::step`]. Its sender asks again.
    pub fn refuse_read_index(&mut self, from: NodeId, context: u64) {
        self.answer(Asker { node: Some(from), context }, None);
    }

    /// Takes a commit index that `from` has reported as leader of `term`, outside of a
    /// [`crate::Message`]. It is ignored unless this replica follows that leader.
    pub fn take_commit_index(&mut self, from: NodeId, term: Term, commit: LogIndex) {
        if self.role != Role::Leader && (self.leader, self.term) == (Some(from), term) {
            self.follow_commit(commit);
        }
    }

    /// Whether this replica has caught up: at some time since the first call, it had persisted and
    /// applied all that its group had committed an election timeout earlier. Until then, call this
    /// every few ticks and drain afterwards, because it may send a request to the leader.
    pub fn poll_caught_up(&mut self) -> bool {
        let reached = self.log.applied().min(self.log.durable());
        if let CatchUp::Round { since, goal: Some(goal), .. } = self.catch_up
            && reached >= goal
        {
            let is_recent = self.now - since <= u64::from(self.config.election_timeout_ticks);
            self.catch_up = if is_recent { CatchUp::Done } else { CatchUp::Unknown };
        }
        if matches!(self.catch_up, CatchUp::Unknown) && self.leader.is_some() && self.remembers() {
            let context = self.own_read_context();
            self.catch_up = CatchUp::Round { context, since: self.now, goal: None };
            self.read_index(context);
        }
        matches!(self.catch_up, CatchUp::Done)
    }

    /// Lets [`Self::poll_caught_up`] begin anew if it has succeeded, because the replica has fallen
    /// behind again.
    pub const fn restart_catch_up(&mut self) {
        if matches!(self.catch_up, CatchUp::Done) {
            self.catch_up = CatchUp::Unknown;
        }
    }

    pub(crate) fn handle_read_index(&mut self, from: NodeId, context: u64) {
        let asker = Asker { node: Some(from), context };
        if self.role == Role::Leader && self.progress.get(from).is_some() {
            self.read_as_leader(asker);
        } else {
            self.answer(asker, None);
        }
    }

    pub(crate) fn handle_read_index_response(
        &mut self,
        from: NodeId,
        context: u64,
        index: Option<LogIndex>,
    ) {
        if self.leader != Some(from) {
            return;
        }
        let found = self.reads.forwarded.iter().position(|&(asked, _)| asked == context);
        if let Some(at) = found {
            self.reads.forwarded.remove(at);
            self.follow_commit(index.unwrap_or_default());
            self.tell(context, index);
        }
    }

    fn read_as_leader(&mut self, asker: Asker) {
        if self.reads.is_full() {
            self.answer(asker, None);
        } else if !self.can_read() && !planted(Bug::ReadBeforeOwnCommit) {
            // The commit index may be behind what earlier leaders acknowledged (§6.4, step 1).
            self.reads.early.push(asker);
        } else if planted(Bug::ReadWithoutQuorum) {
            self.answer(asker, Some(self.log.commit()));
        } else if planted(Bug::ReadConfirmedByOldRound) {
            let round = self.quorum_round() + 1;
            self.reads.sent.push_back((round, asker, self.log.commit()));
        } else {
            self.reads.unsent.push((asker, self.log.commit()));
        }
    }

    /// Starts the reads that were waiting for the first commit of the term, if it has happened.
    pub(crate) fn admit_reads(&mut self) {
        if !self.reads.early.is_empty() && self.can_read() {
            for asker in std::mem::take(&mut self.reads.early) {
                self.read_as_leader(asker);
            }
        }
    }

    /// Answers the reads whose round a quorum has echoed.
    pub(crate) fn confirm_reads(&mut self) {
        if self.reads.sent.is_empty() {
            return;
        }
        let reached = self.quorum_round();
        while self.reads.sent.front().is_some_and(|&(round, ..)| round <= reached) {
            let (_, asker, index) = self.reads.sent.pop_front().expect("just seen");
            self.answer(asker, Some(index));
        }
    }

    /// Refuses forwarded reads that the leader has not answered within an election timeout.
    pub(crate) fn expire_forwarded_reads(&mut self) {
        let patience = u64::from(self.config.election_timeout_ticks);
        while let Some(&(context, since)) = self.reads.forwarded.front() {
            if self.now - since < patience {
                break;
            }
            self.reads.forwarded.pop_front();
            self.tell(context, None);
        }
    }

    /// Refuses all pending reads after a change of leader or term: none can be confirmed any more.
    pub(crate) fn drop_reads(&mut self) {
        let Reads { early, unsent, sent, forwarded, .. } = &mut self.reads;
        let askers = early
            .drain(..)
            .chain(unsent.drain(..).map(|(asker, _)| asker))
            .chain(sent.drain(..).map(|(_, asker, _)| asker))
            .chain(forwarded.drain(..).map(|(context, _)| Asker { node: None, context }))
            .filter(|asker| asker.node.is_none());
        let refused: Vec<_> = askers.map(|asker| asker.context).collect();
        refused.into_iter().for_each(|context| self.tell(context, None));
    }

    /// Delivers the answer to a local read.
    fn tell(&mut self, context: u64, index: Option<LogIndex>) {
        if !self.take_own_read(context, index) {
            self.out.reads.push(ReadState { context, index });
        }
    }

    fn answer(&mut self, asker: Asker, index: Option<LogIndex>) {
        let Asker { node, context } = asker;
        match node {
            Some(node) => self.send(node, Body::ReadIndexResponse { context, index }),
            None => self.tell(context, index),
        }
    }
}
