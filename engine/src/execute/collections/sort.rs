//! `SORT` and `SORT_RO`.
//!
//! Not here: how a coordinator gets the keys that their patterns name (`execute::sort_keys`).

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use crate::command::VALUE_BYTES_MAX;
use crate::command::double::{before_nul, parse_double};
use crate::command::error::CommandError;
use crate::command::flags::ORDERED;
use crate::command::flags::sort::{ALPHA, DESCENDING, UNSORTED};
use crate::command::sort::{Column, Pattern};
use crate::execute::collections::hidden_fields::Visible;
use crate::execute::collections::set::{ascending, member_of};
use crate::execute::collections::shared::{to_count, tree_bytes};
use crate::execute::collections::sorted_set::SortedSet;
use crate::execute::keys::Keys;
use crate::execute::operands::KeyList;
use crate::execute::stop::{CommandResult, Stop};
use crate::execute::value::Entry;
use crate::execute::work_budget::WorkBudget;
use crate::store::{Collection, Kind, ValueRef};
use crate::{Database, Reply};

/// Memory of an element with its number.
const NUMBERED_BYTES: usize = size_of::<(f64, &[u8])>();
/// The same with a text, and half as much again for the stable sort.
const WEIGHED_BYTES: usize = size_of::<(Cell<'_>, &[u8])>() * 3 / 2;

type Elements<'a> = Result<Vec<&'a [u8]>, CommandError>;
/// What a column has for an element.
type Cell<'a> = Option<Cow<'a, [u8]>>;

/// The options of a `SORT`.
pub(in crate::execute) struct Sort<'a> {
    pub(in crate::execute) database: Database,
    /// Gives the weights, unless the elements are their own.
    pub(in crate::execute) by: Option<Pattern<'a>>,
    /// The columns of the result.
    pub(in crate::execute) columns: Vec<Column<'a>>,
    limit: (i64, i64),
    flags: u8,
    stores: bool,
}

/// `SORT_RO`.
pub(in crate::execute) fn read(
    keys: &Keys<'_>,
    offset: i64,
    count: i64,
    columns: &[u8],
    key: &[u8],
    flags: u8,
) -> CommandResult {
    let (sort, budget) = (Sort::new(key, (offset, count), columns, flags, false), keys.budget());
    let element =
        |cell: Cell<'_>| budget.element(cell.map_or(Reply::Null, |it| Reply::Bulk(it.into())));
    Ok(Reply::Array(sort.result(keys, key, element)?))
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
    let (sort, budget) = (Sort::new(key, (offset, count), columns, flags, true), keys.budget());
    let rows = sort.result(keys, key, |cell| {
        let row = cell.unwrap_or_default();
        if row.len() > VALUE_BYTES_MAX {
            return Err(CommandError::ElementTooLong);
        }
        budget.search(&row)?;
        budget.hold(size_of_val(&row) + tree_bytes(row.len())).map(|()| row)
    })?;
    let (len, list) = (rows.len(), Collection::from_rows(Kind::List, rows));
    keys.store(destination, list);
    Ok(Reply::count(len))
}

impl<'a> Sort<'a> {
    pub(in crate::execute) fn new(
        key: &[u8],
        limit: (i64, i64),
        encoded_columns: &'a [u8],
        flags: u8,
        stores: bool,
    ) -> Self {
        let (mut by, mut columns) = (None, Vec::new());
        for column in Column::decode_all(encoded_columns) {
            match column {
                Column::By(pattern) => by = (flags & UNSORTED == 0).then_some(pattern),
                _ => columns.push(column),
            }
        }
        let flags = if stores { flags & !ORDERED } else { flags };
        Self { database: Database::of_key(key), by, columns, limit, flags, stores }
    }

    /// What `take` makes of each value of the result.
    fn result<'k, T>(
        &self,
        keys: &'k Keys<'_>,
        key: &[u8],
        take: impl Fn(Cell<'k>) -> Result<T, CommandError>,
    ) -> Result<Vec<T>, Stop> {
        let kind = keys.entry(key)?.and_then(Entry::collection).map(Collection::kind);
        let rows =
            keys.collection(key, kind.filter(|&it| is_sortable(it)).unwrap_or(Kind::List))?;
        // Nothing blocks a read of a coordinator's copies.
        let (find, budget) = (|key: &[u8]| keys.entry(key).ok().flatten(), keys.budget());
        let mut result = Vec::new();
        for element in self.selected(rows, find, budget)? {
            for column in &self.columns {
                result.push(take(match *column {
                    Column::Get(pattern) => self.look_up(pattern, element, find, budget)?,
                    Column::Element => Some(element.into()),
                    Column::Null | Column::By(_) => None,
                })?);
            }
        }
        Ok(result)
    }

    /// The elements within the limit, in the order of the result. `find` looks up a key.
    pub(in crate::execute) fn selected<'r, 'k>(
        &self,
        rows: &'r Collection,
        find: impl Fn(&[u8]) -> Option<Entry<'k>> + Copy,
        budget: &WorkBudget,
    ) -> Elements<'r> {
        let (len, (offset, count)) = (element_count(rows), self.limit);
        let start = to_count(offset).min(len);
        let end = if count < 0 { len } else { start.saturating_add(to_count(count)).min(len) };
        if !self.stores {
            budget.check_elements((end - start).saturating_mul(self.columns.len()))?;
        }
        if self.flags & UNSORTED != 0 {
            if rows.kind() != Kind::Set && self.flags & DESCENDING != 0 {
                let last = elements(rows, len - end..len - start, budget)?;
                return Ok(last.into_iter().rev().collect());
            }
            // Other sets have no order of their own, and are sorted as text.
            if rows.kind() != Kind::Set || ascending(rows.range(0..len), self.flags).is_some() {
                return elements(rows, start..end, budget);
            }
        }
        let mut all = elements(rows, 0..len, budget)?;
        budget.hold(len * if self.by.is_some() { WEIGHED_BYTES } else { NUMBERED_BYTES })?;
        let weight = |by, element| self.look_up(by, element, find, budget);
        match (self.by, self.flags & (ALPHA | UNSORTED) != 0) {
            (None, true) => all.sort_unstable_by(|a, b| self.directed(a.cmp(b))),
            (Some(by), true) => self.sort_as_text(&mut all, |it| weight(by, it))?,
            // An element with a NUL byte is refused, as in the entries that releases have logged.
            (None, false) => self.sort_as_numbers(&mut all, |it| Ok(number(it)))?,
            (Some(by), false) => {
                self.sort_as_numbers(&mut all, |it| {
                    Ok(number(before_nul(&weight(by, it)?.unwrap_or_default())))
                })?;
            }
        }
        Ok(all[start..end].to_vec())
    }

    /// Missing weights are the least. Elements with equal weights keep their order.
    fn sort_as_text<'r, 'k>(
        &self,
        elements: &mut [&'r [u8]],
        weight: impl Fn(&'r [u8]) -> Result<Cell<'k>, CommandError>,
    ) -> Result<(), CommandError> {
        let weighed = elements.iter().map(|&it| Ok((weight(it)?, it)));
        let mut weighed = weighed.collect::<Result<Vec<_>, CommandError>>()?;
        weighed.sort_by(|a, b| self.directed(a.0.cmp(&b.0)));
        elements.iter_mut().zip(weighed).for_each(|(place, (_, element))| *place = element);
        Ok(())
    }

    /// Elements with equal weights are compared as text.
    fn sort_as_numbers<'r>(
        &self,
        elements: &mut [&'r [u8]],
        weight: impl Fn(&'r [u8]) -> Result<Option<f64>, CommandError>,
    ) -> Result<(), CommandError> {
        let invalid = || CommandError::other("One or more scores can't be converted into double");
        let weighed = elements.iter().map(|&it| Ok((weight(it)?.ok_or_else(invalid)?, it)));
        let mut weighed = weighed.collect::<Result<Vec<_>, CommandError>>()?;
        weighed
            .sort_unstable_by(|a, b| self.directed(a.0.total_cmp(&b.0).then_with(|| a.1.cmp(b.1))));
        elements.iter_mut().zip(weighed).for_each(|(place, (_, element))| *place = element);
        Ok(())
    }

    const fn directed(&self, ascending: Ordering) -> Ordering {
        if self.flags & DESCENDING == 0 { ascending } else { ascending.reverse() }
    }

    /// The string or field that a pattern names. A key of another type counts as missing.
    fn look_up<'k>(
        &self,
        pattern: Pattern<'_>,
        element: &[u8],
        find: impl Fn(&[u8]) -> Option<Entry<'k>>,
        budget: &WorkBudget,
    ) -> Result<Cell<'k>, CommandError> {
        let Some(key) = pattern.key(self.database, element) else { return Ok(None) };
        let cell: Cell<'k> = match (find(&key).map(|entry| entry.0.value()), pattern.field) {
            (Some(ValueRef::Memory(bytes)), None) => Some(bytes.into()),
            (Some(ValueRef::Collection(rows)), None) if rows.kind() == Kind::String => {
                budget.allocate(rows.bytes())?;
                Some(Vec::from_iter(rows.range(0..rows.len())).concat().into())
            }
            (Some(ValueRef::Collection(rows)), Some(field)) if rows.kind() == Kind::Hash => {
                Visible::of(rows, budget).get(field).map(Cow::from)
            }
            _ => None,
        };
        let touched = [Some(&key[..]), pattern.field, cell.as_deref()];
        budget.search_bytes(touched.into_iter().flatten().map(<[u8]>::len).sum())?;
        Ok(cell)
    }
}

pub(in crate::execute) const fn is_sortable(kind: Kind) -> bool {
    matches!(kind, Kind::List | Kind::Set | Kind::SortedSet)
}

pub(in crate::execute) fn element_count(rows: &Collection) -> usize {
    if rows.kind() == Kind::SortedSet { SortedSet::of(rows).len() } else { rows.len() }
}

/// The elements of a list, set or sorted set with these ranks.
pub(in crate::execute) fn elements<'a>(
    rows: &'a Collection,
    ranks: Range<usize>,
    budget: &WorkBudget,
) -> Elements<'a> {
    budget.hold(ranks.len() * size_of::<&[u8]>())?;
    match rows.kind() {
        Kind::Set => match ascending(rows.range(0..rows.len()), ORDERED) {
            Some(all) => searched(all.take(ranks.end).skip(ranks.start).map(member_of), budget),
            None => searched(rows.range(ranks).map(member_of), budget),
        },
        Kind::SortedSet => searched(SortedSet::of(rows).range(ranks).map(|it| it.0), budget),
        _ => searched(rows.range(ranks), budget),
    }
}

fn searched<'a>(elements: impl Iterator<Item = &'a [u8]>, budget: &WorkBudget) -> Elements<'a> {
    elements.map(|element| budget.search(element).map(|()| element)).collect()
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
            ("SORT_RO l STORE d", "-ERR syntax error"),
        ]);
    }

    #[test]
    fn a_nul_byte_ends_a_weight_but_no_element() {
        Shard::new().check(&[
            ("RPUSH l a b c", "3"),
            ("MSET w_a 2\0x w_b 1 w_c \0\0", "OK"),
            ("SORT l BY w_*", "[c b a]"),
            ("SORT l BY w_* STORE sorted", "3"),
            ("RPUSH n 2\0x 1", "2"),
            ("SORT n", "-ERR One or more scores"),
            ("SORT n STORE sorted", "-ERR One or more scores"),
        ]);
    }

    #[test]
    fn patterns_name_strings_and_fields() {
        Shard::new().check(&[
            ("RPUSH l d c b a", "4"),
            ("MSET w_a 10 w_b 9 w_a-> arrow", "OK"),
            ("HSET w_c f -1 g x", "2"),
            ("SORT l BY w_*", "[c d b a]"),
            ("SORT l BY w_* ALPHA DESC", "[b a d c]"),
            ("SORT_RO l BY w_*->f LIMIT 0 2 GET w_*->g GET # GET w_*->", "[x c nil nil a arrow]"),
            ("SORT l BY w_*->g", "-ERR One or more scores"),
            ("SORT l BY nosort BY w_*->g GET w_* STORE l", "4"),
            ("LRANGE l 0 -1", "[  9 10]"),
        ]);
    }
}
