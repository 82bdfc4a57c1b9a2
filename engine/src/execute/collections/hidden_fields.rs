//! What commands make of the [hidden](Collection::hidden_until) fields of a hash
//! (`docs/internals/field-expiry.md`).
//!
//! Reads pass over them. A write meets them only on a coordinator's copy, from which those that it
//! names are removed first.

use std::borrow::Cow;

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

    /// The hash without hidden fields. If it has any, this goes through all rows.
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
        let hidden = rows.range(rows.due_fields(self.hidden_until)).filter_map(split_by_time);
        let mut cursors = Vec::from_iter(hidden.map(|(_, field)| FieldRows::cursor_of(field)));
        cursors.sort_unstable();
        let (mut cursors, mut fields) =
            (cursors.into_iter().peekable(), rows.range(0..count).peekable());
        let (is_sorted, mut last, mut visible) = (hash_rows::is_sorted(rows), None, Vec::new());
        while let Some(row) = fields.next() {
            let cursor = ROWS.cursor(row);
            let is_unique = last.replace(cursor) != Some(cursor)
                && fields.peek().is_none_or(|next| ROWS.cursor(next) != cursor);
            while cursors.next_if(|&other| other < cursor).is_some() {}
            let is_hidden = match is_sorted && is_unique {
                true => cursors.peek() == Some(&cursor),
                false => self.hides(ROWS.split(row).0),
            };
            visible.extend((!is_hidden).then_some(row));
        }
        Ok(Collection::from_rows(Kind::Hash, visible.into_iter().chain(rows.visible_time_rows())))
    }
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
