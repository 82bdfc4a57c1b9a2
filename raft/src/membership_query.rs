//! A replica asks the leader whether it is a member: because it hears nothing and may have been
//! removed, or because it has lost its disk and does not know who the members are by now.
//!
//! The leader appends an empty entry and answers once that is committed. The entry proves that the
//! leader's membership was the newest one after the question was asked. It also ends every election
//! that began before the question: such a candidate lacks the entry, and a quorum without the asker
//! has it (Raft paper §5.4.1). So no vote that the asker has forgotten, or is about to delete, can
//! count any more, and nobody has to wait for members that are down.
//!
//! From then on the asker must not listen to lower terms, whose leaders may count it by an older
//! membership. A removed replica therefore keeps the term of the answer when it deletes the rest.

use crate::planted::{Bug, planted};
use crate::raft::{Raft, Role};
use crate::{Body, EntryKind, Message, NodeId, Payload, Term};

/// Questions that a leader keeps open; more are dropped and asked again.
const OPEN_MAX: usize = 1024;

impl Raft {
    /// Asks `leader` whether this replica is a member. To be repeated while it hears no leader:
    /// members that remember get no answer, nor do those who ask the wrong node.
    pub fn ask_membership(&mut self, leader: NodeId) {
        if self.role == Role::Leader || leader == self.config.id {
            return;
        }
        let mut half = || u64::from(self.rng.below(u32::MAX));
        let context = *self.queries.asked.get_or_insert_with(|| half() << 32 | half());
        self.send(leader, Body::MembershipQuery { context, is_lost: self.durable_state.is_lost() });
    }

    /// If it is certainly no member any more: the term to keep, see [`Raft::joining`]. Everything
    /// else may be deleted, and this instance takes no further messages.
    pub const fn removed_in(&self) -> Option<Term> {
        self.queries.removed_in
    }

    pub(crate) fn handle_membership_query(&mut self, from: NodeId, context: u64, is_lost: bool) {
        let open = &self.queries.open;
        let is_open = open.get(&from).is_some_and(|&(asked, _)| asked == context);
        let needs_answer = is_lost || !self.membership().has(from);
        if !self.accepts_proposals() || !needs_answer || is_open || open.len() >= OPEN_MAX {
            return;
        }
        self.forget_progress(from);
        let entry = self.append_own(EntryKind::Empty, Payload::empty());
        self.queries.open.insert(from, (context, entry.index));
    }

    /// Answers the questions whose entries are committed, unless the membership is not.
    pub(crate) fn answer_membership_queries(&mut self) {
        let commit = self.log.commit();
        if self.queries.open.is_empty() || self.membership_index() > commit {
            return;
        }
        for (to, (context, index)) in std::mem::take(&mut self.queries.open) {
            if index <= commit {
                let is_member = self.membership().has(to);
                self.send(to, Body::MembershipAnswer { context, is_member });
            } else {
                self.queries.open.insert(to, (context, index));
            }
        }
    }

    pub(crate) fn handle_membership_answer(
        &mut self,
        message: &Message,
        context: u64,
        is_member: bool,
    ) {
        if self.queries.asked.take_if(|asked| *asked == context).is_none() {
            return;
        }
        if !is_member {
            self.queries.removed_in = Some(message.term.max(self.term));
        } else if self.durable_state.is_lost() && !planted(Bug::LostWaitsForAll) {
            self.recover_in(message.term);
        }
    }
}
