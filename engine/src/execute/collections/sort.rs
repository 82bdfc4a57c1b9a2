//! `SORT` and `SORT_RO`, without patterns for other keys.

use std::ops::Range;

use crate::Reply;
use crate::command::double::parse_double;
use crate::command::error::CommandError;
use crate::command::flags::sort::{ALPHA, DESCENDING, UNSORTED};
use crate::execute::collections::set::member_of;
use crate::execute::collections::shared::{to_count, tree_bytes};
use crate::execute::collections::sorted_set::SortedSet;
use crate::execute::keys::Keys;
use crate::execute::operands::KeyList;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::value::Entry;
use crate::execute::work_budget::WorkBudget;
use crate::store::{Collection, Kind};

type Elements<'a> = Result<Vec<&'a [u8]>, CommandError>;

/// `SORT_RO`. `columns` has a byte for each value that an element gives: 1 for itself, 0 for null.
pub(in crate::execute) fn read(
    keys: &Keys<'_>,
    offset: i64,
    count: i64,
    columns: &[u8],
    key: &[u8],
    flags: u8,
) -> CommandResult {
    let budget = keys.budget();
    let elements = selected(keys, key, (offset, count), columns.len(), flags)?;
    let values = values(&elements, columns)
        .map(|value| value.map_or_else(|| budget.element(Reply::Null), |it| budget.bulk(it)));
    Ok(Reply::Array(values.collect::<Result<_, _>>()?))
}

/// `SORT`. A second key is that of `STORE`.
pub(in crate::execute) fn write(
    keys: &mut Keys<'_>,
    offset: i64,
    count: i64,
    columns: &[u8],
    mut names: KeyList<'_>,
    flags: u8,
) -> CommandResult {
    let key = names.next().expect("checked by parse");
    let Some(destination) = names.next() else {
        return read(keys, offset, count, columns, key, flags);
    };
    let elements = selected(keys, key, (offset, count), 0, flags)?;
    let rows = searched(values(&elements, columns).map(Option::unwrap_or_default), keys.budget())?;
    keys.budget().hold(rows.iter().map(|row| size_of::<&[u8]>() + tree_bytes(row.len())).sum())?;
    let (len, list) = (rows.len(), Collection::from_rows(Kind::List, rows));
    keys.store(destination, list);
    Ok(Reply::count(len))
}

fn values<'a>(elements: &[&'a [u8]], columns: &[u8]) -> impl Iterator<Item = Option<&'a [u8]>> {
    elements.iter().flat_map(|&element| columns.iter().map(move |&it| (it != 0).then_some(element)))
}

/// The elements within the limit, in the order of the reply.
fn selected<'k>(
    keys: &'k Keys<'_>,
    key: &[u8],
    (offset, count): (i64, i64),
    reply_columns: usize,
    flags: u8,
) -> Result<Vec<&'k [u8]>, Stop> {
    let kind = keys.entry(key)?.and_then(Entry::collection).map(Collection::kind);
    let kind = kind.filter(|kind| matches!(kind, Kind::Set | Kind::SortedSet));
    let (rows, budget) = (keys.collection(key, kind.unwrap_or(Kind::List))?, keys.budget());
    let len = if kind == Some(Kind::SortedSet) { SortedSet::of(rows).len() } else { rows.len() };

    let start = to_count(offset).min(len);
    let end = if count < 0 { len } else { start.saturating_add(to_count(count)).min(len) };
    let ranks = if flags & DESCENDING == 0 { start..end } else { len - end..len - start };
    budget.check_elements(ranks.len().saturating_mul(reply_columns))?;
    budget.hold(len * (2 * size_of::<&[u8]>() + size_of::<f64>()))?;
    // A set has no order of its own. Redis sorts it as text wherever the order would be stored.
    let mut elements = if flags & UNSORTED != 0 && kind != Some(Kind::Set) {
        elements(rows, ranks, budget)?
    } else {
        sorted(elements(rows, 0..len, budget)?, flags & (ALPHA | UNSORTED) != 0)?[ranks].to_vec()
    };
    if flags & DESCENDING != 0 {
        elements.reverse();
    }
    Ok(elements)
}

/// The elements of a list, set or sorted set with these ranks.
fn elements<'a>(rows: &'a Collection, ranks: Range<usize>, budget: &WorkBudget) -> Elements<'a> {
    match rows.kind() {
        Kind::Set => searched(rows.range(ranks).map(member_of), budget),
        Kind::SortedSet => searched(SortedSet::of(rows).range(ranks).map(|it| it.0), budget),
        _ => searched(rows.range(ranks), budget),
    }
}

fn searched<'a>(elements: impl Iterator<Item = &'a [u8]>, budget: &WorkBudget) -> Elements<'a> {
    elements.map(|element| budget.search(element).map(|()| element)).collect()
}

/// In ascending order of their bytes, or of their numbers first.
fn sorted(mut elements: Vec<&[u8]>, as_text: bool) -> Elements<'_> {
    if as_text {
        elements.sort_unstable();
        return Ok(elements);
    }
    let numbered = elements.into_iter().map(|element| Some((number(element)?, element)));
    let mut numbered: Vec<_> = numbered
        .collect::<Option<_>>()
        .ok_or(CommandError::other("One or more scores can't be converted into double"))?;
    numbered.sort_unstable_by(|a, b| a.0.total_cmp(&b.0).then_with(|| a.1.cmp(b.1)));
    Ok(numbered.into_iter().map(|(_, element)| element).collect())
}

/// As in Redis, spaces may lead, and an empty element is 0. So is −0.
fn number(element: &[u8]) -> Option<f64> {
    let number = if element.is_empty() { 0.0 } else { parse_double(element.trim_ascii_start())? };
    Some(number + 0.0)
}

#[cfg(test)]
mod tests {
    use crate::execute::collections::tests::Shard;

    #[test]
    fn sort_orders_and_limits_each_type() {
        Shard::new().check(&[
            ("RPUSH l 10 -0 9 +0 1e1 -inf", "6"),
            ("SORT l", "[-inf +0 -0 9 10 1e1]"),
            ("SORT_RO l ALPHA DESC LIMIT -5 2", "[9 1e1]"),
            ("SORT l BY nosort DESC LIMIT 4 9223372036854775807", "[-0 10]"),
            ("SORT l LIMIT 9223372036854775807 9223372036854775807", "[]"),
            ("ZADD z 1 c 2 a 3 b", "3"),
            ("SORT z LIMIT 0 0", "-ERR One or more scores"),
            ("SORT z BY nosort LIMIT 0 2 GET # GET x", "[c nil a nil]"),
            ("SADD s b c a", "3"),
            ("SORT s BY nosort STORE s", "3"),
            ("LRANGE s 0 -1", "[a b c]"),
            ("SORT none STORE s", "0"),
            ("EXISTS s", "0"),
            ("HSET h a 1", "1"),
            ("SORT h", "-WRONGTYPE"),
            ("SORT l BY weight_*", "-ERR BY option of SORT denied"),
            ("SORT_RO l STORE d", "-ERR syntax error"),
        ]);
    }
}
