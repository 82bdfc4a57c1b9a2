//! Recovery from state loss: how a member with a new or damaged disk rejoins its group without
//! breaking its promises (after Liskov and Cowling, *Viewstamped Replication Revisited*, §4.3).
//!
//! The replica has lost its votes and the entries that it acknowledged. So it first asks all other
//! members for their terms: any candidate it voted for entered that term before requesting the
//! vote. From then on it ignores lower terms. It follows the leader as usual, but does not vote
//! until its log holds all that was committed when it came back. No election since then could be
//! won with its help, so every later leader has the committed entries.
//!
//! Members that have lost their state too are left out, provided that a majority is intact: some
//! member of that majority knows any term that one of them led. State that they have recovered in
//! part does not make them count, or two of three could rely on each other.
//!
//! This works only with the membership that the replica was set up with. After a membership change
//! nobody answers, and the replica has to ask the leader: see `membership_query`.
//!
//! Requests and responses carry no id. A response cannot stem from before a restart, because a link
//! between replicas is ordered and ends with either process.

use std::collections::BTreeMap;

use crate::planted::{Bug, planted};
use crate::raft::{Needs, Raft};
use crate::{
    Body, Config, HardState, LogIndex, Membership, Message, NodeId, Progress, Recovered, Term,
    VoteResult, vote_result,
};

/// The vote of a replica that must not vote; node 0 does not exist. Persisting it records that
/// recovery is incomplete.
const NOBODY: NodeId = NodeId::new(0);
/// First context of internal reads; the driver's are smaller, see [`Raft::read_index`].
const OWN_READS: u64 = 1 << 63;

/// How much of its persistent state (votes and acknowledged entries) a replica still has.
#[derive(Debug)]
pub(crate) enum DurableState {
    /// Nothing is lost.
    Intact,
    /// All is lost. Holds the terms of the members that have answered; `None` if not intact either.
    Lost(BTreeMap<NodeId, Option<Term>>),
    /// No lost vote can count any more, but entries may be missing.
    Recovering {
        /// Context of the pending ReadIndex request to the leader.
        asked: Option<u64>,
        /// Recovery is complete once the log reaches this index.
        filled_at: Option<LogIndex>,
    },
}

impl DurableState {
    /// Derives the state from what was recovered from disk.
    pub(crate) fn new(has_forgotten: bool, hard_state: HardState) -> Self {
        match hard_state {
            _ if has_forgotten && !planted(Bug::ForgottenAsNew) => Self::Lost(BTreeMap::new()),
            HardState::FORGOTTEN => Self::Lost(BTreeMap::new()),
            HardState { vote: Some(NOBODY), .. } => {
                Self::Recovering { asked: None, filled_at: None }
            }
            _ => Self::Intact,
        }
    }

    /// Whether all state is lost, so that the replica must ignore every leader.
    pub(crate) const fn is_lost(&self) -> bool {
        matches!(self, Self::Lost(_))
    }

    /// The initial vote in a new term.
    pub(crate) const fn first_vote(&self) -> Option<NodeId> {
        match self {
            Self::Intact => None,
            _ => Some(NOBODY),
        }
    }
}

impl Raft {
    /// Creates a new replica of an existing group. It does not vote until it holds the committed
    /// entries, because an older membership may list its node as a voter. `membership` is the
    /// group's first one, and `term` is at least 1 and at least the last [`Raft::removed_in`] of
    /// this node.
    ///
    /// # Panics
    /// If a value of `config` is outside its range.
    pub fn joining(config: Config, membership: Membership, term: Term) -> Self {
        let vote = Some(NOBODY).filter(|_| !planted(Bug::NewReplicaVotes));
        let hard_state = HardState { term, vote };
        let mut raft =
            Self::new(config, Recovered { hard_state, membership, ..Recovered::default() });
        raft.touch_hard_state();
        raft
    }

    /// Whether the replica's persistent state is intact. Otherwise it does not vote, and the
    /// absence of an entry from its log proves nothing.
    pub const fn remembers(&self) -> bool {
        matches!(self.durable_state, DurableState::Intact)
    }

    /// Advances recovery from state loss; called on every tick.
    pub(crate) fn tick_memory(&mut self) {
        match &self.durable_state {
            DurableState::Intact => {}
            DurableState::Lost(terms) => {
                // A member that had lost its state too may have recovered by now.
                let is_told = |id: &NodeId| matches!(terms.get(id), Some(Some(_)));
                let mut to_ask = self.membership().members();
                to_ask.retain(|id| *id != self.config.id && !is_told(id));
                if self.now.is_multiple_of(u64::from(self.config.heartbeat_ticks)) {
                    to_ask.into_iter().for_each(|to| self.send(to, Body::Recovery));
                }
            }
            DurableState::Recovering { asked: None, filled_at: None } if self.leader.is_some() => {
                let context = self.own_read_context();
                self.durable_state =
                    DurableState::Recovering { asked: Some(context), filled_at: None };
                self.read_index(context);
            }
            DurableState::Recovering { .. } => self.fill_gaps(),
        }
    }

    /// Answers a replica that has lost its state and asks for the term.
    pub(crate) fn handle_recovery(&mut self, from: NodeId) {
        if !self.remembers() {
            return self.send(from, Body::RecoveryResponse { knows: false });
        }
        if self.membership().configuration > 0 && !planted(Bug::LostAsksFounders) {
            return;
        }
        self.forget_progress(from);
        self.send_after(Needs::HardState, from, Body::RecoveryResponse { knows: true });
    }

    /// Resets a follower's progress, because its earlier acknowledgements no longer hold.
    pub(crate) fn forget_progress(&mut self, of: NodeId) {
        if let Some(progress) = self.progress.get_mut(of) {
            *progress = Progress::restarted(self.round + 1, self.log.last().next(), self.now);
            self.send_due = true;
        }
    }

    /// Handles a response to [`Body::Recovery`].
    pub(crate) fn handle_recovery_response(&mut self, message: &Message, knows: bool) {
        let membership = self.membership().clone();
        let members = membership.members();
        let DurableState::Lost(terms) = &mut self.durable_state else { return };
        if members.contains(&message.from) {
            terms.insert(message.from, knows.then_some(message.term));
        }
        let remembers = |id| Some(terms.get(&id).is_some_and(Option::is_some));
        let are_many = vote_result(&membership, remembers) == VoteResult::Won;
        let is_silent = |id: &NodeId| *id != self.config.id && !terms.contains_key(id);
        if members.iter().any(is_silent) || !are_many {
            return;
        }
        let term = terms.values().flatten().max().copied().unwrap_or_default();
        self.recover_in(term);
    }

    /// Lets the replica follow leaders again, given that no lost vote counts in a term above
    /// `term`.
    pub(crate) fn recover_in(&mut self, term: Term) {
        self.durable_state = DurableState::Recovering { asked: None, filled_at: None };
        self.term = term;
        self.vote = Some(NOBODY);
        self.touch_hard_state();
        self.heard_at = self.now;
    }

    /// A context for an internal ReadIndex request.
    pub(crate) fn own_read_context(&mut self) -> u64 {
        OWN_READS | u64::from(self.rng.below(u32::MAX))
    }

    /// Consumes the answer to an internal ReadIndex request. Returns false if `context` belongs to
    /// the driver.
    pub(crate) fn take_own_read(&mut self, context: u64, index: Option<LogIndex>) -> bool {
        if context < OWN_READS {
            return false;
        }
        if let DurableState::Recovering { asked, filled_at } = &mut self.durable_state
            && asked.take_if(|asked| *asked == context).is_some()
        {
            *filled_at = index;
        }
        self.catch_up.answered(context, index);
        true
    }

    /// Ends recovery once the committed entries are in the log and that fact is durable.
    fn fill_gaps(&mut self) {
        let DurableState::Recovering { filled_at: Some(index), .. } = self.durable_state else {
            return;
        };
        let is_filled = self.log.commit() >= index && self.log.durable() >= index;
        if self.vote != Some(NOBODY) && self.is_hard_state_durable() {
            self.durable_state = DurableState::Intact;
        } else if self.vote == Some(NOBODY) && is_filled {
            // It may already have voted in this term, so it must not grant another vote.
            self.vote = Some(self.config.id);
            self.touch_hard_state();
        }
    }
}
