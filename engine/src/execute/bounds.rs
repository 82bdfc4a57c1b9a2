//! Bounds on what a write does when it is applied (`docs/internals/decisions/limits.md`).
//!
//! A bucket undoes nothing, so it gets only transactions that cannot meet a limit halfway. A
//! coordinator executes the others on copies, which it can discard. It also gets every write that
//! may meet a limit at all, or be more than a step.

use std::collections::BTreeMap;

use crate::Reply;
use crate::command::encoding::{CommandView, Op};
use crate::command::properties::Old;
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::command::{ROW_BYTES_MAX, VALUE_BYTES_MAX, absent_since};
use crate::execute::REPLY_BYTES_MAX;
use crate::execute::collections::worst_case;
use crate::execute::copies::Copies;
use crate::execute::executor::Executor;
use crate::execute::fetch::Found;
use crate::execute::growth::Growth;
use crate::execute::transaction::OLD_BYTES_MAX;
use crate::execute::work_budget::{Allowance, CHANGED_MAX, WorkBudget};
use crate::store::{Bucket, LogClock, SHORT_BYTES};

/// Bytes of elements that fit a step, and as many may be on their way.
const STEP_BYTES: usize = 1 << 20;
/// Bytes of a reply that holds a number, a status, a stream id or an error with a fixed text.
const SHORT_REPLY_BYTES: usize = 144;

/// Whether all parts of a transaction stay within the limits, whatever their keys hold.
pub(crate) fn always_fits(transaction: &CommandView<'_>) -> bool {
    let (mut changed, mut reply_bytes) = (0, 0);
    for part in transaction.parts() {
        let Some(bytes) = content_bytes_max(&part) else { return false };
        reply_bytes += SHORT_REPLY_BYTES + bytes;
        changed += if part.needs_rows() { part.arg_count() } else { 0 };
    }
    changed <= effective(CHANGED_MAX) && reply_bytes <= effective(REPLY_BYTES_MAX)
}

/// The most that a command adds to a short reply. `None` unless it changes at most one element for
/// each argument, searches none, and has no limit of its own that depends on the data.
fn content_bytes_max(part: &CommandView<'_>) -> Option<usize> {
    let one_value = effective(VALUE_BYTES_MAX);
    Some(match part.op {
        Op::Get | Op::GetRange | Op::GetDel | Op::GetEx => one_value,
        Op::Set if part.old() == Old::Returned => one_value,
        // An element from a dump may be a little longer than one from an argument.
        Op::HGet | Op::LIndex | Op::LMove => effective(ROW_BYTES_MAX),
        Op::HGetDel | Op::HGetEx if !depends_on_data(part) => effective(ROW_BYTES_MAX),
        Op::LPop if part.number(1) <= 1 => effective(ROW_BYTES_MAX),
        // A field takes more than half as much in the command as its number in the reply.
        Op::BitField | Op::BitFieldRead => 2 * part.bytes().len(),
        // Replicas differ in what they know of missing keys, so no entry may depend on that.
        Op::Unchanged if absent_since(part.number(1)).is_some() => return None,
        Op::Unchanged | Op::Del | Op::Exists | Op::Type | Op::Expire | Op::Ttl | Op::Persist => 0,
        Op::Set | Op::MSet | Op::MSetNx | Op::SetRange | Op::StrLen | Op::IncrBy | Op::PfAdd => 0,
        Op::HSet | Op::HDel | Op::HLen | Op::HExists | Op::HStrLen | Op::HIncrBy => 0,
        Op::LPush | Op::LLen | Op::LSet | Op::LTrim => 0,
        Op::SAdd | Op::SRem | Op::SMove | Op::SCard | Op::SIsMember => 0,
        Op::ZAdd | Op::ZRem | Op::ZCard | Op::ZScore | Op::ZRank | Op::ZCount => 0,
        _ if part.looks_at_groups() => return None,
        Op::XAdd | Op::XTrim | Op::XDel | Op::XLen | Op::XAck => 0,
        Op::SetIf | Op::DelIf | Op::MSetEx | Op::HSetEx => 0,
        // A number for each argument.
        Op::HExpire | Op::HPersist | Op::HTtl | Op::XDelEx | Op::XAckDel => {
            part.arg_count() * Reply::Null.bytes()
        }
        _ => return None,
    })
}

/// Whether the work of a command without parts can exceed a step although its arguments are few.
#[inline]
pub(crate) fn depends_on_data(step: &CommandView<'_>) -> bool {
    match step.op {
        Op::LPop | Op::SPop | Op::ZPop => step.number(1) > 1,
        Op::LMPop | Op::ZMPop => step.number(0) > 1,
        Op::LRem | Op::LInsert | Op::ZRemRange => true,
        Op::XReadGroup | Op::XClaim | Op::XAutoClaim | Op::XGroup => true,
        // Several values may be too long for a reply.
        Op::HGetDel => step.arg_count() > 2,
        Op::HGetEx => step.arg_count() > 3,
        Op::XAdd | Op::XTrim | Op::XDelEx | Op::XAckDel => step.looks_at_groups(),
        _ => uses_bytes(step),
    }
}

/// Whether a command without parts restores more than applying an entry may.
#[inline]
pub(crate) fn has_excessive_dump(step: &CommandView<'_>) -> bool {
    matches!(step.op, Op::Restore | Op::AppendPiece) && !worst_case::dump_fits(step)
}

/// Whether a write or a transaction certainly meets no limit on a bucket, after its keys have
/// grown, and that growth is less than a step.
pub(crate) fn fits(
    bucket: &Bucket,
    write: &CommandView<'_>,
    growth: &impl Fn(&[u8]) -> Growth,
) -> bool {
    if write.op == Op::Exec || uses_bytes(write) {
        // No part of a transaction or a mixed run depends on a collection.
        return strings_fit(bucket, write, growth);
    }
    let is_modest = |it: Growth| {
        !it.is_replaced
            && it.arguments <= StepLimits::current().changed
            && it.bytes <= effective(STEP_BYTES)
    };
    write.keys().map(growth).all(is_modest) && worst_case::fits(bucket, write, growth)
}

/// No string may be or become a long one, and a transaction has all of them in memory at once.
fn strings_fit(
    bucket: &Bucket,
    write: &CommandView<'_>,
    growth: &impl Fn(&[u8]) -> Growth,
) -> bool {
    let (totals, value_max) = (bucket.totals(), effective(VALUE_BYTES_MAX));
    let stored = |key| bucket.peek(key).map_or(0, |item| item.value().string_len());
    let has_rows = |key| bucket.peek(key).is_some_and(|item| item.value().long_string().is_some());
    // A transaction appends less than its own length, at the most that it writes to.
    let appended = || write.bytes().len() + write.steps().map(|it| it.written_end()).sum::<usize>();
    let looks_up = totals.long > 0 && (write.op == Op::Exec || totals.collections > value_max / 2);
    let (mut appended_bytes, mut old_bytes) = (None, 0);
    for step in write.steps().filter(uses_bytes) {
        let (appends, end) = (step.op == Op::Append, step.written_end());
        for key in step.own_keys() {
            let (growth, len) =
                (growth(key), if looks_up || appends { stored(key) } else { SHORT_BYTES });
            let grown = growth.string_len(len);
            let last_len = match appends {
                true => grown + *appended_bytes.get_or_insert_with(appended),
                // A short splice can make a split string a long one.
                false if len + growth.bytes > value_max && has_rows(key) => len + growth.bytes,
                false => len,
            };
            if growth.is_replaced || last_len > value_max {
                return false;
            }
            old_bytes += grown.max(end).min(value_max);
        }
    }
    if old_bytes <= effective(OLD_BYTES_MAX) {
        return true;
    }
    // Each key counts only once.
    let mut lengths = BTreeMap::new();
    for step in write.steps().filter(uses_bytes) {
        for key in step.own_keys() {
            let len = lengths.entry(key).or_insert_with(|| growth(key).string_len(stored(key)));
            *len = step.written_end().max(*len).min(value_max);
        }
    }
    lengths.values().sum::<usize>() <= effective(OLD_BYTES_MAX)
}

/// Whether a write exceeds a step on the collections that a bucket has now.
pub(crate) fn exceeds_step(bucket: &Bucket, write: &CommandView<'_>, now: LogClock) -> bool {
    let is_small = |key| {
        let rows = bucket.get(key, now).and_then(|item| item.value().collection());
        rows.is_none_or(|it| {
            it.len() <= StepLimits::current().changed && it.bytes() <= effective(STEP_BYTES)
        })
    };
    write.op != Op::Exec
        && !uses_bytes(write)
        && !write.keys().all(is_small)
        && fails_trial(bucket, write, now)
}

const fn uses_bytes(step: &CommandView<'_>) -> bool {
    matches!(step.old(), Old::Returned | Old::Bytes)
}

/// Executes a write on clones of its collections, and tells whether it exceeds a step.
fn fails_trial(bucket: &Bucket, write: &CommandView<'_>, now: LogClock) -> bool {
    let mut copies = Copies::new(0);
    for key in write.keys() {
        let item = bucket.get(key, now);
        let collection = item.and_then(|item| item.value().collection()).cloned();
        if !copies.covers(key) {
            copies.add(
                key,
                &Found { version: item.is_some().into(), collection, ..Found::default() },
            );
        }
    }
    let budget = WorkBudget::of(Allowance::Step, 0);
    Executor::new(now.wall()).execute(&mut copies, write, &budget);
    budget.is_exceeded()
}
