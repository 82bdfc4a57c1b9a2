//! What a leader remembers of its proposals, so that it rarely has to look through them.

use std::mem;

use coracle_raft::{LogIndex, Raft, Term};

use crate::command::encoding::{CommandView, Op};
use crate::execute::bounds;
use crate::execute::collections::decimal_range;
use crate::execute::expiry_times;
use crate::execute::growth::{Growth, Leap};

/// What the arguments of a write tell its leader.
#[derive(Clone, Copy, Default)]
pub(crate) struct Survey {
    pub(crate) replies_at_commit: bool,
    /// It may give keys a Unix time as their expiry, or fields any time.
    pub(crate) may_set_expiry: bool,
    /// It may be too large for its keys.
    pub(super) depends_on_data: bool,
    pub(super) adds_decimal: bool,
    /// It is too large whatever they hold.
    pub(super) is_excessive: bool,
    /// By [`Leap`].
    leaps: [bool; Leap::COUNT],
    padded_len: usize,
}

/// The leaps among a leader's proposals.
#[derive(Debug, Default)]
pub(in crate::group) struct Leaps {
    /// The last entry with each [`Leap`].
    last: [LogIndex; Leap::COUNT],
    /// No entry that is not applied pads a string to more.
    padded_len: usize,
    /// How far the entries were searched for numbers that are extreme, and in which term.
    searched: (Term, LogIndex),
    last_extreme: LogIndex,
}

impl Survey {
    #[inline(always)]
    pub(crate) fn of(write: &CommandView<'_>) -> Self {
        let mut survey = Self { replies_at_commit: write.replies_at_commit(), ..Self::default() };
        match write.op {
            Op::Exec => write.parts().for_each(|part| survey.add(&part)),
            _ => survey.add(write),
        }
        survey
    }

    /// Whether the write needs a closer look.
    #[inline]
    pub(crate) const fn is_in_doubt(self) -> bool {
        self.is_excessive | self.depends_on_data | self.adds_decimal
    }

    #[inline(always)]
    fn add(&mut self, step: &CommandView<'_>) {
        self.is_excessive |= bounds::has_excessive_dump(step);
        self.depends_on_data |= bounds::depends_on_data(step);
        self.adds_decimal |= decimal_range::adds_decimal(step);
        self.may_set_expiry |= expiry_times::may_set_any(step);
        if let Some(leap) = Leap::of(step) {
            self.leaps[leap as usize] = true;
            self.padded_len = self.padded_len.max(step.written_end());
        }
    }
}

impl Leaps {
    /// Records the write of the entry at `index`.
    #[inline]
    pub(super) fn note(&mut self, survey: Survey, index: LogIndex, applied: LogIndex) {
        if survey.leaps == [false; Leap::COUNT] {
            return;
        }
        self.padded_len = self.padded_len_after(applied).max(survey.padded_len);
        for (last, _) in self.last.iter_mut().zip(survey.leaps).filter(|it| it.1) {
            *last = index;
        }
    }

    /// Whether an entry that is not applied may store a number that is extreme. Each is searched
    /// at most once, and only on demand, so that other writes pay nothing.
    pub(super) fn has_extreme_after(&mut self, raft: &Raft, applied: LogIndex) -> bool {
        let (term, searched) = mem::replace(&mut self.searched, (raft.term(), raft.last_index()));
        let done = if term == raft.term() { searched.max(applied) } else { applied };
        for index in (done.next().get()..=raft.last_index().get()).map(LogIndex::new) {
            let is_extreme = raft.recent_entry(index).is_none_or(|entry| {
                let command = CommandView::parse(entry.payload.bytes());
                command.is_some_and(|it| it.steps().any(|it| decimal_range::may_store_extreme(&it)))
            });
            if is_extreme {
                self.last_extreme = index;
            }
        }
        self.last_extreme > applied
    }

    /// One bound for all keys on what `bytes` of entries after `applied` add. `movable` gives the
    /// bytes that a move could bring.
    #[inline]
    pub(super) fn growth_after(
        &self,
        applied: LogIndex,
        bytes: usize,
        movable: impl FnOnce() -> usize,
    ) -> Growth {
        Growth {
            bytes,
            arguments: 0,
            moved_bytes: if self.has_after(Leap::Moves, applied) { movable() } else { 0 },
            padded_len: self.padded_len_after(applied),
            is_replaced: self.has_after(Leap::Replaces, applied),
            is_rewound: self.has_after(Leap::Rewinds, applied),
        }
    }

    fn has_after(&self, leap: Leap, applied: LogIndex) -> bool {
        self.last[leap as usize] > applied
    }

    fn padded_len_after(&self, applied: LogIndex) -> usize {
        if self.has_after(Leap::Pads, applied) { self.padded_len } else { 0 }
    }
}
