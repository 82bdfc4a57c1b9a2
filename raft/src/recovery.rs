//! A replica whose disk is new or damaged, though the group knows it: how it takes part again
//! without breaking what it promised (after Liskov and Cowling, *Viewstamped Replication
//! Revisited*, §4.3).
//!
//! What it has forgotten are votes, and entries that it acknowledged. So it first asks all other
//! members for their terms: whoever it may have voted for entered that term before asking for the
//! vote. Nothing of a lower term is listened to from then on. Then it follows like any other, but
//! gives no vote until its log holds all that was committed when it came back. No election since
//! could be won with its help, so each later leader has what was committed.
//!
//! Others that do not remember either are left out as long as a majority does: a term that one of
//! them led is known to somebody in there. What they have been given back meanwhile does not make
//! them count, or two of three could rely on each other.
//!
//! All this needs the members to be those that the replica was set up with. Once they have changed,
//! nobody answers, and it has to ask the leader: see `membership_query`.
//!
//! Questions and answers have no number: an answer is of this life, because a link between replicas
//! keeps the order and ends with either process.

use std::collections::BTreeMap;

use crate::planted::{Bug, planted};
use crate::raft::{Needs, Raft};
use crate::{
    Body, Config, HardState, LogIndex, Membership, Message, NodeId, Progress, Recovered, Term,
    VoteResult, vote_result,
};

/// Who gets the vote of a replica that must not give any: node 0 does not exist. So the disk knows
/// that its memory has gaps until they are filled.
const NOBODY: NodeId = NodeId::new(0);
/// The driver's reads have smaller numbers, see [`Raft::read_index`].
const OWN_READS: u64 = 1 << 63;

/// What a replica knows of what it has promised.
#[derive(Debug)]
pub(crate) enum DurableState {
    /// Everything.
    Intact,
    /// Nothing. The terms of others that have answered; none of those who do not remember either.
    Lost(BTreeMap<NodeId, Option<Term>>),
    /// No vote that it has given can count any more, but entries may be missing.
    Recovering {
        /// The question to the leader that is under way.
        asked: Option<u64>,
        /// With everything up to here there are no gaps.
        filled_at: Option<LogIndex>,
    },
}

impl DurableState {
    /// As its disk has it.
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

    /// Whether it knows nothing, and so must listen to no leader.
    pub(crate) const fn is_lost(&self) -> bool {
        matches!(self, Self::Lost(_))
    }

    /// The vote in a term that begins.
    pub(crate) const fn first_vote(&self) -> Option<NodeId> {
        match self {
            Self::Intact => None,
            _ => Some(NOBODY),
        }
    }
}

impl Raft {
    /// A new replica of a group that exists. It gives no vote until it holds what was committed,
    /// because an older membership may list its node as a voter. `membership` is the group's first
    /// one, and `term` is at least 1 and at least the last [`Raft::removed_in`] of this node.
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

    /// Whether it remembers all that it has promised. Otherwise it has no vote, and that it does
    /// not hold an entry means nothing.
    pub const fn remembers(&self) -> bool {
        matches!(self.durable_state, DurableState::Intact)
    }

    /// Goes on with what it has to find out.
    pub(crate) fn tick_memory(&mut self) {
        match &self.durable_state {
            DurableState::Intact => {}
            DurableState::Lost(terms) => {
                // A replica that did not remember either may do so now.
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

    /// Another replica knows nothing and asks for the term.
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

    /// What a follower said before stands for nothing that it has now.
    pub(crate) fn forget_progress(&mut self, of: NodeId) {
        if let Some(progress) = self.progress.get_mut(of) {
            *progress = Progress::restarted(self.round + 1, self.log.last().next(), self.now);
            self.send_due = true;
        }
    }

    /// An answer to [`Body::Recovery`].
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

    /// No vote that it has forgotten can count in a term above `term`: it may follow a leader.
    pub(crate) fn recover_in(&mut self, term: Term) {
        self.durable_state = DurableState::Recovering { asked: None, filled_at: None };
        self.term = term;
        self.vote = Some(NOBODY);
        self.touch_hard_state();
        self.heard_at = self.now;
    }

    /// A context for a read that this replica makes for itself.
    pub(crate) fn own_read_context(&mut self) -> u64 {
        OWN_READS | u64::from(self.rng.below(u32::MAX))
    }

    /// The leader has answered a read of this replica itself, or one of the driver.
    /// Returns whether it was the former.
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

    /// Takes part in full once it holds what was committed, and its disk says so.
    fn fill_gaps(&mut self) {
        let DurableState::Recovering { filled_at: Some(index), .. } = self.durable_state else {
            return;
        };
        let is_filled = self.log.commit() >= index && self.log.durable() >= index;
        if self.vote != Some(NOBODY) && self.is_hard_state_durable() {
            self.durable_state = DurableState::Intact;
        } else if self.vote == Some(NOBODY) && is_filled {
            // In this term it may have voted.
            self.vote = Some(self.config.id);
            self.touch_hard_state();
        }
    }
}
