//! Measures how long every group had a working quorum. The activity required of a run's first phase
//! depends on it, because a run whose quorums are mostly down rightly does little.

use crate::queue::Micros;

/// Tracks the periods in which every group had a working quorum.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct QuorumUptime {
    since: Option<Micros>,
    longest: Micros,
}

impl QuorumUptime {
    /// The longest such period so far.
    pub(crate) const fn longest(&self) -> Micros {
        self.longest
    }

    pub(crate) fn sample(&mut self, is_up: bool, now: Micros) {
        if !is_up {
            self.since = None;
            return;
        }
        let since = *self.since.get_or_insert(now);
        self.longest = self.longest.max(now - since);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_stretch_counts_and_not_their_sum() {
        let mut uptime = QuorumUptime::default();
        for (now, is_up) in
            [(1, true), (3, true), (4, false), (5, true), (8, true), (9, false), (10, true)]
        {
            uptime.sample(is_up, now);
        }
        assert_eq!(uptime.longest(), 3);
    }
}
