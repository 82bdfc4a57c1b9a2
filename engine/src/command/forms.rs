//! The flags by which a client's command gets today's behaviour. Log entries of earlier
//! releases lack them, so handlers keep both forms.
//!
//! The fingerprint in a session's tag stays, so a retry matches an attempt without them.

use smallvec::SmallVec;

use crate::command::Command;
use crate::command::encoding::{Op, op_of};
use crate::command::flags::describe::{USAGE, USAGE_IN_REDIS};
use crate::command::flags::restore::FIELD_TIMES;
use crate::command::flags::stream::PAGED;
use crate::command::flags::{ANY_TYPE, ORDERED, ROUNDS, STAYS_SPARSE, TOUCHES};

impl Command {
    /// Gives a client's command, or the parts of its transaction, its flags.
    #[inline(always)]
    pub(crate) fn use_newest_forms(&mut self) {
        if self.op == Op::Exec {
            return self.flag_parts();
        }
        let paged = u8::from(self.reads_backlog()) * PAGED;
        self.set_flags(newest_flags(self.op, || self.view().flags) | paged);
    }

    /// The same for a call of a script, which reads no backlog in pages.
    #[inline]
    pub(crate) fn use_forms_of_scripts(&mut self) {
        // For a script, `SORT` hides the order of a set, as in Redis.
        if !matches!(self.op, Op::Sort | Op::SortRo) {
            self.set_flags(newest_flags(self.op, || self.view().flags));
        }
    }

    #[inline]
    fn set_flags(&mut self, flags: u8) {
        if flags != 0 && flags & !self.view().flags != 0 {
            // The flags are the second byte of a command.
            self.edit(|bytes| bytes[1] |= flags);
        }
    }

    #[inline(never)]
    fn flag_parts(&mut self) {
        let (view, mut changes) = (self.view(), SmallVec::<[_; 8]>::new());
        for (start, _) in view.part_ranges() {
            let part = &view.bytes()[start..];
            let flags = op_of(part).map_or(0, |op| newest_flags(op, || part[1]));
            if flags != 0 {
                changes.push((start + 1, flags));
            }
        }
        if !changes.is_empty() {
            self.edit(|bytes| changes.iter().for_each(|&(at, flags)| bytes[at] |= flags));
        }
    }
}

#[inline]
fn newest_flags(op: Op, own_flags: impl FnOnce() -> u8) -> u8 {
    match op {
        // Rounding the argument itself would make it another command for a session.
        Op::IncrByFloat => ROUNDS,
        Op::Dump => ANY_TYPE,
        Op::PfAdd => STAYS_SPARSE,
        Op::LTrim | Op::GetEx => TOUCHES,
        Op::Describe if own_flags() == USAGE => USAGE_IN_REDIS,
        Op::RestoreLarge => ORDERED | FIELD_TIMES,
        _ if op.has_order() => ORDERED,
        _ => 0,
    }
}
