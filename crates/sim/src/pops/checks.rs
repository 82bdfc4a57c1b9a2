//! Whether the faults of a run allow the place in which an element is found.

use super::state::{Known, Life, Source};
use crate::world::World;

impl World {
    pub(super) fn sample_silences(&mut self) {
        let passed = self.now - std::mem::replace(&mut self.pops.ledger.sampled_at, self.now);
        for (node, state) in self.nodes.iter().enumerate() {
            let is_cut_off = |other: usize| {
                !self.net.is_joined(node, other)
                    || (self.nodes[other].up && !self.net.reaches(node, other))
            };
            if state.paused_until > self.now || (0..self.nodes.len()).any(is_cut_off) {
                *self.pops.ledger.silences.entry(node).or_default() += passed;
            }
        }
    }

    /// Takes an element that a pop on this core has given.
    pub(super) fn check_popped(
        &mut self,
        element: u64,
        source: Source,
        life: Life,
    ) -> Result<(), String> {
        let before = self.pops.ledger.known.insert(element, (Known::Popped, life));
        let is_allowed = match (source, before) {
            (Source::Dead, Some((Known::InDoubt, _))) => true,
            (Source::Dead | Source::Jobs, Some((_, life))) if self.may_count_as_dead(life) => true,
            // The reply to its pop has reached no client's core, or no connection.
            (Source::Dead, _) => {
                let is_delivered = before.is_some_and(|it| it.0 != Known::Popped);
                !is_delivered && self.pops.ledger.lives.iter().any(|&it| self.may_count_as_dead(it))
            }
            (_, None | Some((Known::Popped, _))) => true,
            // Its worker has left, perhaps because of its node.
            (Source::Jobs, Some((known, _))) => known != Known::Acknowledged,
            (Source::Queue, Some(_)) => false,
        };
        let text = || format!("element {element} comes from {source:?} after {before:?}");
        if is_allowed { Ok(()) } else { Err(text()) }
    }

    /// Whether a core has died, or may have been silent for as long as leaders wait. Lost messages
    /// can make up a part of that time.
    fn may_count_as_dead(&self, (host, generation): Life) -> bool {
        let silence = self.pops.ledger.silences.get(&self.node_of(host)).copied().unwrap_or(0);
        self.hosts[host].generation != generation
            || self.hosts[host].core.is_none()
            || silence >= 100 * self.plan.look_period() / 2
    }
}
