//! The flags by which a client's command gets the newest behaviour that all nodes know.
//!
//! The fingerprint in a session's tag stays, so a retry matches an attempt without them.

use smallvec::SmallVec;

use crate::FeatureLevel;
use crate::command::Command;
use crate::command::encoding::{Op, op_of};
use crate::command::flags::describe::{USAGE, USAGE_IN_REDIS};
use crate::command::flags::restore::FIELD_TIMES;
use crate::command::flags::stream::PAGED;
use crate::command::flags::{ANY_TYPE, ORDERED, ROUNDS, STAYS_SPARSE, TOUCHES};

impl Command {
    /// Gives a client's command, or the parts of its transaction, the flags of this level.
    #[inline(always)]
    pub(crate) fn use_newest_forms(&mut self, level: FeatureLevel) {
        if self.op == Op::Exec {
            return self.flag_parts(level);
        }
        let is_paged = level >= FeatureLevel::V6 && self.reads_backlog();
        self.set_flags(
            newest_flags(self.op, || self.view().flags, level) | (u8::from(is_paged) * PAGED),
        );
    }

    /// The same for a call of a script, which reads no backlog in pages.
    #[inline]
    pub(crate) fn use_forms_of_scripts(&mut self, level: FeatureLevel) {
        // For a script, `SORT` hides the order of a set, as in Redis.
        if !matches!(self.op, Op::Sort | Op::SortRo) {
            // Only the result is logged, so rounding needs no feature level.
            self.set_flags(newest_flags(
                self.op,
                || self.view().flags,
                level.max(FeatureLevel::V2),
            ));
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
    fn flag_parts(&mut self, level: FeatureLevel) {
        let (view, mut changes) = (self.view(), SmallVec::<[_; 8]>::new());
        for (start, _) in view.part_ranges() {
            let part = &view.bytes()[start..];
            let flags = op_of(part).map_or(0, |op| newest_flags(op, || part[1], level));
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
fn newest_flags(op: Op, own_flags: impl FnOnce() -> u8, level: FeatureLevel) -> u8 {
    let (flags, since) = match op {
        // Rounding the argument itself would make it another command for a session.
        Op::IncrByFloat => (ROUNDS, FeatureLevel::V2),
        Op::Dump => (ANY_TYPE, FeatureLevel::V5),
        Op::PfAdd => (STAYS_SPARSE, FeatureLevel::V6),
        Op::LTrim | Op::GetEx => (TOUCHES, FeatureLevel::V6),
        Op::Describe if own_flags() == USAGE => (USAGE_IN_REDIS, FeatureLevel::V7),
        Op::RestoreLarge if level >= FeatureLevel::V7 => (ORDERED | FIELD_TIMES, FeatureLevel::V7),
        _ if op.has_order() => (ORDERED, FeatureLevel::V6),
        _ => return 0,
    };
    if level >= since { flags } else { 0 }
}
