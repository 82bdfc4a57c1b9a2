//! The expiry times that a write sets, as far as its arguments tell.

use crate::command::encoding::{CommandView, Op};
use crate::command::flags::{TIMED, restore, splice};
use crate::execute::collections::hash_expiry::field_deadline;
use crate::store::Kind;
use crate::store::collection::{added_rows, field_times};

/// Stands for times that would be costly to find. It has always passed, unless expiry is held.
pub(crate) const ANY_TIME_MS: u64 = 1;

/// Whether [`first_time`] may have one for a command or its changes, or it moves times to a key.
#[inline(always)]
pub(crate) const fn may_set_any(step: &CommandView<'_>) -> bool {
    step.op.uses_field_times()
        || (step.expires_at() > 0 && step.time_to_live().is_none())
        || matches!(step.op, Op::Apply | Op::Restore | Op::AppendPiece | Op::RenameInSlot)
}

/// The earliest Unix time that a step gives to its keys or their fields, or an earlier one. A key's
/// time to live does not count: that may begin at any moment before the reply.
pub(crate) fn first_time(step: &CommandView<'_>, now_ms: u64) -> Option<u64> {
    let of_keys = u64::try_from(step.expires_at())
        .ok()
        .filter(|&at_ms| at_ms > now_ms && step.time_to_live().is_none() && step.takes_expiry());
    let of_fields = match step.op {
        Op::HExpire | Op::HGetEx | Op::HSetEx if step.flags & TIMED != 0 => {
            Some(field_deadline(step.flags, step.number(1), now_ms)).filter(|&it| it > now_ms)
        }
        Op::Splice => added_field_times(step).min(),
        Op::Restore | Op::AppendPiece if step.flags & restore::FIELD_TIMES != 0 => {
            Some(ANY_TIME_MS)
        }
        _ => None,
    };
    of_keys.into_iter().chain(of_fields).min()
}

/// The times that an [`Op::Splice`] gives to fields.
pub(crate) fn added_field_times<'a>(part: &CommandView<'a>) -> impl Iterator<Item = u64> + use<'a> {
    let edits = if part.flags & splice::KIND == Kind::Hash as u8 { part.arg(1) } else { &[] };
    added_rows(edits).filter_map(field_times::split_by_time).map(|(at_ms, _)| at_ms)
}
