//! Unions, intersections and differences. A set counts as a sorted set whose scores are 1.

use crate::Reply;
use crate::command::encoding::EncodedArgs;
use crate::command::error::CommandError;
use crate::command::flags::zcombine::{DIFF, INTER, MAX, MIN, WITH_SCORES};
use crate::command::span::Score;
use crate::execute::collections::shared::{FieldRows, to_count};
use crate::execute::collections::sorted_set::rows::{MEMBERS, score_of};
use crate::execute::collections::sorted_set::{Entry, SortedSet, build, show, store};
use crate::execute::keys::Keys;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::work_budget::WorkBudget;
use crate::store::{Collection, Kind};

pub(in crate::execute) fn combine(
    keys: &Keys<'_>,
    flags: u8,
    weights: &[u8],
    sources: EncodedArgs<'_>,
) -> CommandResult {
    let inputs = inputs(keys, sources, weights)?;
    keys.budget().check_elements(least_len(&inputs, flags))?;
    let mut entries = evaluate(inputs, flags, keys.budget())?;
    keys.budget().check_elements(entries.len())?;
    entries.sort_unstable_by_key(|&(member, score)| (Score::new(score), member));
    Ok(Reply::Array(show(entries.into_iter(), flags & WITH_SCORES != 0, keys.budget())?))
}

pub(in crate::execute) fn combine_store(
    keys: &mut Keys<'_>,
    flags: u8,
    weights: &[u8],
    destination: &[u8],
    sources: EncodedArgs<'_>,
) -> CommandResult {
    let inputs = inputs(keys, sources, weights)?;
    keys.budget().check_change(least_len(&inputs, flags))?;
    let entries = evaluate(inputs, flags, keys.budget())?;
    let result = build(entries.into_iter(), keys.budget())?;
    Ok(store(keys, destination, result))
}

pub(in crate::execute) fn count_common(
    keys: &Keys<'_>,
    limit: i64,
    sources: EncodedArgs<'_>,
) -> CommandResult {
    let limit = if limit == 0 { usize::MAX } else { to_count(limit) };
    let mut inputs = inputs(keys, sources, &[])?;
    inputs.sort_by_key(Input::len);
    Ok(Reply::count(intersection(&inputs, limit, 0, keys.budget())?.len()))
}

/// A set or a sorted set with its weight.
struct Input<'a> {
    rows: &'a Collection,
    weight: f64,
}

impl<'a> Input<'a> {
    fn len(&self) -> usize {
        if self.is_set() { self.rows.len() } else { SortedSet::of(self.rows).len() }
    }

    /// The members with their weighted scores, in the order of their rows.
    fn entries(&self) -> impl Iterator<Item = Entry<'a>> {
        let rows = self.rows.range(0..self.len()).map(|row| self.format().split(row));
        rows.map(|(member, payload)| (member, zero_if_nan(self.weighted(payload))))
    }

    /// The weighted score of a member. It is NaN for infinity times 0.
    fn score(&self, member: &[u8]) -> Option<f64> {
        self.format().get(self.rows, member).map(|payload| self.weighted(payload))
    }

    fn weighted(&self, payload: &[u8]) -> f64 {
        self.weight * if self.is_set() { 1.0 } else { score_of(payload).get() }
    }

    fn format(&self) -> FieldRows {
        if self.is_set() { FieldRows::UNTAGGED } else { MEMBERS }
    }

    fn is_set(&self) -> bool {
        self.rows.kind() == Kind::Set
    }
}

/// `weights` has a little-endian f64 for each source, or is empty.
fn inputs<'k>(
    keys: &'k Keys<'_>,
    sources: EncodedArgs<'_>,
    weights: &[u8],
) -> Result<Vec<Input<'k>>, Stop> {
    let mut weights = weights.as_chunks().0.iter().copied().map(f64::from_le_bytes);
    let input = |key| {
        let rows = keys.collection(key, Kind::SortedSet);
        let rows = rows.or_else(|_| keys.collection(key, Kind::Set))?;
        Ok(Input { rows, weight: weights.next().unwrap_or(1.0) })
    };
    sources.map(input).collect()
}

/// A lower bound on the length of the result, so that a large union is refused before its sort.
fn least_len(inputs: &[Input<'_>], flags: u8) -> usize {
    let is_union = flags & (DIFF | INTER) == 0;
    inputs.iter().map(Input::len).max().filter(|_| is_union).unwrap_or(0)
}

/// The result in any order. There is at least one input.
fn evaluate<'a>(
    mut inputs: Vec<Input<'a>>,
    flags: u8,
    budget: &WorkBudget,
) -> Result<Vec<Entry<'a>>, CommandError> {
    let lens = inputs.iter().map(Input::len);
    let count = if flags & INTER == 0 { lens.sum() } else { lens.min().unwrap_or(0) };
    budget.hold(count * size_of::<Entry<'_>>() * 3 / 2)?;
    if flags & DIFF != 0 {
        return difference(&inputs, budget);
    }
    // Redis aggregates in this order too, which decides how sums are rounded.
    inputs.sort_by_key(Input::len);
    if flags & INTER != 0 {
        intersection(&inputs, usize::MAX, flags, budget)
    } else {
        union(&inputs, flags, budget)
    }
}

fn union<'a>(
    inputs: &[Input<'a>],
    flags: u8,
    budget: &WorkBudget,
) -> Result<Vec<Entry<'a>>, CommandError> {
    let mut entries = Vec::new();
    for entry in inputs.iter().flat_map(Input::entries) {
        budget.search(entry.0)?;
        entries.push(entry);
    }
    entries.sort_by_key(|&(member, _)| member);
    entries.dedup_by(|(member, score), (kept, total)| {
        if member == kept {
            *total = aggregate(*total, *score, flags);
        }
        member == kept
    });
    Ok(entries)
}

/// At most `limit` members that all inputs have. The first input should be the smallest.
fn intersection<'a>(
    inputs: &[Input<'a>],
    limit: usize,
    flags: u8,
    budget: &WorkBudget,
) -> Result<Vec<Entry<'a>>, CommandError> {
    let mut entries = Vec::new();
    'members: for (member, mut total) in inputs[0].entries() {
        budget.search(member)?;
        for other in &inputs[1..] {
            budget.search(member)?;
            let Some(score) = other.score(member) else { continue 'members };
            total = aggregate(total, score, flags);
        }
        entries.push((member, total));
        if entries.len() >= limit {
            break;
        }
    }
    Ok(entries)
}

fn difference<'a>(
    inputs: &[Input<'a>],
    budget: &WorkBudget,
) -> Result<Vec<Entry<'a>>, CommandError> {
    // Members of small inputs are gathered, so many of those cost no more than their sum.
    let (small, large): (Vec<_>, Vec<_>) =
        inputs[1..].iter().partition(|other| other.len() < inputs[0].len());
    let mut excluded = Vec::new();
    for (member, _) in small.into_iter().flat_map(Input::entries) {
        budget.search(member)?;
        excluded.push(member);
    }
    excluded.sort_unstable();
    let mut entries = Vec::new();
    'members: for (member, score) in inputs[0].entries() {
        budget.search(member)?;
        for other in &large {
            budget.search(member)?;
            if other.score(member).is_some() {
                continue 'members;
            }
        }
        if excluded.binary_search(&member).is_err() {
            entries.push((member, score));
        }
    }
    Ok(entries)
}

/// Never NaN, if `total` is not.
fn aggregate(total: f64, score: f64, flags: u8) -> f64 {
    match flags & (MIN | MAX) {
        0 => zero_if_nan(total + score),
        MIN if score < total => score,
        MAX if score > total => score,
        _ => total,
    }
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
