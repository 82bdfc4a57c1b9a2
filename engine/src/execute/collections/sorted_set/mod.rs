//! Handlers of the commands on sorted sets. `rows` has their format.

mod algebra;
mod rows;
#[cfg(test)]
mod tests;

use std::ops::Range;

pub(in crate::execute) use algebra::{combine, combine_store, count_common};
pub(in crate::execute) use rows::{Entry, SortedSet, build, put_all};

use crate::command::encoding::EncodedArgs;
use crate::command::error::CommandError;
use crate::command::flags::random::WITH_VALUES;
use crate::command::flags::zadd::{CH, GT, INCR, LT, NX, XX};
use crate::command::flags::zset::{REV, SINGLE, WITH_SCORES};
use crate::command::format_double;
use crate::command::span::{Score, Span};
use crate::execute::collections::shared::{Scan, flattened, picks_reply, random_ranks, to_count};
use crate::execute::keys::Keys;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::work_budget::WorkBudget;
use crate::store::{Collection, Editor, Kind};
use crate::{EventName, Reply};

/// What `ZADD` has done with one member.
enum Addition {
    /// An option has ruled it out.
    Skipped,
    Unchanged(Score),
    Updated(Score),
    Inserted(Score),
}

pub(in crate::execute) fn add(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    mut pairs: EncodedArgs<'_>,
) -> CommandResult {
    // The parser has checked this, but the command may come from another node.
    if pairs.clone().step_by(2).any(|score| Score::decode(score).is_none()) {
        return Err(CommandError::Syntax.into());
    }
    let budget = keys.budget();
    keys.edit(key, Kind::SortedSet, |rows| {
        budget.change(pairs.len() / 2)?;
        let mut count = 0;
        while let (Some(score), Some(member)) = (pairs.next().and_then(Score::decode), pairs.next())
        {
            match (add_one(rows, member, score, flags)?, flags & INCR != 0) {
                (Addition::Skipped, true) => return Ok(Reply::Null),
                (
                    Addition::Unchanged(it) | Addition::Updated(it) | Addition::Inserted(it),
                    true,
                ) => {
                    return Ok(Reply::Double(it.get()));
                }
                (Addition::Inserted(_), false) => count += 1,
                (Addition::Updated(_), false) if flags & CH != 0 => count += 1,
                _ => {}
            }
        }
        Ok(Reply::Integer(count))
    })
}

pub(in crate::execute) fn add_if_missing(rows: &mut Editor<'_>, member: &[u8], score: Score) {
    if let Err(place) = SortedSet::of(rows).find(member) {
        rows::insert(rows, place, member, score);
    }
}

fn add_one(
    rows: &mut Editor<'_>,
    member: &[u8],
    mut score: Score,
    flags: u8,
) -> Result<Addition, CommandError> {
    let (place, old) = match SortedSet::of(rows).find(member) {
        Ok(found) if flags & NX == 0 => found,
        Err(place) if flags & XX == 0 => {
            rows::insert(rows, place, member, score);
            return Ok(Addition::Inserted(score));
        }
        _ => return Ok(Addition::Skipped),
    };
    if flags & INCR != 0 {
        let sum = old.get() + score.get();
        if sum.is_nan() {
            return Err(CommandError::other("resulting score is not a number (NaN)"));
        }
        score = Score::new(sum);
    }
    if (flags & GT != 0 && score <= old) || (flags & LT != 0 && score >= old) {
        return Ok(Addition::Skipped);
    }
    if score == old {
        return Ok(Addition::Unchanged(score));
    }
    rows::update(rows, (place, old), member, score);
    Ok(Addition::Updated(score))
}

pub(in crate::execute) fn remove(
    keys: &mut Keys<'_>,
    key: &[u8],
    members: EncodedArgs<'_>,
) -> CommandResult {
    let budget = keys.budget();
    keys.edit(key, Kind::SortedSet, |rows| {
        budget.change(members.len())?;
        Ok(Reply::count(members.filter(|member| rows::remove(rows, member)).count()))
    })
}

pub(in crate::execute) fn remove_span(
    keys: &mut Keys<'_>,
    key: &[u8],
    span: &[u8],
) -> CommandResult {
    let (span, budget) = (decode_span(span)?, keys.budget());
    keys.with_event(match span {
        Span::Ranks(..) => EventName::ZRemRangeByRank,
        Span::Scores(_) => EventName::ZRemRangeByScore,
        Span::Members(..) => EventName::ZRemRangeByLex,
    });
    keys.edit(key, Kind::SortedSet, |rows| {
        let ranks = SortedSet::of(rows).ranks(&span);
        rows::remove_ranks(rows, ranks.clone(), budget)?;
        Ok(Reply::count(ranks.len()))
    })
}

pub(in crate::execute) fn pop(
    keys: &mut Keys<'_>,
    key: &[u8],
    count: i64,
    flags: u8,
) -> CommandResult {
    let mut pairs = pop_pairs(keys, key, count, flags)?;
    Ok(pairs.pop_if(|_| flags & SINGLE != 0).unwrap_or(Reply::Array(pairs)))
}

pub(in crate::execute) fn pop_first(
    keys: &mut Keys<'_>,
    count: i64,
    flags: u8,
    candidates: EncodedArgs<'_>,
) -> CommandResult {
    for key in candidates {
        if SortedSet::at(keys, key)?.len() > 0 {
            let name = keys.budget().bulk(keys.name(key))?;
            return Ok(Reply::Array(vec![name, Reply::Array(pop_pairs(keys, key, count, flags)?)]));
        }
    }
    Ok(Reply::Null)
}

/// `BZPOPMIN` and `BZPOPMAX`, without the waiting.
pub(in crate::execute) fn pop_one(
    keys: &mut Keys<'_>,
    flags: u8,
    candidates: EncodedArgs<'_>,
) -> CommandResult {
    pop_first(keys, 1, flags, candidates).map(|reply| flattened(flattened(reply)))
}

fn pop_pairs(keys: &mut Keys<'_>, key: &[u8], count: i64, flags: u8) -> Result<Vec<Reply>, Stop> {
    let budget = keys.budget();
    keys.edit(key, Kind::SortedSet, |rows| {
        let set = SortedSet::of(rows);
        let ranks = window(0..set.len(), 0, to_count(count), flags);
        let pairs = show_ranks(set, ranks.clone(), flags | WITH_SCORES, budget)?;
        rows::remove_ranks(rows, ranks, budget)?;
        Ok(pairs)
    })
}

pub(in crate::execute) fn len(keys: &Keys<'_>, key: &[u8]) -> CommandResult {
    Ok(Reply::count(SortedSet::at(keys, key)?.len()))
}

pub(in crate::execute) fn score(keys: &Keys<'_>, key: &[u8], member: &[u8]) -> CommandResult {
    Ok(SortedSet::at(keys, key)?.score(member).map_or(Reply::Null, Reply::Double))
}

pub(in crate::execute) fn scores(
    keys: &Keys<'_>,
    key: &[u8],
    members: EncodedArgs<'_>,
) -> CommandResult {
    show_scores(keys, key, members, Reply::Double)
}

/// A list with what `show` makes of each member's score, and null for those that are missing.
pub(super) fn show_scores(
    keys: &Keys<'_>,
    key: &[u8],
    members: EncodedArgs<'_>,
    show: impl Fn(f64) -> Reply,
) -> CommandResult {
    let (set, budget) = (SortedSet::at(keys, key)?, keys.budget());
    budget.check_elements(members.len())?;
    let reply = |member| budget.element(set.score(member).map_or(Reply::Null, &show));
    Ok(Reply::Array(members.map(reply).collect::<Result<_, _>>()?))
}

pub(in crate::execute) fn rank(
    keys: &Keys<'_>,
    key: &[u8],
    member: &[u8],
    flags: u8,
) -> CommandResult {
    let set = SortedSet::at(keys, key)?;
    let Ok((_, score)) = set.find(member) else { return Ok(Reply::Null) };
    let rank = set.rank(score, member);
    let rank = Reply::count(if flags & REV != 0 { set.len() - 1 - rank } else { rank });
    if flags & WITH_SCORES == 0 {
        return Ok(rank);
    }
    Ok(Reply::Array(vec![rank, Reply::Double(score.get())]))
}

pub(in crate::execute) fn count(keys: &Keys<'_>, key: &[u8], span: &[u8]) -> CommandResult {
    Ok(Reply::count(SortedSet::at(keys, key)?.ranks(&decode_span(span)?).len()))
}

pub(in crate::execute) fn range(
    keys: &Keys<'_>,
    key: &[u8],
    span: &[u8],
    offset: i64,
    count: i64,
    flags: u8,
) -> CommandResult {
    let set = SortedSet::at(keys, key)?;
    let ranks = select(set, &decode_span(span)?, (offset, count), flags);
    Ok(Reply::Array(show_ranks(set, ranks, flags, keys.budget())?))
}

pub(in crate::execute) fn range_store(
    keys: &mut Keys<'_>,
    destination: &[u8],
    source: &[u8],
    span: &[u8],
    offset: i64,
    count: i64,
    flags: u8,
) -> CommandResult {
    let set = SortedSet::at(keys, source)?;
    let ranks = select(set, &decode_span(span)?, (offset, count), flags);
    let result = build(set.range(ranks), keys.budget())?;
    Ok(store(keys, destination, result))
}

pub(in crate::execute) fn random(
    keys: &Keys<'_>,
    key: &[u8],
    count: i64,
    flags: u8,
) -> CommandResult {
    let (set, budget) = (SortedSet::at(keys, key)?, keys.budget());
    let picks = random_ranks(set.len(), count, budget)?.into_iter().map(|rank| set.entry(rank));
    let picks = show(picks, flags & WITH_VALUES != 0, budget)?;
    Ok(picks_reply(picks, flags, Reply::Array))
}

pub(in crate::execute) fn scan(
    keys: &Keys<'_>,
    key: &[u8],
    cursor: i64,
    count: i64,
    pattern: &[u8],
) -> CommandResult {
    let (rows, scan) = (keys.collection(key, Kind::SortedSet)?, Scan { cursor, count, pattern });
    let text = |score: &[u8]| Some(Reply::Bulk(format_double(rows::score_of(score).get()).into()));
    Ok(rows::MEMBERS.scan((rows, SortedSet::of(rows).len()), scan, keys.budget(), text)?)
}

/// Puts a set at a key, and replies with its length.
pub(super) fn store(keys: &mut Keys<'_>, key: &[u8], set: Collection) -> Reply {
    let len = SortedSet::of(&set).len();
    keys.store(key, set);
    Reply::count(len)
}

fn decode_span(bytes: &[u8]) -> Result<Span<'_>, CommandError> {
    Span::decode(bytes).ok_or(CommandError::Syntax)
}

/// The ranks that `ZRANGE` selects. A negative offset selects none, and a negative count all.
fn select(set: SortedSet<'_>, span: &Span<'_>, limit: (i64, i64), flags: u8) -> Range<usize> {
    let ranks = set.ranks(span);
    if let Span::Ranks(..) = span {
        // With `REV`, the ranks of a client count from the highest score.
        return window(0..set.len(), ranks.start, ranks.len(), flags);
    }
    let [offset, count] = [limit.0, limit.1].map(|n| usize::try_from(n).unwrap_or(usize::MAX));
    window(ranks, offset, count, flags)
}

/// At most `count` of the ranks, after `offset` others. With `REV` both count from the end.
fn window(ranks: Range<usize>, offset: usize, count: usize, flags: u8) -> Range<usize> {
    let offset = offset.min(ranks.len());
    let count = count.min(ranks.len() - offset);
    let start = if flags & REV != 0 { ranks.end - offset - count } else { ranks.start + offset };
    start..start + count
}

fn show_ranks(
    set: SortedSet<'_>,
    ranks: Range<usize>,
    flags: u8,
    budget: &WorkBudget,
) -> Result<Vec<Reply>, CommandError> {
    let mut replies = show(set.range(ranks), flags & WITH_SCORES != 0, budget)?;
    if flags & REV != 0 {
        replies.reverse();
    }
    Ok(replies)
}

/// The elements of a reply: members, or pairs of a member and its score.
fn show<'a>(
    entries: impl ExactSizeIterator<Item = Entry<'a>>,
    with_scores: bool,
    budget: &WorkBudget,
) -> Result<Vec<Reply>, CommandError> {
    budget.check_elements(entries.len() * if with_scores { 3 } else { 1 })?;
    let element = |(member, score): Entry<'_>| match with_scores {
        true => {
            budget.element(Reply::Array(vec![Reply::Bulk(member.into()), Reply::Double(score)]))
        }
        false => budget.bulk(member),
    };
    entries.map(element).collect()
}
