//! Invariants of a replica's creation, recovery from a lost disk, and deletion: none of them breaks
//! an earlier promise of its node (thesis §4.2.1; Viewstamped Replication Revisited, §4.3 and §7).

use coracle_raft::{Body, HardState, LogIndex, Message, NodeId, Term};

use super::membership::Members;
use super::seen::{Rule, Seen, Violation};

const REVISITED: &str = "Viewstamped Replication Revisited, §4.3 and §7";
pub(crate) const FILLED: Rule =
    Rule { name: "no vote before the log is filled", source: "Raft paper §5.4.1" };
pub(crate) const DELETED: Rule =
    Rule { name: "only replicas that nobody counts on are deleted", source: REVISITED };
pub(crate) const TERM: Rule =
    Rule { name: "a term outlives its replica", source: "Raft paper fig. 2, persistent state" };
pub(crate) const INFORMED: Rule =
    Rule { name: "a lost replica asks the present members", source: REVISITED };
pub(crate) const BORN: Rule = Rule {
    name: "nothing is lost of a group that is new",
    source: "docs/internals/decisions/repair.md",
};

/// The replicas of one group that one node has, one after the other.
#[derive(Debug, Default)]
pub(crate) struct Tenure {
    /// The group's commit index when the last replica was created.
    filled_at: LogIndex,
    /// The last one that was deleted, until its log says so.
    deleted: Option<Seen>,
    was_deleted: bool,
    /// While it is lost: the voters that have not told it their terms.
    unheard: Option<Vec<NodeId>>,
}

impl Tenure {
    /// Checks a replica that a running core has created. `has_begun`: the group has ever had a
    /// term.
    pub(crate) fn created(
        &mut self,
        now: &Seen,
        members: &Members,
        has_begun: bool,
    ) -> Result<(), Violation> {
        let is_founder = members.at(LogIndex::ZERO).has(now.at.node);
        if self.was_deleted || !is_founder {
            self.filled_at = members.commit();
        } else if is_lost(now) && !has_begun {
            return Err(now.broken(&BORN, "it starts as lost before the first term".to_owned()));
        }
        Ok(())
    }

    pub(crate) fn check(&mut self, now: &Seen, members: &Members) -> Result<(), Violation> {
        if is_lost(now) {
            let mut voters = members.newest().voters.clone();
            voters.retain(|&voter| voter != now.at.node);
            self.unheard.get_or_insert(voters);
        } else if let Some(unheard) = self.unheard.take().filter(|it| !it.is_empty()) {
            let text = format!("it goes on in {} without a word of {unheard:?}", now.term);
            return Err(now.broken(&INFORMED, text));
        }
        if now.vote == HardState::FORGOTTEN.vote || now.last.index >= self.filled_at {
            return Ok(());
        }
        let (last, filled_at) = (now.last.index, self.filled_at);
        Err(now.broken(&FILLED, format!("it may vote with {last}; {filled_at} was committed")))
    }

    /// Notes a message to the replica. A leader's answer stands for a quorum.
    pub(crate) fn told(&mut self, message: &Message) {
        let Some(unheard) = &mut self.unheard else { return };
        match message.body {
            Body::RecoveryResponse { .. } => unheard.retain(|&voter| voter != message.from),
            Body::MembershipAnswer { .. } => unheard.clear(),
            _ => {}
        }
    }

    /// Checks a deletion. The replica may be a learner again by now, without having heard of that.
    /// One whose disk `was_full` may be rebuilt, once a quorum without it has committed more.
    pub(crate) fn deleted(
        &mut self,
        last: &Seen,
        members: &Members,
        was_full: bool,
    ) -> Result<(), Violation> {
        (self.deleted, self.was_deleted, self.unheard) = (Some(*last), true, None);
        let (node, newest) = (last.at.node, members.newest());
        let is_overtaken = last.last.index < members.commit() || last.last.term < last.term;
        let is_member = newest.is_voter(node) || members.has_since(node, last.commit);
        if is_member && !(was_full && is_overtaken) {
            return Err(last.broken(&DELETED, format!("committed is {newest:?}")));
        }
        Ok(())
    }

    /// Checks that a reset of the log to this term keeps the deleted replica's term.
    pub(crate) fn reset(&mut self, term: Term) -> Result<(), Violation> {
        let Some(last) = self.deleted.take().filter(|last| last.term > term) else { return Ok(()) };
        Err(last.broken(&TERM, format!("it had {}, and keeps {term}", last.term)))
    }

    /// Notes the end of the process, and with it of all that was not durable.
    pub(crate) const fn stopped(&mut self) {
        self.deleted = None;
    }
}

fn is_lost(now: &Seen) -> bool {
    HardState { term: now.term, vote: now.vote } == HardState::FORGOTTEN
}

#[cfg(test)]
mod tests {
    use super::super::membership::tests::changed;
    use super::super::seen::tests::{assert_breaks, follower};
    use super::super::terms::tests::at;
    use super::*;

    fn voteless(node: u32, term: u64) -> Seen {
        Seen { vote: HardState::FORGOTTEN.vote, ..follower(node, term) }
    }

    #[test]
    fn a_new_replica_votes_only_with_what_was_committed() {
        let (mut tenure, members) = (Tenure::default(), changed());
        assert_eq!(tenure.created(&voteless(4, 1), &members, true), Ok(()));
        assert_eq!(tenure.check(&voteless(4, 1), &members), Ok(()));
        assert_breaks(&FILLED, tenure.check(&Seen { last: at(1, 8), ..follower(4, 1) }, &members));
        assert_eq!(tenure.check(&Seen { last: at(1, 9), ..follower(4, 1) }, &members), Ok(()));
        assert_breaks(&BORN, Tenure::default().created(&voteless(1, 0), &members, false));
    }

    #[test]
    fn a_full_member_goes_only_when_the_others_are_ahead() {
        let (mut tenure, members) = (Tenure::default(), changed());
        let with = |index| Seen { last: at(1, index), ..follower(4, 1) };
        assert_breaks(&DELETED, tenure.deleted(&with(9), &members, true));
        assert_breaks(&DELETED, tenure.deleted(&with(8), &members, false));
        assert_eq!(tenure.deleted(&with(8), &members, true), Ok(()));
    }

    #[test]
    fn only_a_removed_replica_goes_and_its_term_stays() {
        let (mut tenure, members) = (Tenure::default(), changed());
        assert_breaks(&DELETED, tenure.deleted(&follower(4, 3), &members, false));
        assert_eq!(tenure.reset(Term::new(3)), Ok(()));
        assert_eq!(tenure.deleted(&follower(3, 3), &members, false), Ok(()));
        assert_breaks(&TERM, tenure.reset(Term::new(2)));
    }

    #[test]
    fn the_first_members_cannot_bring_a_lost_replica_back() {
        let comes_back = |informants: [u32; 2]| {
            let (mut tenure, members) = (Tenure::default(), changed());
            tenure.check(&voteless(1, 0), &members)?;
            for from in informants.map(NodeId::new) {
                let body = Body::RecoveryResponse { knows: true };
                tenure.told(&Message { from, to: NodeId::new(1), term: Term::new(1), body });
            }
            tenure.check(&voteless(1, 1), &members)
        };
        assert_eq!(comes_back([2, 4]), Ok(()));
        assert_breaks(&INFORMED, comes_back([2, 3]));
    }
}
