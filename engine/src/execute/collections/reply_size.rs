//! Estimates how much of a collection a command replies with: a count times the mean row.

use crate::command::encoding::{CommandView, Op};
use crate::command::span::Span;
use crate::command::stream_id::StreamId;
use crate::execute::collections::shared::{ranks, to_count};
use crate::execute::collections::sorted_set::SortedSet;
use crate::execute::collections::stream;
use crate::execute::string;
use crate::store::{Collection, Kind};

/// What a row adds to a reply beside its bytes: it is often two elements.
const ROW_BYTES: usize = 32;

/// The bytes that `rows`, the key at `position` among the command's keys, add to its reply. `None`
/// if only a search could tell.
pub(crate) fn estimate(
    view: &CommandView<'_>,
    position: usize,
    rows: &Collection,
) -> Option<usize> {
    if rows.kind() == Kind::String {
        return Some(string::reply_len(view, rows.bytes()));
    }
    let mean = rows.bytes() / rows.len().max(1) + ROW_BYTES;
    Some(count(view, position, rows)?.saturating_mul(mean))
}

fn count(view: &CommandView<'_>, position: usize, rows: &Collection) -> Option<usize> {
    let at_most = |arg| to_count(view.number(arg)).min(rows.len());
    let if_given = |arg| (view.number(arg) < i64::MAX).then(|| at_most(arg));
    Some(match view.op {
        Op::HGet | Op::LIndex | Op::BLPop | Op::BZPop => 1,
        Op::LMove => usize::from(position == 0),
        Op::PopAndHold => usize::from(position.is_multiple_of(2)),
        Op::HMGet | Op::HGetDel | Op::HGetEx | Op::XClaim => view.arg_count() - 1,
        Op::SMIsMember | Op::ZMScore | Op::GeoPos | Op::GeoHash => 0,
        Op::LMPop | Op::ZMPop => at_most(0),
        // A negative count allows repetitions.
        Op::HRandField | Op::SRandMember | Op::ZRandMember => {
            at_most(1).max(to_count(view.number(1).saturating_neg()))
        }
        Op::LPop | Op::SPop | Op::ZPop => at_most(1),
        Op::HScan | Op::SScan | Op::ZScan => at_most(2),
        Op::XAutoClaim => at_most(5),
        Op::LRange => ranks(rows.len(), view.number(1), view.number(2)).len(),
        Op::ZRange if rows.kind() == Kind::SortedSet => {
            let count = SortedSet::of(rows).ranks(&Span::decode(view.arg(1))?).len();
            if view.number(3) < 0 { count } else { count.min(at_most(3)) }
        }
        Op::XRange => if_given(3)?,
        Op::XRead if view.arg(2 + 2 * position) == b"+" => 1,
        Op::XRead if rows.kind() == Kind::Stream => {
            let after = StreamId::parse(view.arg(2 + 2 * position));
            after.map_or(0, |id| stream::count_after(rows, id)).min(at_most(0))
        }
        Op::XReadGroup if rows.kind() == Kind::Stream => match view.arg(4 + 2 * position) {
            b">" => stream::count_undelivered(rows, view.arg(0)).unwrap_or(0).min(at_most(2)),
            _ => if_given(2)?,
        },
        Op::HGetAll | Op::SMembers | Op::Dump => rows.len(),
        _ => return None,
    })
}
