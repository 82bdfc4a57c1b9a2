//! Whether an applied `INCRBYFLOAT` or `HINCRBYFLOAT` stays within the range of decimals.
//!
//! A text is *moderate* if Redis takes it for no number, or if it is so far within the range that
//! all increments in a log cannot carry it beyond. Any other is *extreme*.

use std::collections::BTreeSet;

use crate::command::decimal::{DECIMAL_BYTES_MAX, Decimal, is_number_in_redis};
use crate::command::encoding::{CommandView, Op};
use crate::command::flags::splice;
use crate::execute::collections::hash_rows;
use crate::execute::collections::shared::FieldRows;
use crate::store::collection::added_rows;
use crate::store::collection::field_times::is_time_row;
use crate::store::{Bucket, Kind, SMALL_VALUE_BYTES, ValueRef};

/// Digits before the point of a moderate number, and of an increment. The range has 21, which
/// leaves room for 90 million increments.
const MODERATE_DIGITS: u32 = 20;
const INCREMENT_DIGITS: u32 = 13;

#[inline]
pub(crate) const fn adds_decimal(step: &CommandView<'_>) -> bool {
    matches!(step.op, Op::IncrByFloat | Op::HIncrByFloat)
}

/// Whether the sums of a write are in range, whichever of the `earlier` commands are executed.
pub(crate) fn fits(bucket: &Bucket, write: &CommandView<'_>, earlier: &[CommandView<'_>]) -> bool {
    let mut doubtful = BTreeSet::new();
    for step in earlier.iter().chain([write]).flat_map(CommandView::steps) {
        if may_store_extreme(&step) {
            doubtful.extend(step.own_keys());
        }
    }
    write.steps().filter(adds_decimal).all(|step| {
        step.args().last().is_some_and(|increment| is_below(increment, INCREMENT_DIGITS))
            && !doubtful.contains(step.key())
            && finds_moderate(bucket, &step)
    })
}

/// Whether a command without parts may leave a string or a field that is extreme.
pub(crate) fn may_store_extreme(step: &CommandView<'_>) -> bool {
    match step.op {
        Op::Set | Op::MSet | Op::MSetNx | Op::HSet | Op::Restore | Op::AppendPiece => {
            !step.args().skip(1).all(is_moderate)
        }
        Op::SetIf | Op::MSetEx | Op::HSetEx => !step.args().skip(1).all(is_moderate),
        Op::Splice if step.flags & splice::KIND == Kind::Hash as u8 => {
            let mut fields = added_rows(step.arg(1)).filter(|row| !is_time_row(row));
            !fields.all(|row| is_moderate(FieldRows::UNTAGGED.split(row).1))
        }
        Op::Append | Op::SetRange | Op::BitField | Op::RenameInSlot => true,
        _ => false,
    }
}

fn finds_moderate(bucket: &Bucket, step: &CommandView<'_>) -> bool {
    match (bucket.peek(step.key()).map(|item| item.value()), step.op) {
        (Some(ValueRef::Collection(rows)), Op::HIncrByFloat) if rows.kind() == Kind::Hash => {
            hash_rows::get(rows, step.arg(1)).is_none_or(is_moderate)
        }
        (Some(ValueRef::Memory(text)), Op::IncrByFloat) => is_moderate(text),
        (Some(ValueRef::Log(_) | ValueRef::Missing(_)), Op::IncrByFloat) => false,
        _ => true,
    }
}

fn is_moderate(text: &[u8]) -> bool {
    let may_be_number = matches!(text.first(), Some(b'0'..=b'9' | b'+' | b'-' | b'.'));
    !may_be_number
        || text.len() >= DECIMAL_BYTES_MAX
        || (text.len() <= SMALL_VALUE_BYTES && is_below(text, MODERATE_DIGITS))
        || !is_number_in_redis(text)
}

/// Whether a number has at most so many digits before its point.
fn is_below(text: &[u8], digits: u32) -> bool {
    // Most are decided without the arithmetic.
    let is_plain = text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'.'));
    (is_plain && text.iter().take_while(|&&byte| byte != b'.').count() <= digits as usize)
        || Decimal::parse(text).is_some_and(|it| it.has_at_most(digits))
}
