//! What a write can add to the store, which decides how full a node may be and still take it.
//!
//! Only leaders ask this, before they append. Applying an entry never does.

use crate::command::encoding::{CommandView, Op};
use crate::command::flags::field_time::RELATIVE;
use crate::command::flags::{TIMED, getex};
use crate::command::properties::Growth;

/// The most that a write can add. That of a transaction is the last one that any part has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Adds {
    Nothing,
    /// See [`Growth::Bookkeeping`].
    Bookkeeping,
    /// See [`Growth::Deliveries`].
    Deliveries,
    Data,
}

impl CommandView<'_> {
    /// What it, or one of its parts, can add.
    #[inline(always)]
    pub(crate) fn adds(&self) -> Adds {
        if self.adds_memory() {
            return Adds::Data;
        }
        self.steps().map(|step| step.adds_beside_data()).max().unwrap_or(Adds::Nothing)
    }

    /// Whether all that it adds are times to live, for keys that pass the test.
    pub(crate) fn adds_only_times(&self, test: impl Fn(&[u8]) -> bool) -> bool {
        let mut adding = self.steps().filter(|step| step.adds() != Adds::Nothing);
        adding.all(|step| matches!(step.op, Op::Expire | Op::GetEx) && test(step.key()))
    }

    fn adds_beside_data(&self) -> Adds {
        match self.op.properties().growth {
            Growth::Bookkeeping if !self.only_removes() => Adds::Bookkeeping,
            Growth::Deliveries => Adds::Deliveries,
            _ => Adds::Nothing,
        }
    }

    /// Whether an operation with [`Growth::Bookkeeping`] has a form that adds none.
    fn only_removes(&self) -> bool {
        let now_ms = self.at.0.cast_signed();
        match self.op {
            Op::GetEx if self.flags & (getex::KEEP | getex::PERSIST) != 0 => true,
            Op::Expire | Op::GetEx => match self.time_to_live() {
                Some(left_ms) => left_ms <= 0,
                None => self.expires_at() <= now_ms,
            },
            Op::HGetEx if self.flags & TIMED == 0 => true,
            Op::HExpire | Op::HGetEx => {
                self.number(1) <= if self.flags & RELATIVE == 0 { now_ms } else { 0 }
            }
            Op::RenameInSlot => self.expires_at() == 0 && self.arg(1).len() <= self.key().len(),
            _ => false,
        }
    }
}
