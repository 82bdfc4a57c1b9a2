//! Invariant: each replica has the membership of the committed log, also after a restart or a
//! snapshot, and no membership change goes back to an older configuration (thesis §4.1, §5.1).

use std::collections::{BTreeMap, VecDeque};

use coracle_raft::{LogIndex, Membership, NodeId};

use super::seen::{Rule, Seen, Violation};

pub(crate) const RULE: Rule =
    Rule { name: "the membership is that of the log", source: "thesis §4.1 and §5.1" };
pub(crate) const ORDER: Rule = Rule {
    name: "configuration numbers in a log never fall",
    source: "docs/internals/decisions/moves.md",
};

/// Memberships by the entry that made them, as [`coracle_raft::Raft::memberships`] has them.
pub(crate) type Memberships = VecDeque<(LogIndex, Membership)>;

/// The committed memberships of one group.
#[derive(Debug)]
pub(crate) struct Members {
    by_index: BTreeMap<LogIndex, Membership>,
    /// The highest commit index of any replica.
    commit: LogIndex,
}

impl Members {
    /// Takes the members at the entry behind which a split begins the log.
    pub(crate) fn split_at(&mut self, index: LogIndex, members: Membership) {
        self.by_index.insert(index, members);
        self.commit = index;
    }

    pub(crate) fn new(first: Membership) -> Self {
        Self { by_index: [(LogIndex::ZERO, first)].into(), commit: LogIndex::ZERO }
    }

    pub(crate) const fn commit(&self) -> LogIndex {
        self.commit
    }

    pub(crate) fn newest(&self) -> &Membership {
        self.at(self.commit)
    }

    /// The last two committed memberships, the older one first.
    pub(crate) fn newest_change(&self) -> Option<(&Membership, &Membership)> {
        let mut all = self.by_index.values().rev();
        all.next().and_then(|newest| Some((all.next()?, newest)))
    }

    /// All committed memberships, oldest first.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Membership> {
        self.by_index.values()
    }

    pub(crate) fn at(&self, index: LogIndex) -> &Membership {
        self.by_index.range(..=index).next_back().expect("the first one is at 0").1
    }

    /// Whether a node has been a member without a break since this entry.
    pub(crate) fn has_since(&self, node: NodeId, index: LogIndex) -> bool {
        self.at(index).has(node) && self.by_index.range(index..).all(|(_, it)| it.has(node))
    }

    /// `theirs` are the memberships in the log of a replica.
    pub(crate) fn check(&mut self, now: &Seen, theirs: &Memberships) -> Result<(), Violation> {
        let upto = |index| theirs.partition_point(|(at, _)| *at <= index);
        if now.commit > self.commit {
            self.by_index.extend(theirs.range(upto(self.commit)..upto(now.commit)).cloned());
            self.commit = now.commit;
        }
        for index in [now.base.index, now.commit] {
            let (found, want) = (&theirs[upto(index).saturating_sub(1)].1, self.at(index));
            if found != want {
                return Err(now.broken(&RULE, format!("at {index} it has {found:?}, not {want:?}")));
            }
        }
        let numbers = theirs.iter().map(|(_, membership)| membership.configuration);
        if numbers.clone().is_sorted() {
            return Ok(());
        }
        Err(now.broken(&ORDER, format!("they are {:?}", numbers.collect::<Vec<_>>())))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::seen::tests::{assert_breaks, follower};
    use super::super::terms::tests::at;
    use super::*;

    pub(crate) fn voters(ids: [u32; 3], configuration: u64) -> Membership {
        Membership { configuration, ..Membership::of_voters(ids.map(NodeId::new)) }
    }

    /// Node 4 has replaced node 3 by entry 5; 9 entries are committed.
    pub(crate) fn changed() -> Members {
        let mut members = Members::new(voters([1, 2, 3], 0));
        let log = [(0, voters([1, 2, 3], 0)), (5, voters([1, 2, 4], 2))];
        look(&mut members, 9, &log).unwrap();
        members
    }

    fn look(rule: &mut Members, commit: u64, log: &[(u64, Membership)]) -> Result<(), Violation> {
        let now = Seen { base: at(1, log[0].0), commit: LogIndex::new(commit), ..follower(1, 1) };
        rule.check(&now, &log.iter().map(|(at, it)| (LogIndex::new(*at), it.clone())).collect())
    }

    #[test]
    fn a_replica_may_lag_but_not_forget() {
        assert_eq!(look(&mut changed(), 4, &[(4, voters([1, 2, 3], 0))]), Ok(()));
        assert_eq!(look(&mut changed(), 7, &[(7, voters([1, 2, 4], 2))]), Ok(()));
        assert_breaks(&RULE, look(&mut changed(), 7, &[(7, voters([1, 2, 3], 0))]));
    }

    #[test]
    fn a_change_for_an_older_configuration_is_found_before_it_is_committed() {
        let log = [(7, voters([1, 2, 4], 2)), (10, voters([1, 2, 3], 1))];
        assert_breaks(&ORDER, look(&mut changed(), 9, &log));
    }
}
