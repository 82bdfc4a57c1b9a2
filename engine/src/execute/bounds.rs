//! Decides from the arguments alone whether a transaction can meet a limit halfway.
//!
//! A bucket undoes nothing, so it gets only transactions that cannot. A coordinator executes the
//! others on copies, which it can discard (`docs/internals/decisions/limits.md`).

use crate::command::VALUE_BYTES_MAX;
use crate::command::encoding::{CommandView, Op};
use crate::command::properties::Old;
use crate::command::tiny_limits::effective;
use crate::execute::REPLY_BYTES_MAX;
use crate::execute::work_budget::CHANGED_MAX;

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
