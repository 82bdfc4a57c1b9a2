//! Bounds on what a write does when it is applied (`docs/internals/decisions/limits.md`).
//!
//! A bucket undoes nothing, so it gets only transactions that cannot meet a limit halfway. A
//! coordinator executes the others on copies, which it can discard. It also gets every write that
//! may be more than a step.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::command::encoding::{CommandView, Op};
use crate::command::properties::Old;
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::command::{VALUE_BYTES_MAX, absent_since};
use crate::execute::REPLY_BYTES_MAX;
use crate::execute::copies::Copies;
use crate::execute::executor::Executor;
use crate::execute::fetch::Found;
use crate::execute::work_budget::{Allowance, CHANGED_MAX, WorkBudget};
use crate::store::{Bucket, Kind, LogClock};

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
        Op::HGet | Op::LIndex | Op::LMove => one_value,
        Op::LPop if part.number(1) <= 1 => one_value,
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
        Op::XAdd | Op::XTrim | Op::XDel | Op::XLen | Op::XAck => 0,
        _ => return None,
    })
}

/// The most that the entries before a write add to a key.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Growth {
    bytes: usize,
    elements: usize,
    /// Another collection takes its place.
    is_replaced: bool,
}

impl Growth {
    /// By few entries, which have so many bytes.
    pub(crate) fn of_bytes(bytes: usize) -> Self {
        Self { bytes, ..Self::default() }
    }

    /// For each key of a write.
    pub(crate) fn by_key<'a>(
        write: &CommandView<'a>,
        earlier: &[CommandView<'_>],
    ) -> BTreeMap<&'a [u8], Self> {
        let mut all: BTreeMap<_, _> = write.keys().map(|key| (key, Self::default())).collect();
        let steps = earlier.iter().flat_map(CommandView::steps);
        for step in steps.filter(|it| it.adds_memory() || it.renames()) {
            for key in step.keys() {
                let Some(growth) = all.get_mut(key) else { continue };
                growth.bytes += step.bytes().len() + step.written_end();
                growth.elements += step.arg_count();
                growth.is_replaced |= step.renames();
            }
        }
        all
    }
}

/// Whether the work of a command without parts can exceed a step although its arguments are few.
#[inline]
pub(crate) fn depends_on_data(step: &CommandView<'_>) -> bool {
    match step.op {
        Op::LPop | Op::SPop | Op::ZPop => step.number(1) > 1,
        Op::LMPop | Op::ZMPop => step.number(0) > 1,
        Op::LRem | Op::LInsert | Op::ZRemRange => true,
        Op::XReadGroup | Op::XClaim | Op::XAutoClaim | Op::XGroup => true,
        _ => uses_bytes(step),
    }
}

/// Whether a write or a transaction may exceed a step on a bucket, after its keys have grown.
pub(crate) fn exceeds_step(
    bucket: &Bucket,
    write: &CommandView<'_>,
    now: LogClock,
    growth: &dyn Fn(&[u8]) -> Growth,
) -> bool {
    let (limits, value_max) = (StepLimits::current(), effective(VALUE_BYTES_MAX));
    // A transaction appends less than its own length, at the most that it writes to.
    let appended = || write.bytes().len() + write.steps().map(|it| it.written_end()).sum::<usize>();
    let (mut appended_bytes, has_long) = (None, bucket.totals().collections > value_max);
    let collection = |key| bucket.get(key, now).and_then(|item| item.value().collection());
    write.steps().filter(depends_on_data).any(|step| {
        let is_large = |key| {
            let Growth { bytes, elements, is_replaced } = growth(key);
            if is_replaced
                || (has_long && collection(key).is_some_and(|it| it.kind() == Kind::String))
            {
                return true;
            }
            if step.op == Op::Append {
                let len = bucket.peek(key).map_or(0, |item| item.value().len());
                return len + bytes + *appended_bytes.get_or_insert_with(appended) > value_max;
            }
            !uses_bytes(&step) && (elements > limits.changed || bytes > effective(STEP_BYTES))
        };
        let is_small = |key| {
            collection(key)
                .is_none_or(|it| it.len() <= limits.changed && it.bytes() <= effective(STEP_BYTES))
        };
        step.keys().any(is_large)
            || (!uses_bytes(&step) && !step.keys().all(is_small) && fails_trial(bucket, &step, now))
    })
}

const fn uses_bytes(step: &CommandView<'_>) -> bool {
    matches!(step.old(), Old::Returned | Old::Bytes)
}

/// Executes a write on clones of its collections, and tells whether it exceeds a step.
fn fails_trial(bucket: &Bucket, write: &CommandView<'_>, now: LogClock) -> bool {
    let mut copies = Copies::new(0);
    for key in write.keys() {
        let item = bucket.get(key, now);
        let collection = item.and_then(|item| item.value().collection()).map(Arc::clone);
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
