//! Planning of membership changes: the next step from a group's members to the desired ones.
//!
//! Newcomers join as learners. Voters are replaced one at a time, so the old ones that remain are a
//! majority before and after, and a newcomer that dies never stops the group. With one or two
//! voters that is impossible: then all newcomers catch up first and are promoted together. A voter
//! that goes is demoted to a learner first, and the leader hands over before its turn comes.
//!
//! No step adds a fatal zone that neither end of the move has. So a newcomer waits for a leaver of
//! its zone, and between three and five voters two come or go together.

use std::collections::BTreeSet;

use coracle_control::Configuration;
use coracle_raft::{Membership, MembershipChange, NodeId};

use crate::planted::{Bug, planted};

/// The leader's view of the nodes that a move concerns.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// Members that have caught up, hold the right content and can vote, the leader included.
    pub(super) ready: Vec<NodeId>,
    /// Nodes that would take a replica now.
    pub(super) willing: Vec<NodeId>,
    /// Nodes that lack the memory or the disk for one, or have got a wrong copy.
    pub(super) unfit: Vec<NodeId>,
    /// Voters that do not answer, or whose disk is full. Others may only be not ready yet.
    pub(super) failed: Vec<NodeId>,
}

/// The leader's next action in a move.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Change(MembershipChange),
    Transfer(NodeId),
}

/// `desired` begins with the preferred leader. `None` if the members are right, or have to wait.
pub(super) fn next_step(
    now: &Membership,
    desired: &[NodeId],
    leader: NodeId,
    survey: &Survey,
    zones: &Configuration,
) -> Option<Step> {
    let is_ready = |node: &NodeId| survey.ready.contains(node);
    let newcomers = except(desired, &now.voters);
    let mut learners = except(&newcomers, &survey.unfit);
    learners.retain(|node| now.learners.contains(node) || survey.willing.contains(node));
    learners.sort_unstable();
    if learners != now.learners {
        return Some(Step::Change(MembershipChange { voters: now.voters.clone(), learners }));
    }

    let is_small = now.voters.len() <= 2;
    let ready: Vec<_> = newcomers.iter().copied().filter(is_ready).collect();
    let are_all_ready = ready.len() == newcomers.len();
    if !are_all_ready && (is_small || ready.is_empty()) {
        return None;
    }
    let leavers = except(&now.voters, desired);
    let successor = desired.iter().find(|node| now.voters.contains(node) && is_ready(node));
    let transfer = successor.filter(|_| leavers.contains(&leader)).map(|&to| Step::Transfer(to));
    if leavers == [leader] && transfer.is_some() {
        return transfer;
    }
    let mut leavers = except(&leavers, &[leader]);
    // Those that are down go first.
    leavers.sort_by_key(|node| (!survey.failed.contains(node), is_ready(node)));
    let most = if are_all_ready { ready.len().max(leavers.len()) } else { ready.len() };
    let mut swaps = Vec::new();
    if !is_small {
        let (promoted, demoted) = (each_or_none(&ready), each_or_none(&leavers));
        swaps.extend(demoted.iter().flat_map(|&out| promoted.iter().map(move |&new| (new, out))));
    }
    let sizes = if is_small { most..=most } else { 2..=most };
    swaps.extend(
        sizes.map(|size| (&ready[..size.min(ready.len())], &leavers[..size.min(leavers.len())])),
    );
    let change = |(promoted, demoted): (&[NodeId], &[NodeId])| MembershipChange {
        voters: [&except(&now.voters, demoted), promoted].concat(),
        learners: [&except(&learners, promoted), demoted].concat(),
    };
    let mut changes =
        swaps.into_iter().map(change).filter(|MembershipChange { voters, .. }| {
            2 * voters.iter().filter(|node| is_ready(node)).count() > voters.len()
                && *voters != now.voters
        });
    let fatal = |voters: &[NodeId]| -> BTreeSet<String> {
        let voters = Vec::from_iter(voters.iter().map(|node| node.get()));
        zones.safety_of(&voters, |id| !survey.failed.contains(&NodeId::new(id))).fatal_zones
    };
    let (allowed, first) = (&fatal(&now.voters) | &fatal(desired), changes.clone().next()?);
    match changes.find(|it| fatal(&it.voters).is_subset(&allowed) || planted(Bug::StepIgnoresZones))
    {
        Some(change) => Some(Step::Change(change)),
        // The whole change is safe, but the leader cannot demote itself.
        None if are_all_ready => transfer.or(Some(Step::Change(first))),
        None => None,
    }
}

/// Each node alone, or no node if there is none.
fn each_or_none(nodes: &[NodeId]) -> Vec<&[NodeId]> {
    if nodes.is_empty() { vec![&[]] } else { nodes.chunks(1).collect() }
}

fn except(nodes: &[NodeId], others: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| !others.contains(node)).collect()
}

#[cfg(test)]
mod tests {
    use coracle_control::Node;

    use super::*;

    fn ids(digits: &str) -> Vec<NodeId> {
        digits.bytes().map(|digit| NodeId::new(u32::from(digit - b'0'))).collect()
    }

    /// Each new list of voters and each new leader on the way. Node 1 leads at first. `zones` has a
    /// letter for each node.
    fn way(from: &str, to: &str, down: &str, zones: &str) -> String {
        let node = |zone: char| Node { zone: Some(zone.into()), ..Node::default() };
        let nodes = (1..).zip(zones.chars().map(node)).collect();
        let zones = Configuration { nodes, ..Configuration::default() };
        let (mut now, mut leader) = (Membership::of_voters(ids(from)), NodeId::new(1));
        let mut seen: Vec<String> = Vec::new();
        loop {
            let ready = except(&now.members(), &ids(down));
            let (willing, failed) = (except(&ids(to), &ids(down)), except(&now.voters, &ready));
            let survey = Survey { ready, willing, unfit: Vec::new(), failed };
            match next_step(&now, &ids(to), leader, &survey, &zones) {
                None => return seen.join(" "),
                Some(Step::Transfer(to)) => {
                    leader = to;
                    seen.push(format!(">{}", to.get()));
                }
                Some(Step::Change(change)) => {
                    let next = now.enter(&change).unwrap();
                    if next.is_joint() {
                        seen.push(next.voters.iter().map(|node| node.get().to_string()).collect());
                    }
                    now = next.leave();
                }
            }
        }
    }

    #[test]
    fn voters_change_without_risking_the_quorum() {
        let cases = [
            ("one at a time", "123", "546", "", "135 145 >5 456"),
            ("the failed one goes first", "123", "456", "3", "124 145 >4 456"),
            ("a silent newcomer keeps an old voter", "123", "456", "6", "134 145"),
            ("one to three in one step", "1", "123", "", "123"),
            ("and only with all of them", "1", "123", "3", ""),
            ("the only voter hands over", "1", "2", "", "12 >2 2"),
            ("three to one", "123", "3", "", "13 >3 3"),
            ("three to five", "123", "12345", "", "1234 12345"),
            ("never into a dead majority", "123", "12", "2", ""),
        ];
        for (name, from, to, down, wanted) in cases {
            assert_eq!(way(from, to, down, ""), wanted, "{name}");
        }
    }

    #[test]
    fn no_step_adds_a_fatal_zone() {
        let cases = [
            ("each waits for its own zone", "123", "456", "", "abcabc", "135 156 >5 456"),
            ("also if that takes for ever", "123", "345", "5", "abcab", ""),
            ("but a failed voter goes first", "123", "345", "25", "abcab", "134"),
            ("four voters would need each zone", "123", "12345", "", "abcab", "12345"),
            ("also on the way down", "12345", "123", "", "abcab", "123"),
            ("where the leader hands over first", "12345", "345", "", "abcab", ">3 345"),
            ("into one zone as it is asked", "123", "145", "", "abcaa", "134 145"),
        ];
        for (name, from, to, down, zones, wanted) in cases {
            assert_eq!(way(from, to, down, zones), wanted, "{name}");
        }
    }

    /// All moves between three or five of nine nodes in three zones that survive any zone.
    #[test]
    fn every_move_between_safe_sets_is_safe_and_ends() {
        let is_safe = |set: &str| {
            let in_zone = |zone| set.bytes().filter(|digit| (digit - b'1') % 3 == zone).count();
            (0..3).all(|zone| 2 * in_zone(zone) < set.len())
        };
        let set = |bits: u32| {
            String::from_iter(
                ('1'..='9').zip(0..).filter(|it| bits >> it.1 & 1 == 1).map(|it| it.0),
            )
        };
        let sets: Vec<_> =
            (0..512).map(set).filter(|it| [3, 5].contains(&it.len()) && is_safe(it)).collect();
        for (from, to) in sets
            .iter()
            .filter(|it| it.contains('1'))
            .flat_map(|from| sets.iter().map(move |to| (from, to)))
        {
            let way = way(from, to, "", "abcabcabc");
            let mut steps = way.split_whitespace().filter(|step| !step.starts_with('>'));
            assert_eq!(steps.clone().next_back().unwrap_or(from), to, "from {from}: {way}");
            assert!(steps.all(is_safe), "from {from}: {way}");
        }
    }
}
