//! Decides when the log says that memory is full, and when that has ended.

use std::time::{Duration, Instant};

/// The end is told once there has been room for this long. A node whose workers keep up with its
/// producers is full many times a second, and that is one event.
const CALM: Duration = Duration::from_secs(5);

/// Whether the log has last said that memory is full, and when it last was.
#[derive(Debug, Default)]
pub(super) struct Fullness {
    full_at: Option<Instant>,
}

impl Fullness {
    /// Takes the state of the node. Returns it if that is news for the log.
    pub(super) fn update(&mut self, is_full: bool, now: Instant) -> Option<bool> {
        if is_full {
            return self.full_at.replace(now).is_none().then_some(true);
        }
        self.full_at.take_if(|at| now.duration_since(*at) >= CALM).map(|_| false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_full_by_turns_says_so_once() {
        let (mut fullness, start) = (Fullness::default(), Instant::now());
        // One state for each second.
        let news = (0..).zip("..F.F....F......F".chars()).filter_map(|(second, state)| {
            Some((second, fullness.update(state == 'F', start + Duration::from_secs(second))?))
        });
        assert_eq!(news.collect::<Vec<_>>(), [(2, true), (14, false), (16, true)]);
    }
}
