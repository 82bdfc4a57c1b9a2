//! With `sentinel_mode = "local"`: when a node calls the clients of a lost node over. Some, like
//! Jedis, do not ask again by themselves, and a node that hangs closes no connection.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coracle_raft::NodeId;

use super::events::{self, Event};
use super::view::{Node, View};

/// The times after a loss at which it is announced. By the first, a node that was itself cut off
/// knows that. By the second, the lost one has certainly stopped naming itself.
const DELAYS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(10)];

/// The nodes that have been well; for those that are lost, since when, and how often that was
/// announced.
#[derive(Default)]
pub(super) struct Switches(BTreeMap<NodeId, Option<(Instant, usize)>>);

impl Switches {
    /// The events that are due.
    pub(super) fn next(&mut self, view: &View, now: Instant) -> Vec<Event> {
        self.0.retain(|id, _| view.others.iter().any(|node| node.id == *id));
        // To a node that is cut off, all others are lost.
        let may_call = (view.is_open && !view.is_cut_off) || is_planted!("cut-off-node-publishes");
        let mut due = Vec::new();
        // No client was sent to a node without the port.
        for node in view.others.iter().filter(|node| node.sentinel_port.is_some()) {
            if node.is_well {
                self.0.insert(node.id, None);
            } else if let Some(loss) = self.0.get_mut(&node.id) {
                let (since, count) = loss.get_or_insert((now, 0));
                if may_call && DELAYS.get(*count).is_some_and(|delay| now >= *since + *delay) {
                    (*count, due) = (*count + 1, switch_all(view, node, &view.me));
                }
            }
        }
        due
    }
}

/// The events that send the clients of this node away.
pub(super) fn at_stop(view: &View) -> Vec<Event> {
    let well = view.others.iter().filter(|node| node.is_well && node.sentinel_port.is_some());
    // In a rolling restart by descending ids, the next higher one is done already.
    let successor = well.min_by_key(|node| (node.id < view.me.id, node.id));
    successor.map_or_else(Vec::new, |node| switch_all(view, &view.me, node))
}

fn switch_all(view: &View, old: &Node, new: &Node) -> Vec<Event> {
    view.masters.iter().map(|it| events::switch(&it.name, old, new)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_announced_twice_and_never_by_a_node_that_is_cut_off() {
        for (cut_off_until, want) in [(0, vec![3, 11]), (5, vec![5, 11]), (30, vec![])] {
            let (mut switches, mut view, start) =
                (Switches::default(), View::example(1, &[1, 2]), Instant::now());
            let announces = |&second: &u64| {
                (view.others[0].is_well, view.is_cut_off) = (second == 0, second < cut_off_until);
                let event = switches.next(&view, start + Duration::from_secs(second)).pop();
                event.inspect(|it| assert_eq!(it.1, "mymaster h2 6379 h1 6379")).is_some()
            };
            assert_eq!((0..30).filter(announces).collect::<Vec<_>>(), want);
        }
    }
}
