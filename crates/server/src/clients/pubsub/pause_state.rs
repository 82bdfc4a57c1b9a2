//! What a core knows of a `CLIENT PAUSE`, and how the states of two cores merge.

use std::collections::BTreeSet;
use std::time::Instant;

use coracle_engine::Token;

use super::queries::answer_of;
use crate::clock::boot_ms;

/// The name of the broadcast item.
pub(super) const NAME: &[u8] = b"client|pause";

/// One core's part in a pause.
#[derive(Default)]
pub(super) struct Pause {
    pub(super) state: State,
    /// The writes that were unanswered when the pause began here.
    pub(super) in_flight: Option<BTreeSet<Token>>,
    /// The commands whose next broadcast is due, with their deadlines.
    pub(super) due: Vec<(Token, Instant)>,
    /// The cores that did not lag at the last tick.
    pub(super) current_cores: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    /// The last `PAUSE` and `UNPAUSE`, by a hybrid logical clock.
    pub(super) paused_at: u64,
    pub(super) unpaused_at: u64,
    /// The end by this node's boot clock; 0 without a pause.
    pub(super) until_ms: u64,
    pub(super) is_all: bool,
}

impl State {
    /// As in Redis, overlapping pauses have the later end and the stricter mode.
    fn merge(self, other: Self, now_ms: u64) -> Self {
        let unpaused_at = self.unpaused_at.max(other.unpaused_at);
        let active = [self, other]
            .into_iter()
            .filter(|it| it.paused_at > unpaused_at && it.until_ms > now_ms);
        let (until_ms, is_all) =
            active.fold((0, false), |(ms, all), it| (it.until_ms.max(ms), it.is_all || all));
        Self { paused_at: self.paused_at.max(other.paused_at), unpaused_at, until_ms, is_all }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let left_ms = self.until_ms.saturating_sub(boot_ms());
        let numbers = [self.paused_at, self.unpaused_at, left_ms, self.is_all.into()];
        answer_of([NAME, numbers.map(u64::to_le_bytes).as_flattened()].into_iter())
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let [paused_at, unpaused_at, left_ms, all] =
            bytes.as_chunks().0.first_chunk()?.map(u64::from_le_bytes);
        Some(Self {
            paused_at,
            unpaused_at,
            until_ms: boot_ms().saturating_add(left_ms),
            is_all: all != 0,
        })
    }
}

impl Pause {
    pub(super) fn merge(&mut self, other: State) {
        if self.state.until_ms == 0 {
            self.in_flight = None;
        }
        self.state = self.state.merge(other, boot_ms());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_merge_in_either_order() {
        let state = |(paused_at, unpaused_at, until_ms, is_all)| State {
            paused_at,
            unpaused_at,
            until_ms,
            is_all,
        };
        let cases = [
            ("overlapping", (1, 0, 50, true), (2, 0, 90, false), (2, 0, 90, true)),
            ("the first is over", (1, 0, 10, true), (2, 0, 90, false), (2, 0, 90, false)),
            ("a missed end", (1, 0, 50, true), (1, 2, 0, false), (1, 2, 0, false)),
            ("a missed end and start", (1, 0, 90, true), (3, 2, 50, false), (3, 2, 50, false)),
        ];
        for (name, a, b, want) in cases {
            let [a, b, want] = [a, b, want].map(state);
            assert_eq!((a.merge(b, 10), b.merge(a, 10)), (want, want), "{name}");
        }
    }
}
