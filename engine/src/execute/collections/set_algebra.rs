//! Intersections, unions and differences of sets.
//!
//! A member has the same row in every set, and all sets have the same order. So these handlers
//! work on rows, and their results are in the order of a set.

use crate::Reply;
use crate::command::error::CommandError;
use crate::command::flags::ORDERED;
use crate::command::flags::algebra::{DIFFERENCE, UNION};
use crate::execute::collections::set::listed;
use crate::execute::collections::shared::{to_count, tree_bytes};
use crate::execute::keys::Keys;
use crate::execute::operands::KeyList;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::work_budget::WorkBudget;
use crate::store::{Collection, Kind};

type Rows<'a> = Result<Vec<&'a [u8]>, CommandError>;

/// `SINTER`, `SUNION` and `SDIFF`.
pub(in crate::execute) fn combine(
    keys: &Keys<'_>,
    sources: KeyList<'_>,
    flags: u8,
) -> CommandResult {
    let rows = combined(sets(keys, sources)?, flags, keys.budget())?;
    // Only a coordinator computes this reply, so its order is no part of the log format.
    Ok(Reply::Set(listed(rows.iter().copied(), ORDERED, keys.budget())?))
}

/// `SINTERSTORE`, `SUNIONSTORE` and `SDIFFSTORE`.
pub(in crate::execute) fn store(
    keys: &mut Keys<'_>,
    destination: &[u8],
    sources: KeyList<'_>,
    flags: u8,
) -> CommandResult {
    let rows = combined(sets(keys, sources)?, flags, keys.budget())?;
    keys.budget().hold(rows.iter().map(|row| tree_bytes(row.len())).sum())?;
    let (len, result) = (rows.len(), Collection::from_rows(Kind::Set, rows));
    keys.store(destination, result);
    Ok(Reply::count(len))
}

/// `SINTERCARD`. A `limit` of 0 is none.
pub(in crate::execute) fn count_common(
    keys: &Keys<'_>,
    limit: i64,
    sources: KeyList<'_>,
) -> CommandResult {
    let limit = if limit == 0 { usize::MAX } else { to_count(limit) };
    Ok(Reply::count(intersection(sets(keys, sources)?, limit, keys.budget())?.len()))
}

fn sets<'k>(keys: &'k Keys<'_>, sources: KeyList<'_>) -> Result<Vec<&'k Collection>, Stop> {
    sources.map(|key| keys.collection(key, Kind::Set)).collect()
}

/// There is at least one set.
fn combined<'a>(sets: Vec<&'a Collection>, flags: u8, budget: &WorkBudget) -> Rows<'a> {
    match flags {
        UNION => union(&sets, budget),
        DIFFERENCE => difference(sets[0], &sets[1..], budget),
        _ => intersection(sets, usize::MAX, budget),
    }
}

/// Goes through the smallest set, and looks each member up in the others.
fn intersection<'a>(mut sets: Vec<&'a Collection>, limit: usize, budget: &WorkBudget) -> Rows<'a> {
    sets.sort_by_key(|set| set.len());
    budget.hold(sets[0].len().min(limit) * size_of::<&[u8]>())?;
    let mut common = Vec::new();
    'rows: for row in sets[0].range(0..sets[0].len()) {
        if common.len() == limit {
            break;
        }
        budget.search(row)?;
        for set in &sets[1..] {
            budget.search(row)?;
            if set.find(row).is_err() {
                continue 'rows;
            }
        }
        common.push(row);
    }
    Ok(common)
}

fn union<'a>(sets: &[&'a Collection], budget: &WorkBudget) -> Rows<'a> {
    // The list, and half as much again for its sort.
    budget.hold(sets.iter().map(|set| set.len()).sum::<usize>() * size_of::<&[u8]>() * 3 / 2)?;
    let rows = sets.iter().flat_map(|set| set.range(0..set.len()));
    let mut rows = rows.map(|row| budget.search(row).map(|()| row)).collect::<Rows<'_>>()?;
    // The stable sort finds the sorted runs, and only merges them.
    rows.sort();
    rows.dedup();
    Ok(rows)
}

/// Of the first set and each other, it goes through the smaller one.
fn difference<'a>(first: &'a Collection, others: &[&Collection], budget: &WorkBudget) -> Rows<'a> {
    budget.hold(first.len() * size_of::<&[u8]>())?;
    let rows = first.range(0..first.len());
    let mut kept: Vec<_> =
        rows.map(|row| budget.search(row).map(|()| Some(row))).collect::<Result<_, _>>()?;
    for other in others {
        if other.len() < first.len() {
            for row in other.range(0..other.len()) {
                budget.search(row)?;
                if let Ok((rank, _)) = first.find(row) {
                    kept[rank] = None;
                }
            }
        } else {
            for row in &mut kept {
                budget.search(row.unwrap_or_default())?;
                row.take_if(|row| other.find(row).is_ok());
            }
        }
    }
    Ok(kept.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use crate::execute::collections::tests::Shard;

    #[test]
    fn a_stored_result_replaces_any_key_and_its_expiry() {
        Shard::new().check(&[
            ("SADD a 1 2 3 4", "4"),
            ("SADD b 3 4 5", "3"),
            ("SET d x PX 500", "OK"),
            ("SINTERSTORE a none d", "-WRONGTYPE"),
            ("SUNIONSTORE d a b none a", "5"),
            ("PTTL d", "-1"),
            ("SMISMEMBER d 1 2 3 4 5 6", "[1 1 1 1 1 0]"),
            ("SINTERCARD 3 d a b", "2"),
            ("SINTERCARD 2 d a LIMIT 3", "3"),
            ("SDIFF b a", "[5]"),
            ("SDIFFSTORE d d a none", "1"),
            ("SMEMBERS d", "[5]"),
            ("SINTERSTORE d d a", "0"),
            ("EXISTS d", "0"),
        ]);
    }
}
