//! What commands make of the [hidden](Collection::hidden_until) fields of a hash
//! (`docs/internals/field-expiry.md`).
//!
//! Reads pass over them. A write meets them only on a coordinator's copy, from which those that it
//! names are removed first.

use std::borrow::Cow;
use std::ops::Range;

use crate::command::encoding::CommandView;
use crate::command::error::CommandError;
use crate::events::EventList;
use crate::execute::collections::hash_rows;
use crate::execute::collections::shared::{FieldRows, random_ranks};
use crate::execute::copies::Copies;
use crate::execute::work_budget::{Allowance, WorkBudget};
use crate::planted::{Bug, planted};
use crate::store::collection::field_times::split_by_time;
use crate::store::{Collection, Item, Kind};
use crate::{EventName, Reply};

const ROWS: FieldRows = FieldRows::UNTAGGED;

/// Random fields that are looked at to find visible ones. Beyond that all are gone through.
const DRAWS_MAX: usize = 8192;
/// How many times the expected number of draws is made.
const DRAWS_FACTOR: usize = 8;
/// A range with more hidden fields than this is halved before its rows are compared.
const COMPARED_AT_ONCE: usize = 256;

/// A hash as a read sees it.
#[derive(Clone, Copy)]
pub(in crate::execute) struct Visible<'a> {
    pub(super) rows: &'a Collection,
    hidden_until: u64,
}

impl<'a> Visible<'a> {
    /// Nothing is hidden from a log entry, whose results are the same on all replicas.
    #[inline]
    pub(in crate::execute) fn of(rows: &'a Collection, budget: &WorkBudget) -> Self {
        let is_applied = budget.allowance() == Allowance::Log;
        Self { rows, hidden_until: if is_applied { 0 } else { rows.hidden_until() } }
    }

    pub(super) const fn hides_any(self) -> bool {
        self.hidden_until != 0
    }

    #[inline]
    pub(super) fn hides(self, field: &[u8]) -> bool {
        self.hides_any() && self.rows.field_time(field).is_some_and(|it| it.0 <= self.hidden_until)
    }

    /// The value of a field.
    #[inline]
    pub(super) fn get(self, field: &[u8]) -> Option<&'a [u8]> {
        hash_rows::get(self.rows, field).filter(|_| !self.hides(field))
    }

    /// The number of fields.
    #[inline]
    pub(super) fn count(self) -> usize {
        let hidden = self.hides_any().then(|| self.rows.due_fields(self.hidden_until).len());
        self.rows.field_count() - hidden.unwrap_or(0)
    }

    /// The hash without hidden fields. If it has any, this goes through their times.
    #[inline]
    pub(in crate::execute) fn whole(
        self,
        budget: &WorkBudget,
    ) -> Result<Cow<'a, Collection>, CommandError> {
        match self.hides_any() {
            true => self.copy(budget).map(Cow::Owned),
            false => Ok(Cow::Borrowed(self.rows)),
        }
    }

    /// The ranks of visible fields, as [`random_ranks`] gives them, if a few draws find enough.
    pub(super) fn draw(self, count: i64, budget: &WorkBudget) -> Option<Vec<usize>> {
        let (wanted, all) = (usize::try_from(count.unsigned_abs()).ok()?, self.rows.field_count());
        let draws = wanted.checked_mul(DRAWS_FACTOR * all / self.count().max(1))?;
        if draws >= DRAWS_MAX.min(all) {
            return None;
        }
        let ranks = random_ranks(all, count.signum() * draws as i64, budget).ok()?.into_iter();
        let is_visible = |&rank: &usize| !self.hides(ROWS.split(self.rows.row(rank)).0);
        Some(Vec::from_iter(ranks.filter(is_visible).take(wanted))).filter(|it| it.len() == wanted)
    }

    /// To look up the time of each field would take ten times as long as to compare sorted cursors.
    #[cold]
    fn copy(self, budget: &WorkBudget) -> Result<Collection, CommandError> {
        let (rows, count) = (self.rows, self.rows.field_count());
        budget.search_many(rows.len(), 0)?;
        budget.hold(count * size_of::<u32>() + rows.memory_bytes() / count * self.count())?;
        let hidden = rows.range(rows.due_fields(self.hidden_until));
        let mut cursors = Vec::with_capacity(hidden.len());
        cursors.extend(hidden.filter_map(split_by_time).map(|it| FieldRows::cursor_of(it.1)));
        let mut visible = Vec::new();
        match hash_rows::is_sorted(rows) {
            true => self.find_visible(0..count, &mut cursors, u32::BITS, &mut visible),
            false => {
                visible.extend(rows.range(0..count).filter(|it| !self.hides(ROWS.split(it).0)));
            }
        }
        Ok(Collection::from_rows(Kind::Hash, visible.into_iter().chain(rows.visible_time_rows())))
    }

    /// Collects the visible fields at `ranks`, whose cursors differ only in the lowest `bits`.
    /// `hidden` has the cursors of the others. Halving passes over ranges that are hidden whole.
    fn find_visible(
        self,
        ranks: Range<usize>,
        hidden: &mut [u32],
        bits: u32,
        visible: &mut Vec<&'a [u8]>,
    ) {
        if hidden.len() == ranks.len() {
            return;
        }
        if let Some(bit) = bits.checked_sub(1).filter(|_| hidden.len() > COMPARED_AT_ONCE) {
            let middle = (hidden[0] >> bit | 1) << bit;
            let rank = self.rows.rank_of(&middle.to_be_bytes());
            let (lower, upper) = split_at_cursor(hidden, middle);
            self.find_visible(ranks.start..rank, lower, bit, visible);
            return self.find_visible(rank..ranks.end, upper, bit, visible);
        }
        hidden.sort_unstable();
        let (mut cursors, mut fields) =
            (hidden.iter().copied().peekable(), self.rows.range(ranks).peekable());
        let mut last = None;
        while let Some(row) = fields.next() {
            let cursor = ROWS.cursor(row);
            let is_unique = last.replace(cursor) != Some(cursor)
                && fields.peek().is_none_or(|next| ROWS.cursor(next) != cursor);
            while cursors.next_if(|&other| other < cursor).is_some() {}
            let is_hidden = match is_unique {
                true => cursors.peek() == Some(&cursor),
                false => self.hides(ROWS.split(row).0),
            };
            visible.extend((!is_hidden).then_some(row));
        }
    }
}

/// Reorders cursors into those below `middle` and the others. A branch would be mispredicted for
/// every second one.
fn split_at_cursor(cursors: &mut [u32], middle: u32) -> (&mut [u32], &mut [u32]) {
    let mut below = 0;
    for at in 0..cursors.len() {
        let is_below = cursors[at] < middle;
        cursors.swap(below, at);
        below += usize::from(is_below);
    }
    cursors.split_at_mut(below)
}

/// Executes a write on copies, of which its key may have hidden fields.
#[cold]
pub(in crate::execute) fn write_past(
    (copies, events): (&mut Copies, &mut EventList),
    view: &CommandView<'_>,
    budget: &WorkBudget,
    write: impl FnOnce(&mut Copies, &mut EventList) -> Reply,
) -> Reply {
    // The others take a hash as a whole, or not at all.
    let key = view.first_key().filter(|_| view.needs_rows() && !view.op.needs_coordinator());
    if let Some(key) = key.filter(|_| !planted(Bug::WriteSeesHiddenField)) {
        // As many others go too, so that writers cannot outrun the sweeps.
        budget.note_changes(view.arg_count());
        remove_hidden((copies, events), key, view.args(), view.arg_count());
    }
    let reply = write(copies, events);
    // The hash goes with its last visible field.
    key.inspect(|key| remove_hidden((copies, events), key, [].into_iter(), 0));
    match view.keys().nth(1).map_or(Ok(()), |target| leave_hidden_behind(copies, target, budget)) {
        Ok(()) => reply,
        Err(exceeded) => budget.note_limit(exceeded.into()),
    }
}

/// Takes the hidden fields from a hash that was renamed or copied to this key, whose replicas would
/// show them. It fails only with a budget that is exceeded, so the pass does not count then.
fn leave_hidden_behind(
    copies: &mut Copies,
    key: &[u8],
    budget: &WorkBudget,
) -> Result<(), CommandError> {
    let is_new = |item: &&Item| item.hidden_until() != 0 && copies.original(key).is_none();
    let Some(mut item) = copies.get(key).filter(is_new).cloned() else { return Ok(()) };
    let rows = item.value().collection().expect("it has hidden fields");
    let visible = Visible::of(rows, budget).copy(budget)?;
    item.replace_rows(visible);
    copies.insert(item);
    Ok(())
}

/// Removes the hidden fields that have one of these names, and `count` more. Removes all if no
/// other field is left.
fn remove_hidden<'a>(
    (copies, events): (&mut Copies, &mut EventList),
    key: &[u8],
    names: impl Iterator<Item = &'a [u8]>,
    count: usize,
) {
    let Some(until @ 1..) = copies.get(key).map(|item| item.hidden_until()) else { return };
    let (is_changed, is_emptied) = copies.edit(key, Kind::Hash, |rows| {
        for name in names {
            if rows.field_time(name).is_some_and(|(at_ms, _)| at_ms <= until) {
                hash_rows::remove(rows, name);
            }
        }
        hash_rows::remove_due(rows, until, count);
        (rows.is_changed(), rows.is_empty())
    });
    let made = [(is_changed, EventName::HExpired), (is_emptied, EventName::Del)];
    made.into_iter().filter(|it| it.0).for_each(|(_, name)| events.push(name, key));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::collection::field_times::{by_field, by_time};

    /// Fields that `stays` have no time or a later one, in turn. The others are hidden.
    fn hash(count: usize, stays: impl Fn(usize) -> bool) -> Collection {
        let mut rows = Vec::new();
        for number in 0..count {
            let field = format!("f{number}").into_bytes();
            rows.push(ROWS.row(&field, b"v").to_vec());
            if !stays(number) || number % 2 == 1 {
                let at_ms: u64 = if stays(number) { 9 } else { 5 };
                rows.push([&by_field(&field)[..], &at_ms.to_be_bytes()].concat());
                rows.push(by_time(at_ms, &field).to_vec());
            }
        }
        rows.sort();
        let mut hash = Collection::from_rows(Kind::Hash, rows.iter().map(Vec::as_slice));
        hash.hide_until(5);
        hash
    }

    #[test]
    fn a_copy_has_exactly_the_visible_fields() {
        for (count, every) in [(300, 2), (20_000, 2), (20_000, 7), (20_000, 999), (20_000, 20_000)]
        {
            let (rows, budget) = (hash(count, |it| it % every == 0), WorkBudget::new(1));
            let hash = Visible { rows: &rows, hidden_until: rows.hidden_until() };
            let want = rows.range(0..count).filter(|row| !hash.hides(ROWS.split(row).0));
            let copy = hash.copy(&budget).expect("the budget suffices");
            assert_eq!(copy.field_count(), count.div_ceil(every), "{count} {every}");
            assert!(copy.range(0..copy.field_count()).eq(want), "{count} {every}");
        }
    }
}
