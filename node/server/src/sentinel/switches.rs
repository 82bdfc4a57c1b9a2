//! When a node calls the clients of a lost node over. Some, like Jedis, do not ask again by
//! themselves, and a node that hangs closes no connection.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coracle_raft::NodeId;

use super::view::View;

/// The times after a loss at which it is announced. By the first, a node that was itself cut off
/// knows that. By the second, the lost one has certainly stopped naming itself.
const DELAYS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(10)];

/// The nodes that have been well; for those that are lost, since when, and how often that was
/// announced.
#[derive(Default)]
pub(super) struct Switches(BTreeMap<NodeId, Option<(Instant, usize)>>);

impl Switches {
    /// The text of the `+switch-master` that is due, if any.
    pub(super) fn next(&mut self, view: &View, now: Instant) -> Option<String> {
        self.0.retain(|id, _| view.others.iter().any(|node| node.id == *id));
        // To a node that is cut off, all others are lost.
        let may_call = (view.is_fit && !view.is_cut_off) || is_planted!("cut-off-node-publishes");
        let mut due = None;
        // No client was sent to a node without the port.
        for node in view.others.iter().filter(|node| node.sentinel_port.is_some()) {
            if node.is_well {
                self.0.insert(node.id, None);
            } else if let Some(loss) = self.0.get_mut(&node.id) {
                let (since, count) = loss.get_or_insert((now, 0));
                if may_call && DELAYS.get(*count).is_some_and(|delay| now >= *since + *delay) {
                    (*count, due) = (*count + 1, Some(view.switch(node, &view.me)));
                }
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_announced_twice_and_never_by_a_node_that_is_cut_off() {
        for (cut_off_until, want) in [(0, vec![3, 11]), (5, vec![5, 11]), (30, vec![])] {
            let (mut switches, mut view, start) =
                (Switches::default(), View::example(), Instant::now());
            let announces = |&second: &u64| {
                (view.others[0].is_well, view.is_cut_off) = (second == 0, second < cut_off_until);
                let text = switches.next(&view, start + Duration::from_secs(second));
                text.inspect(|text| assert_eq!(text, "mymaster h2 6379 h1 6379")).is_some()
            };
            assert_eq!((0..30).filter(announces).collect::<Vec<_>>(), want);
        }
    }
}
