//! What a node knows of a `CLIENT PAUSE`, and how the states of two nodes merge.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU8, Ordering};

use coracle_engine::WallMillis;

use crate::admin::PauseChange;
use crate::clock::boot_ms;
use crate::mutex::lock;

/// The length of a state in a message.
pub(super) const WIRE_BYTES: usize = 32;

/// It holds all commands, and not only writes.
const ALL: u8 = 1;
/// The nodes that answer have finished their earlier writes, so leaders refuse any other.
const FROZEN: u8 = 2;
/// There is a pause. This one is not sent.
const ON: u8 = 4;

/// The node's copy of the pause.
#[derive(Default)]
pub(crate) struct Pause {
    state: Mutex<State>,
    /// Those of the state. Each command reads them.
    flags: AtomicU8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct State {
    /// The last `PAUSE` and `UNPAUSE`, by a hybrid logical clock.
    paused_at: u64,
    unpaused_at: u64,
    /// The end by this node's boot clock; 0 without a pause.
    until_ms: u64,
    /// [`ALL`] and [`FROZEN`].
    flags: u8,
}

impl Pause {
    /// During a pause, whether it holds all commands.
    #[inline]
    pub(crate) fn mode(&self) -> Option<bool> {
        let flags = self.flags.load(Ordering::Acquire);
        (flags & ON != 0).then_some(flags & ALL != 0)
    }

    /// See [`Self::freeze`].
    #[inline]
    pub(crate) fn is_frozen(&self) -> bool {
        self.flags.load(Ordering::Acquire) & FROZEN != 0
    }

    /// The mode, with the milliseconds that are left.
    pub(crate) fn remainder(&self) -> Option<(bool, u64)> {
        let State { until_ms, flags, .. } = *lock(&self.state);
        (until_ms > 0).then(|| (flags & ALL != 0, until_ms.saturating_sub(boot_ms())))
    }

    /// Rises with each `PAUSE` and `UNPAUSE`.
    pub(crate) fn version(&self) -> u64 {
        let state = lock(&self.state);
        state.paused_at.max(state.unpaused_at)
    }

    /// Executes a command, and returns its version.
    pub(crate) fn change(&self, change: PauseChange, now: WallMillis) -> u64 {
        let mut state = lock(&self.state);
        let State { paused_at, unpaused_at, .. } = *state;
        let stamp = now.0.max(paused_at.max(unpaused_at).saturating_add(1));
        let change = match change {
            PauseChange::Begin { millis, is_all } => {
                let flags = if is_all { ALL } else { 0 };
                State { paused_at: stamp, unpaused_at, until_ms: boot_ms() + millis, flags }
            }
            PauseChange::End => State { unpaused_at: stamp, ..State::default() },
        };
        self.merge_into(&mut state, change);
        stamp
    }

    /// Has leaders refuse writes for the rest of a pause, and returns the version that says so.
    /// That is the lowest one, so that it overrides no `UNPAUSE` on its way here.
    pub(crate) fn freeze(&self) -> Option<u64> {
        let mut state = lock(&self.state);
        let paused_at = (state.until_ms > 0).then(|| state.paused_at.saturating_add(1))?;
        let frozen = State { paused_at, flags: FROZEN, ..*state };
        self.merge_into(&mut state, frozen);
        Some(paused_at)
    }

    /// Ends a pause whose time is over.
    pub(crate) fn expire(&self) {
        if self.mode().is_some() {
            self.merge_into(&mut lock(&self.state), State::default());
        }
    }

    pub(crate) fn encode(&self) -> [u8; WIRE_BYTES] {
        let State { paused_at, unpaused_at, until_ms, flags } = *lock(&self.state);
        let numbers = [paused_at, unpaused_at, until_ms.saturating_sub(boot_ms()), flags.into()];
        let bytes = numbers.map(u64::to_le_bytes);
        bytes.as_flattened().try_into().expect("four numbers have that length")
    }

    /// Takes the state of another node.
    pub(crate) fn merge(&self, encoded: &[u8]) {
        self.merge_into(&mut lock(&self.state), State::decode(encoded).unwrap_or_default());
    }

    /// Takes it only if it has a command that this node has missed. Otherwise the time of each
    /// message would be added to the pause.
    pub(super) fn catch_up(&self, encoded: &[u8]) {
        let (mut own, other) = (lock(&self.state), State::decode(encoded).unwrap_or_default());
        if other.paused_at > own.paused_at || other.unpaused_at > own.unpaused_at {
            self.merge_into(&mut own, other);
        }
    }

    fn merge_into(&self, own: &mut State, other: State) {
        *own = own.merge(other, boot_ms());
        self.flags.store(if own.until_ms > 0 { ON | own.flags } else { 0 }, Ordering::Release);
    }
}

impl State {
    /// As in Redis, overlapping pauses have the later end and the stricter mode.
    fn merge(self, other: Self, now_ms: u64) -> Self {
        let unpaused_at = self.unpaused_at.max(other.unpaused_at);
        let active = [self, other]
            .into_iter()
            .filter(|it| it.paused_at > unpaused_at && it.until_ms > now_ms);
        let (until_ms, flags) =
            active.fold((0, 0), |(ms, flags), it| (it.until_ms.max(ms), it.flags | flags));
        Self { paused_at: self.paused_at.max(other.paused_at), unpaused_at, until_ms, flags }
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let [paused_at, unpaused_at, left_ms, flags] =
            bytes.as_chunks().0.first_chunk()?.map(u64::from_le_bytes);
        Some(Self {
            paused_at,
            unpaused_at,
            until_ms: boot_ms().saturating_add(left_ms),
            flags: flags as u8 & (ALL | FROZEN),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_merge_in_either_order() {
        let state = |(paused_at, unpaused_at, until_ms, flags)| State {
            paused_at,
            unpaused_at,
            until_ms,
            flags,
        };
        let cases = [
            ("overlapping", (1, 0, 50, ALL), (2, 0, 90, 0), (2, 0, 90, ALL)),
            ("the first is over", (1, 0, 10, ALL), (2, 0, 90, 0), (2, 0, 90, 0)),
            (
                "a later one is frozen",
                (1, 0, 50, ALL),
                (2, 0, 50, FROZEN),
                (2, 0, 50, ALL | FROZEN),
            ),
            ("a frozen one is over", (2, 0, 10, FROZEN), (3, 0, 90, 0), (3, 0, 90, 0)),
            ("a missed end", (1, 0, 50, ALL), (1, 2, 0, 0), (1, 2, 0, 0)),
            ("a missed end and start", (1, 0, 90, ALL), (3, 2, 50, 0), (3, 2, 50, 0)),
        ];
        for (name, a, b, want) in cases {
            let [a, b, want] = [a, b, want].map(state);
            assert_eq!((a.merge(b, 10), b.merge(a, 10)), (want, want), "{name}");
        }
    }
}
