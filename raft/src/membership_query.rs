//! Membership queries: a replica asks the leader whether it is still a member. It does so when it
//! hears no leader and may have been removed, or has lost its disk and with it the membership.
//!
//! The leader appends an empty entry and answers once that is committed. The entry proves that the
//! leader's membership was the newest one after the query was sent. It also ends every election
//! that began before the query: such a candidate lacks the entry, and a quorum without the asker
//! has it (Raft paper §5.4.1). So no vote that the asker has forgotten, or is about to delete, can
//! count any more, and nobody has to wait for members that are down.
//!
//! From then on the asker must ignore lower terms, whose leaders may count it under an older
//! membership. A removed replica therefore keeps the term of the answer when it deletes its data.
//!
//! A follower that wants to delete its data, and be filled again, asks as if it had lost them
//! already, and acknowledges nothing meanwhile. The answer then proves that a quorum without it has
//! every entry that was committed with its help, and that the leader counts on none of its log.

use crate::planted::{Bug, planted};
use crate::raft::Raft;
use crate::role::Role;
use crate::{Body, EntryKind, Message, NodeId, Payload, Term};

/// Maximum number of pending queries at a leader; further ones are dropped and retried.
const OPEN_MAX: usize = 1024;

impl Raft {
    /// Asks `leader` whether this replica is a member. Repeat it while no leader is heard: members
    /// with intact state get no answer, and neither do those that ask the wrong node.
    pub fn ask_membership(&mut self, leader: NodeId) {
        if self.role == Role::Leader || leader == self.config.id {
            return;
        }
        let mut half = || u64::from(self.rng.below(u32::MAX));
        let context = *self.queries.asked.get_or_insert_with(|| half() << 32 | half());
        let is_lost = self.durable_state.is_lost() || self.queries.is_giving_up;
        self.send(leader, Body::MembershipQuery { context, is_lost });
    }

    /// Asks the leader whether this follower may delete its data, although it stays a member; false
    /// withdraws that. Repeat it until [`Raft::removed_in`] has the answer. Meanwhile the replica
    /// takes neither entries nor snapshots.
    pub fn give_up_replica(&mut self, gives_up: bool) {
        let gives_up = gives_up && self.role == Role::Follower && !self.durable_state.is_lost();
        if std::mem::replace(&mut self.queries.is_giving_up, gives_up) != gives_up {
            // An answer to an earlier query would prove nothing.
            self.queries.asked = None;
        }
        if let Some(leader) = self.leader.filter(|_| gives_up) {
            self.ask_membership(leader);
            if planted(Bug::GivenUpUnasked) {
                self.queries.removed_in = Some(self.term);
            }
        }
    }

    /// `Some` once the replica is removed or given up: the term to keep, see [`Raft::joining`].
    /// Everything else may be deleted, and this instance ignores further messages.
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

    /// Answers the queries whose entries are committed, once the membership is committed too.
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
        // The leader of another term has not forgotten what this replica acknowledged.
        if !is_member || (self.queries.is_giving_up && message.term == self.term) {
            self.queries.removed_in = Some(message.term.max(self.term));
        } else if self.durable_state.is_lost() && !planted(Bug::LostWaitsForAll) {
            self.recover_in(message.term);
        }
    }
}
