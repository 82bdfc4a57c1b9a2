//! Handlers of the commands on lists. A row is an element, and its rank is the element's index.

use std::ops::Range;

use smallvec::SmallVec;

use crate::command::encoding::EncodedArgs;
use crate::command::error::CommandError;
use crate::command::flags::TOUCHES;
use crate::command::flags::list::{AFTER, FROM_TAIL, IF_EXISTS, TO_TAIL};
use crate::command::flags::random::HAS_COUNT;
use crate::command::parse_integer;
use crate::execute::collections::shared::{flattened, picks_reply, ranks};
use crate::execute::event_names;
use crate::execute::keys::Keys;
use crate::execute::operands::KeyList;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::work_budget::WorkBudget;
use crate::store::{Collection, Kind};
use crate::{EventName, Reply};

/// `LPUSH`, `RPUSH`, `LPUSHX` and `RPUSHX`.
pub(in crate::execute) fn push(
    keys: &mut Keys<'_>,
    key: &[u8],
    elements: EncodedArgs<'_>,
    flags: u8,
) -> CommandResult {
    let budget = keys.budget();
    let len = keys.edit(key, Kind::List, |list| {
        if flags & IF_EXISTS != 0 && list.is_empty() {
            return Ok(0);
        }
        budget.change(elements.len())?;
        let mut rows: SmallVec<[&[u8]; 8]> = elements.collect();
        if flags & TO_TAIL == 0 {
            rows.reverse();
        }
        list.insert_all(rank_to_push(list, flags), &rows);
        Ok(list.len())
    })?;
    Ok(Reply::count(len))
}

/// `LPOP` and `RPOP`.
pub(in crate::execute) fn pop(
    keys: &mut Keys<'_>,
    key: &[u8],
    count: i64,
    flags: u8,
) -> CommandResult {
    Ok(match take(keys, key, count, flags)? {
        Some(elements) if flags & HAS_COUNT != 0 => Reply::Array(elements),
        elements => elements.into_iter().flatten().next().unwrap_or(Reply::Null),
    })
}

/// `LMPOP`.
pub(in crate::execute) fn pop_first(
    keys: &mut Keys<'_>,
    count: i64,
    candidates: KeyList<'_>,
    flags: u8,
) -> CommandResult {
    for key in candidates {
        if !keys.collection(key, Kind::List)?.is_empty() {
            let name = keys.budget().bulk(keys.name(key))?;
            let elements = take(keys, key, count, flags)?.unwrap_or_default();
            return Ok(Reply::Array(vec![name, Reply::Array(elements)]));
        }
    }
    Ok(Reply::Null)
}

/// `BLPOP` and `BRPOP`, without the waiting.
pub(in crate::execute) fn pop_one(
    keys: &mut Keys<'_>,
    candidates: KeyList<'_>,
    flags: u8,
) -> CommandResult {
    pop_first(keys, 1, candidates, flags).map(flattened)
}

/// Removes up to `count` elements at one end, and returns them; `None` if the key is missing.
fn take(
    keys: &mut Keys<'_>,
    key: &[u8],
    count: i64,
    flags: u8,
) -> Result<Option<Vec<Reply>>, Stop> {
    let budget = keys.budget();
    keys.edit(key, Kind::List, |list| {
        if list.is_empty() {
            return Ok(None);
        }
        let ranks = ranks_to_pop(list, size(count), flags);
        let mut elements = elements(list, ranks.clone(), budget)?;
        if flags & FROM_TAIL != 0 {
            elements.reverse();
        }
        list.remove(ranks);
        Ok(Some(elements))
    })
}

/// `LMOVE` and `RPOPLPUSH`.
pub(in crate::execute) fn move_element(
    keys: &mut Keys<'_>,
    source: &[u8],
    destination: &[u8],
    flags: u8,
) -> CommandResult {
    let list = keys.collection(source, Kind::List)?;
    let Some(element) = list.range(ranks_to_pop(list, 1, flags)).next() else {
        return Ok(Reply::Null);
    };
    keys.collection(destination, Kind::List)?;
    let (reply, element) = (keys.budget().bulk(element)?, element.to_vec());
    keys.budget().change(2)?;
    // The push comes first, so that a list of one element keeps its expiry when it is rotated.
    keys.with_event(event_names::push(flags)).edit(destination, Kind::List, |list| {
        list.insert(rank_to_push(list, flags), &element);
        Ok(())
    })?;
    keys.with_event(event_names::pop(flags)).edit(source, Kind::List, |list| {
        list.remove(ranks_to_pop(list, 1, flags));
        Ok(reply)
    })
}

/// `LLEN`.
pub(in crate::execute) fn len(keys: &Keys<'_>, key: &[u8]) -> CommandResult {
    Ok(Reply::count(keys.collection(key, Kind::List)?.len()))
}

/// `LINDEX`. The index is text, because Redis looks at the key before it reports a wrong one.
pub(in crate::execute) fn get(keys: &Keys<'_>, key: &[u8], index: &[u8]) -> CommandResult {
    let list = keys.collection(key, Kind::List)?;
    match if list.is_empty() { None } else { rank_at(list, index)? } {
        Some(rank) => Ok(keys.budget().bulk(list.row(rank))?),
        None => Ok(Reply::Null),
    }
}

/// `LSET`. The index is text, as for [`get`].
pub(in crate::execute) fn set(
    keys: &mut Keys<'_>,
    key: &[u8],
    index: &[u8],
    element: &[u8],
) -> CommandResult {
    let budget = keys.budget();
    keys.edit(key, Kind::List, |list| {
        if list.is_empty() {
            return Err(CommandError::NoSuchKey);
        }
        let rank = rank_at(list, index)?.ok_or(CommandError::other("index out of range"))?;
        budget.change(1)?;
        list.replace(rank, element);
        Ok(Reply::OK)
    })
}

/// `LRANGE`.
pub(in crate::execute) fn range(
    keys: &Keys<'_>,
    key: &[u8],
    start: i64,
    stop: i64,
) -> CommandResult {
    let (list, budget) = (keys.collection(key, Kind::List)?, keys.budget());
    Ok(Reply::Array(elements(list, ranks(list.len(), start, stop), budget)?))
}

/// `LTRIM`.
pub(in crate::execute) fn trim(
    keys: &mut Keys<'_>,
    key: &[u8],
    start: i64,
    stop: i64,
    flags: u8,
) -> CommandResult {
    let is_untouched = keys.edit(key, Kind::List, |list| {
        let kept = ranks(list.len(), start, stop);
        list.remove(kept.end..list.len());
        list.remove(0..kept.start);
        if flags & TOUCHES != 0 && !list.is_changed() && !list.is_empty() {
            // A coordinator logs only edits. These two are short, and cancel each other.
            list.insert(0, b"");
            list.remove(0..1);
        }
        Ok(!list.is_changed() && !list.is_empty())
    })?;
    if is_untouched {
        keys.notify(EventName::LTrim, key);
    }
    Ok(Reply::OK)
}

/// `LREM`.
pub(in crate::execute) fn remove(
    keys: &mut Keys<'_>,
    key: &[u8],
    count: i64,
    element: &[u8],
) -> CommandResult {
    let budget = keys.budget();
    keys.edit(key, Kind::List, |list| {
        let found = matches(list, element, count < 0, usize::MAX, budget).take(limit(count));
        let mut found = found.collect::<Result<Vec<_>, _>>()?;
        found.sort_unstable();
        let runs = found.chunk_by(|rank, next| rank + 1 == *next);
        budget.change(runs.clone().count())?;
        // From the tail, so that the other ranks stay valid.
        runs.rev().for_each(|run| list.remove(run[0]..run[0] + run.len()));
        Ok(Reply::count(found.len()))
    })
}

/// `LINSERT`.
pub(in crate::execute) fn insert(
    keys: &mut Keys<'_>,
    key: &[u8],
    pivot: &[u8],
    element: &[u8],
    flags: u8,
) -> CommandResult {
    let budget = keys.budget();
    keys.edit(key, Kind::List, |list| {
        let Some(rank) = matches(list, pivot, false, usize::MAX, budget).next().transpose()? else {
            return Ok(Reply::Integer(if list.is_empty() { 0 } else { -1 }));
        };
        budget.change(1)?;
        list.insert(rank + usize::from(flags & AFTER != 0), element);
        Ok(Reply::count(list.len()))
    })
}

/// `LPOS`. A `count` or `max_len` of 0 sets no limit.
pub(in crate::execute) fn position(
    keys: &Keys<'_>,
    key: &[u8],
    element: &[u8],
    rank: i64,
    count: i64,
    max_len: i64,
    flags: u8,
) -> CommandResult {
    let (list, budget) = (keys.collection(key, Kind::List)?, keys.budget());
    let (mut found, skipped) = (Vec::new(), size(rank).saturating_sub(1));
    let all = matches(list, element, rank < 0, limit(max_len), budget);
    for (number, index) in all.enumerate().take(skipped.saturating_add(limit(count))) {
        let index = index?;
        if number >= skipped {
            found.push(budget.element(Reply::count(index))?);
        }
    }
    Ok(picks_reply(found, flags, Reply::Array))
}

/// The ranks of an element among the `len_max` rows at one end, beginning there.
fn matches<'a>(
    list: &'a Collection,
    element: &'a [u8],
    from_tail: bool,
    len_max: usize,
    budget: &'a WorkBudget,
) -> impl Iterator<Item = Result<usize, CommandError>> {
    let mut rows = list.range(0..list.len()).enumerate();
    let rows = std::iter::from_fn(move || if from_tail { rows.next_back() } else { rows.next() });
    rows.take(len_max).filter_map(move |(rank, row)| {
        budget.search(row).map(|()| (row == element).then_some(rank)).transpose()
    })
}

fn elements(
    list: &Collection,
    ranks: Range<usize>,
    budget: &WorkBudget,
) -> Result<Vec<Reply>, CommandError> {
    budget.check_elements(ranks.len())?;
    let mut replies = Vec::with_capacity(ranks.len());
    for element in list.range(ranks) {
        replies.push(budget.bulk(element)?);
    }
    Ok(replies)
}

fn rank_to_push(list: &Collection, flags: u8) -> usize {
    if flags & TO_TAIL == 0 { 0 } else { list.len() }
}

fn ranks_to_pop(list: &Collection, count: usize, flags: u8) -> Range<usize> {
    let (len, count) = (list.len(), count.min(list.len()));
    if flags & FROM_TAIL == 0 { 0..count } else { len - count..len }
}

/// The rank of an index, which counts from the tail if it is negative; `None` if there is none.
fn rank_at(list: &Collection, index: &[u8]) -> Result<Option<usize>, CommandError> {
    let index = parse_integer(index).ok_or(CommandError::NotAnInteger)?;
    let rank = if index < 0 { list.len().checked_sub(size(index)) } else { Some(size(index)) };
    Ok(rank.filter(|rank| *rank < list.len()))
}

/// A count without its sign.
fn size(count: i64) -> usize {
    usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX)
}

/// The same for a count of which 0 means all.
fn limit(count: i64) -> usize {
    if count == 0 { usize::MAX } else { size(count) }
}

#[cfg(test)]
mod tests {
    use crate::execute::collections::tests::Shard;

    const MIN: &str = "-9223372036854775808";
    const MAX: &str = "9223372036854775807";

    #[test]
    fn indexes_and_counts_may_be_at_the_borders_of_their_type() {
        Shard::new().check(&[
            ("LPUSH l a b a a c a", "6"),
            (&format!("LRANGE l {MIN} {MAX}"), "[a c a a b a]"),
            (&format!("LINDEX l {MIN}"), "nil"),
            (&format!("LSET l {MAX} x"), "-ERR index out of range"),
            (&format!("LPOS l a RANK -{MAX} COUNT {MAX}"), "[]"),
            (&format!("LPOS l a RANK {MIN}"), "-ERR value is out of range"),
            ("LPOS l a RANK -2 COUNT 0 MAXLEN 5", "[3 2]"),
            ("LREM l -3 a", "3"),
            (&format!("LTRIM l {MIN} {MAX}"), "OK"),
            ("LRANGE l 0 -1", "[a c b]"),
            (&format!("LREM l {MIN} a"), "1"),
            ("LPOP l 0", "[]"),
            (&format!("RPOP l {MAX}"), "[b c]"),
            ("LPOP l 0", "nil"),
            (&format!("LMPOP {MAX} l LEFT"), "-ERR syntax error"),
        ]);
    }

    #[test]
    fn a_move_checks_both_keys_first_and_keeps_the_expiry() {
        Shard::new().check(&[
            ("SET s x", "OK"),
            ("RPOPLPUSH l s", "nil"),
            ("RPUSH l a", "1"),
            ("PEXPIRE l 500", "1"),
            ("RPOPLPUSH l s", "-WRONGTYPE"),
            ("LMOVE l l LEFT RIGHT", "a"),
            ("PTTL l", "500"),
            ("RPUSH l b c", "3"),
            ("LMOVE l l RIGHT RIGHT", "c"),
            ("RPOPLPUSH l l", "c"),
            ("LMPOP 3 none l s LEFT COUNT 9", "[l [c a b]]"),
            ("LMPOP 2 l s LEFT", "-WRONGTYPE"),
        ]);
    }

    #[test]
    fn a_pop_whose_reply_is_too_long_changes_nothing() {
        let mut shard = Shard::new();
        for _ in 0..2 {
            shard.call(&["RPUSH", "l", &"x".repeat(8 << 20)]);
        }
        shard.check(&[
            ("LPOP l 2", "-ERR not executed: the reply"),
            ("LMPOP 1 l RIGHT COUNT 2", "-ERR not executed: the reply"),
            ("LLEN l", "2"),
        ]);
    }
}
