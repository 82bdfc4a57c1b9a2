//! Where the log of a core ended at each start, as in PostgreSQL's timeline history.

use super::position::{Position, words};
use crate::peers::{Start, StartHistory};

/// The starts that a core shows to its peers.
const SHOWN_MAX: usize = 32;

/// The latest starts on a disk, and how far the log of one core got in each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// The id of the disk.
    pub disk: u64,
    /// The count of the newest start.
    pub count: u64,
    /// The nonce of each start and the LSN at its end, the newest last.
    pub ends: Vec<(u64, u64)>,
}

impl Timeline {
    /// The end of a start that still runs, or whose log is known to be lost. No position is later.
    pub const OPEN: u64 = u64::MAX;

    /// The timeline of `history`. Starts that this one has keep their ends, and others get `end`.
    pub(super) fn continued(&self, history: &StartHistory, end: u64) -> Self {
        let (disk, count) = (history.disk(), history.count());
        let end_of = |(&nonce, count)| {
            let known = self.at(Start { disk, count, nonce }).filter(|known| known.0 == nonce);
            known.unwrap_or((nonce, end))
        };
        let newest_first = history.nonces().iter().rev().zip((1..=count).rev());
        let mut ends: Vec<_> = newest_first.map(end_of).collect();
        ends.reverse();
        Self { disk, count, ends }
    }

    /// The part that peers are shown.
    pub(super) fn shown(&self) -> Self {
        let ends = self.ends.iter().skip(self.ends.len().saturating_sub(SHOWN_MAX));
        Self { ends: ends.copied().collect(), ..*self }
    }

    /// The end of the start of `position`, if the log did not get as far.
    pub(super) fn end_before(&self, position: &Position) -> Option<u64> {
        let (nonce, end) = self.at(position.start)?;
        (nonce == position.start.nonce && end < position.lsn).then_some(end)
    }

    /// Whether `position` was reached on another copy of this disk.
    pub(super) fn excludes(&self, position: &Position) -> bool {
        self.at(position.start)
            .is_some_and(|(nonce, end)| nonce != position.start.nonce || end < position.lsn)
    }

    /// The start with the same disk and count.
    fn at(&self, start: Start) -> Option<(u64, u64)> {
        let age = self.count.checked_sub(start.count).filter(|_| start.disk == self.disk)?;
        self.ends.iter().nth_back(usize::try_from(age).ok()?).copied()
    }

    /// Pairs of little-endian words: disk and count, then the ends.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let pairs = [(self.disk, self.count)].into_iter().chain(self.ends.iter().copied());
        pairs.flat_map(<[u64; 2]>::from).flat_map(u64::to_le_bytes).collect()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let words = words(bytes)?;
        let ([[disk, count], ends @ ..], []) = words.as_chunks() else { return None };
        let ends: Vec<_> = ends.iter().copied().map(Into::into).collect();
        (ends.len() <= SHOWN_MAX).then_some(Self { disk: *disk, count: *count, ends })
    }
}
