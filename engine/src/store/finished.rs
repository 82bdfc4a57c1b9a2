//! Collections that a coordinator on this core has edited already, so that its replica need not
//! repeat the edits when their entry is applied.
//!
//! A result is taken only for the same edits of the same version of its key. So it does not matter
//! which entry brings them, or whether any does.

use std::collections::VecDeque;

use coracle_raft::{LogIndex, Payload};

use crate::SlotId;
use crate::command::Command;
use crate::command::encoding::{CommandView, HEADER_BYTES};
use crate::planted::{Bug, planted};
use crate::store::collection::{Collection, Garbage};

/// Results that wait in one bucket. A splice that has none looks at all of them.
const FINISHED_MAX: usize = 256;
/// A collection that has lost more rows than this must be freed in steps, as its edits see to.
const LOST_ROWS_MAX: usize = 1024;

/// The result of a splice.
#[derive(Debug)]
pub(crate) struct Finished {
    splice: Payload,
    /// The version and the checksum of the collection that it edits; `None` if it replaces that.
    base: Option<(LogIndex, u64)>,
    rows: Collection,
}

impl Finished {
    /// `base` is what the coordinator has read of a collection that the splice edits.
    pub(crate) fn new(
        splice: &Command,
        base: Option<(LogIndex, &Collection)>,
        rows: Collection,
    ) -> Option<Self> {
        let has_lost_few = base.is_none_or(|(_, old)| old.len() <= rows.len() + LOST_ROWS_MAX);
        let base = base.map(|(version, old)| (version, old.checksum()));
        has_lost_few.then(|| Self { splice: splice.payload().clone(), base, rows })
    }

    pub(super) fn slot(&self) -> SlotId {
        CommandView::of_stored(self.splice.bytes()).slot
    }

    fn is_of(&self, splice: &CommandView<'_>, base: Option<(LogIndex, u64)>) -> bool {
        // The leader stamps the header anew.
        let own = CommandView::of_stored(self.splice.bytes());
        match planted(Bug::CopyInstalledForOtherEntry) {
            true => own.key() == splice.key() && own.flags == splice.flags,
            false => {
                (self.base, own.flags) == (base, splice.flags)
                    && own.bytes()[HEADER_BYTES..] == splice.bytes()[HEADER_BYTES..]
            }
        }
    }
}

/// In the order in which their entries were made.
#[derive(Debug, Default)]
pub(super) struct FinishedEdits(VecDeque<Finished>);

impl FinishedEdits {
    pub(super) fn keep(&mut self, finished: Finished) {
        if self.0.len() < FINISHED_MAX {
            self.0.push_back(finished);
        }
    }

    /// The result of a splice on this collection, or on none, if it is known.
    #[inline]
    pub(super) fn take(
        &mut self,
        splice: &CommandView<'_>,
        base: Option<(LogIndex, u64)>,
        garbage: &mut Garbage,
    ) -> Option<Collection> {
        let earlier = self.0.iter().position(|it| it.is_of(splice, base))?;
        if earlier > 0 {
            self.discard(earlier, garbage);
        }
        self.0.pop_front().map(|it| it.rows)
    }

    pub(super) fn clear(&mut self, garbage: &mut Garbage) {
        self.discard(self.0.len(), garbage);
        self.0.shrink_to(FINISHED_MAX / 16);
    }

    /// Drops the oldest. Their trees may be the last to hold the nodes of a removed key.
    fn discard(&mut self, count: usize, garbage: &mut Garbage) {
        self.0.drain(..count).for_each(|it| garbage.superseded(&it.rows));
    }
}
