//! What a leader remembers of its proposals, so that it rarely has to look through them.

use coracle_raft::LogIndex;

use crate::command::encoding::{CommandView, Op};
use crate::execute::bounds;
use crate::execute::growth::Leap;

/// What the arguments of a write tell its leader.
#[derive(Clone, Copy, Default)]
pub(crate) struct Survey {
    /// It may be too large for its keys.
    pub(crate) is_in_doubt: bool,
    /// It is too large whatever they hold.
    pub(super) is_excessive: bool,
    /// By [`Leap`].
    leaps: [bool; Leap::COUNT],
    padded_len: usize,
}

/// The leaps among a leader's proposals.
#[derive(Debug, Default)]
pub(super) struct Leaps {
    /// The last entry with each [`Leap`].
    last: [LogIndex; Leap::COUNT],
    /// No entry that is not applied pads a string to more.
    padded_len: usize,
}

impl Survey {
    #[inline]
    pub(crate) fn of(write: &CommandView<'_>) -> Self {
        let mut survey = Self::default();
        match write.op {
            Op::Exec => write.parts().for_each(|part| survey.add(&part)),
            _ => survey.add(write),
        }
        survey
    }

    #[inline]
    fn add(&mut self, step: &CommandView<'_>) {
        self.is_excessive |= bounds::has_excessive_dump(step);
        self.is_in_doubt |= self.is_excessive || bounds::depends_on_data(step);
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

    pub(super) fn has_after(&self, leap: Leap, applied: LogIndex) -> bool {
        self.last[leap as usize] > applied
    }

    pub(super) fn padded_len_after(&self, applied: LogIndex) -> usize {
        if self.has_after(Leap::Pads, applied) { self.padded_len } else { 0 }
    }
}
