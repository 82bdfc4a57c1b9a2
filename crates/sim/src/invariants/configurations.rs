//! Invariant: a number stands for one configuration, the one that was acknowledged, and no node
//! that it has removed is a member of any group.

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_control::{Configuration, Grouping};
use coracle_engine::CoreAddr;
use coracle_raft::{GroupId, Membership, NodeId};

use super::seen::{Rule, Violation};

pub(crate) const RULE: Rule =
    Rule { name: "one configuration per number", source: "docs/internals/decisions/moves.md" };
pub(crate) const REMOVED: Rule =
    Rule { name: "no removed node is a member", source: "docs/internals/decisions/moves.md" };
pub(crate) const KEPT: Rule =
    Rule { name: "no shard gains a member during a split", source: "docs/internals/split.md" };

/// The configurations that anybody has seen.
#[derive(Debug, Default)]
pub(crate) struct Configurations {
    stored: BTreeMap<u64, Arc<Configuration>>,
    /// As operators asked for them: the node that stores one fills in newer starts.
    acknowledged: BTreeMap<u64, Configuration>,
    newest: Arc<Configuration>,
}

impl Configurations {
    pub(crate) const fn newest(&self) -> &Arc<Configuration> {
        &self.newest
    }

    pub(crate) fn stored(
        &mut self,
        at: CoreAddr,
        seen: &Arc<Configuration>,
    ) -> Result<(), Violation> {
        if let Some(known) = self.stored.insert(seen.number, Arc::clone(seen)) {
            return compare(at, &known, seen);
        }
        if seen.number > self.newest.number {
            self.newest = Arc::clone(seen);
        }
        self.compare_with_request(at, seen.number)
    }

    pub(crate) fn acknowledged(
        &mut self,
        at: CoreAddr,
        asked: &Configuration,
    ) -> Result<(), Violation> {
        if self.acknowledged.insert(asked.number, without_starts(asked)).is_some() {
            return Err(broken(at, format!("{} is acknowledged twice", asked.number)));
        }
        self.compare_with_request(at, asked.number)
    }

    /// Checks that `committed`, the newest committed membership of a group, has no removed node.
    pub(crate) fn check_members(
        &self,
        (at, group): (CoreAddr, GroupId),
        committed: &Membership,
    ) -> Result<(), Violation> {
        match self.newest.removed.iter().find(|&&id| committed.has(NodeId::new(id))) {
            Some(id) => Err(REMOVED.broken(at, group, format!("node {id} is in {committed:?}"))),
            None => Ok(()),
        }
    }

    /// Checks the newest change of a shard's members. The placement of a configuration that is
    /// splitting is meant for groups that may not exist yet.
    pub(crate) fn check_change(
        &self,
        (at, shard): (CoreAddr, GroupId),
        (before, after): (&Membership, &Membership),
    ) -> Result<(), Violation> {
        let wanted = self.stored.get(&after.configuration);
        let is_splitting = wanted.is_some_and(|it| it.grouping == Grouping::Splitting);
        match is_splitting && after.members().iter().any(|&node| !before.has(node)) {
            true => Err(KEPT.broken(at, shard, format!("{after:?} follows {before:?}"))),
            false => Ok(()),
        }
    }

    /// Whether a group has arrived where the configuration of its membership wants it.
    pub(crate) fn is_goal(&self, group: GroupId, membership: &Membership) -> bool {
        let Some(wanted) = self.stored.get(&membership.configuration) else { return false };
        let is_shard = (group.get() as usize) < wanted.shards.len();
        let desired = if is_shard { wanted.replicas(group.get()) } else { &wanted.controllers };
        membership.members() == membership.voters
            && membership.voters.iter().map(|node| node.get()).eq(desired.iter().copied())
    }

    fn compare_with_request(&self, at: CoreAddr, number: u64) -> Result<(), Violation> {
        let both = self.acknowledged.get(&number).zip(self.stored.get(&number));
        both.map_or(Ok(()), |(asked, stored)| compare(at, asked, &without_starts(stored)))
    }
}

fn without_starts(configuration: &Configuration) -> Configuration {
    let mut bare = configuration.clone();
    bare.nodes.values_mut().for_each(|node| node.start = None);
    bare
}

fn compare(at: CoreAddr, known: &Configuration, seen: &Configuration) -> Result<(), Violation> {
    if known == seen { Ok(()) } else { Err(broken(at, format!("{seen:?} was {known:?}"))) }
}

const fn broken(at: CoreAddr, text: String) -> Violation {
    Violation { invariant: RULE.name, source: RULE.source, at, group: None, text }
}

#[cfg(test)]
mod tests {
    use coracle_engine::testing::addr;

    use super::super::membership::tests::voters;
    use super::super::seen::tests::assert_breaks;
    use super::*;

    fn removing(number: u64, id: u32) -> Arc<Configuration> {
        Arc::new(Configuration { number, removed: [id].into(), ..Configuration::default() })
    }

    #[test]
    fn a_second_content_or_acknowledgement_is_found() {
        let (mut rule, at) = (Configurations::default(), addr(1, 0));
        assert_eq!(rule.stored(at, &removing(2, 3)), Ok(()));
        assert_eq!(rule.acknowledged(at, &removing(2, 3)), Ok(()));
        assert_breaks(&RULE, rule.acknowledged(at, &removing(2, 3)));
        assert_breaks(&RULE, rule.stored(at, &removing(2, 4)));
        assert_eq!(rule.acknowledged(at, &removing(3, 3)), Ok(()));
        assert_breaks(&RULE, rule.stored(at, &removing(3, 4)));
    }

    #[test]
    fn a_removed_member_is_found() {
        let (mut rule, at) = (Configurations::default(), (addr(1, 0), GroupId::new(0)));
        assert_eq!(rule.stored(at.0, &removing(2, 3)), Ok(()));
        assert_eq!(rule.check_members(at, &voters([1, 2, 4], 1)), Ok(()));
        assert_breaks(&REMOVED, rule.check_members(at, &voters([1, 2, 3], 1)));
    }
}
