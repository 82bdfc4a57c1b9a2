//! Planning of membership changes: the next step from a group's members to the desired ones.
//!
//! Newcomers join as learners. Voters are replaced one at a time, so the old ones that remain are a
//! majority before and after, and a newcomer that dies never stops the group. With one or two
//! voters that is impossible: then all newcomers catch up first and are promoted together. A voter
//! that goes is demoted to a learner first, and the leader hands over before its turn comes.

use coracle_raft::{Membership, MembershipChange, NodeId};

/// The leader's view of the nodes that a move concerns.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// Members that have caught up, hold the right content and can vote, the leader included.
    pub(super) ready: Vec<NodeId>,
    /// Nodes that would take a replica now.
    pub(super) willing: Vec<NodeId>,
    /// Nodes that lack the memory or the disk for one, or have got a wrong copy.
    pub(super) unfit: Vec<NodeId>,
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
) -> Option<Step> {
    let is_ready = |node: &NodeId| survey.ready.contains(node);
    let newcomers = except(desired, &now.voters);
    let mut learners = except(&newcomers, &survey.unfit);
    learners.retain(|node| now.learners.contains(node) || survey.willing.contains(node));
    learners.sort_unstable();
    if learners != now.learners {
        return Some(Step::Change(MembershipChange { voters: now.voters.clone(), learners }));
    }

    let at_once = if now.voters.len() <= 2 { usize::MAX } else { 1 };
    let promoted: Vec<_> = newcomers.iter().copied().filter(is_ready).take(at_once).collect();
    if promoted.len() < newcomers.len().min(at_once) {
        return None;
    }
    let leavers = except(&now.voters, desired);
    let successor = desired.iter().find(|node| now.voters.contains(node) && is_ready(node));
    if let Some(&successor) = successor.filter(|_| leavers == [leader]) {
        return Some(Step::Transfer(successor));
    }
    let mut demoted = except(&leavers, &[leader]);
    // Those that are down go first.
    demoted.sort_by_key(is_ready);
    demoted.truncate(at_once);
    let learners = [except(&learners, &promoted), demoted.clone()].concat();
    let voters = [except(&now.voters, &demoted), promoted].concat();
    let has_quorum = 2 * voters.iter().filter(|node| is_ready(node)).count() > voters.len();
    (has_quorum && voters != now.voters)
        .then_some(Step::Change(MembershipChange { voters, learners }))
}

fn except(nodes: &[NodeId], others: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| !others.contains(node)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(digits: &str) -> Vec<NodeId> {
        digits.bytes().map(|digit| NodeId::new(u32::from(digit - b'0'))).collect()
    }

    /// Each new list of voters and each new leader on the way. Node 1 leads at first.
    fn way(from: &str, to: &str, down: &str) -> String {
        let (mut now, mut leader) = (Membership::of_voters(ids(from)), NodeId::new(1));
        let mut seen: Vec<String> = Vec::new();
        loop {
            let ready = except(&now.members(), &ids(down));
            let survey = Survey { ready, willing: except(&ids(to), &ids(down)), unfit: Vec::new() };
            match next_step(&now, &ids(to), leader, &survey) {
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
            assert_eq!(way(from, to, down), wanted, "{name}");
        }
    }
}
