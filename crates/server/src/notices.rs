//! Rate limit for log lines about unreachable nodes and refused connections: each is logged once,
//! and again at intervals, however often it is tried.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use coracle_raft::NodeId;

/// An outage is logged from this duration on: no restart takes as long.
const OUTAGE_MIN: Duration = Duration::from_secs(5);
/// Interval at which the same text is logged again.
const AGAIN: Duration = Duration::from_secs(60);
/// Number of different texts within that interval; anything that connects may cause some.
const TEXTS_MAX: usize = 64;

/// Texts that were logged lately.
#[derive(Default)]
pub(crate) struct Notices {
    logged: HashMap<String, Instant>,
}

impl Notices {
    /// Whether this text should be logged now.
    pub(crate) fn is_due(&mut self, text: &str, now: Instant) -> bool {
        self.logged.retain(|_, logged_at| now.saturating_duration_since(*logged_at) < AGAIN);
        let is_due = self.logged.len() < TEXTS_MAX && !self.logged.contains_key(text);
        if is_due {
            self.logged.insert(text.to_owned(), now);
        }
        is_due
    }
}

/// The nodes that cannot be reached.
#[derive(Default)]
pub(crate) struct Outages {
    open: HashMap<NodeId, OpenOutage>,
}

struct OpenOutage {
    since: Instant,
    logged_at: Option<Instant>,
}

/// A change that should be logged.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    /// The node has been unreachable for this long.
    Lasts(Duration),
    /// The node is reached again, after an outage that was logged.
    Over,
}

impl Outages {
    /// Records whether a node is reachable, and returns what should be logged.
    pub(crate) fn update(
        &mut self,
        node: NodeId,
        is_reached: bool,
        now: Instant,
    ) -> Option<Outage> {
        if is_reached {
            let outage = self.open.remove(&node)?;
            return outage.logged_at.map(|_| Outage::Over);
        }
        let outage = self.open.entry(node).or_insert(OpenOutage { since: now, logged_at: None });
        let lasts = now.saturating_duration_since(outage.since);
        let is_fresh = |logged_at| now.saturating_duration_since(logged_at) < AGAIN;
        if lasts < OUTAGE_MIN || outage.logged_at.is_some_and(is_fresh) {
            return None;
        }
        outage.logged_at = Some(now);
        Some(Outage::Lasts(lasts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Not with every attempt, but as long as the cause lasts.
    #[test]
    fn the_same_text_is_logged_at_intervals() {
        let (mut notices, start) = (Notices::default(), Instant::now());
        let logged: Vec<u32> =
            (0..200).filter(|&s| notices.is_due("no", start + s * SECOND)).collect();
        assert_eq!(logged, [0, 60, 120, 180]);
        assert!(notices.is_due("another", start + 199 * SECOND));
        let texts = (0..1000).filter(|n| notices.is_due(&n.to_string(), start + 200 * SECOND));
        assert!(texts.count() < TEXTS_MAX, "whatever connects");
    }

    /// A restart is not logged; an outage is, at intervals, and so is its end.
    #[test]
    fn an_outage_is_logged_until_it_ends() {
        let (mut outages, start, node) = (Outages::default(), Instant::now(), NodeId::new(2));
        let mut see =
            |second: u32, is_reached| outages.update(node, is_reached, start + second * SECOND);
        for second in 0..5 {
            assert_eq!(see(second, false), None);
        }
        assert_eq!(see(5, true), None, "nothing was logged");
        let logged: Vec<_> = (10..150).filter_map(|second| see(second, false)).collect();
        assert_eq!(logged, [5_u32, 65, 125].map(|after| Outage::Lasts(after * SECOND)));
        assert_eq!(see(150, true), Some(Outage::Over));
        assert_eq!(see(151, true), None);
    }
}
