//! Invariant: a core confirms reads only for leaders that it still follows. Once it has sent a
//! message in a newer term, it does not answer a shared read round with an epoch that stands for
//! the older one.

use std::collections::BTreeMap;

use coracle_engine::{CoreAddr, Signal};
use coracle_raft::{Body, GroupId, Message, NodeId, Term};

use super::seen::{Rule, Violation};

const RULE: Rule = Rule { name: "an epoch ends with its terms", source: "thesis §6.4" };

/// The terms and epochs that one running core has sent to others.
#[derive(Default)]
pub(crate) struct Epochs {
    /// By leader: the epoch and the term in which the core follows it.
    follows: BTreeMap<(NodeId, GroupId), (u64, Term)>,
    /// The newest term of a vote or an acknowledgement, and the turn that first sent one.
    spoken: BTreeMap<GroupId, (Term, u64)>,
    turn: u64,
}

impl Epochs {
    /// Begins a turn. The messages of one turn leave together, so their order means nothing.
    pub(crate) const fn next_turn(&mut self) {
        self.turn += 1;
    }

    pub(crate) fn message(&mut self, group: GroupId, message: &Message) {
        if let Body::Vote { .. } | Body::VoteResponse { .. } | Body::AppendResponse { .. } =
            message.body
            && self.spoken.get(&group).is_none_or(|&(term, _)| term < message.term)
        {
            self.spoken.insert(group, (message.term, self.turn));
        }
    }

    pub(crate) fn signal(
        &mut self,
        at: CoreAddr,
        to: NodeId,
        signal: Signal,
    ) -> Result<(), Violation> {
        if let Signal::Follows(group, term, epoch) = signal {
            self.follows.insert((to, group), (epoch, term));
        }
        let Signal::Epoch(_, current) = signal else { return Ok(()) };
        for (&group, &(newest, turn)) in &self.spoken {
            let Some(&(epoch, term)) = self.follows.get(&(to, group)) else { continue };
            if epoch == current && term < newest && turn < self.turn {
                let text = format!("it confirms {to} in {term}, but has spoken in {newest}");
                return Err(RULE.broken(at, group, text));
            }
        }
        Ok(())
    }
}
