//! The rows of a sorted set.
//!
//! A set of n members has n member rows, which find a member's score, and then n score rows, which
//! give the order: the byte 1, the score, the member. Scores are as [`Score::to_bytes`] makes them.

use std::ops::Range;

use smallvec::SmallVec;

use crate::command::error::CommandError;
use crate::command::span::{Score, Span};
use crate::execute::collections::shared::{FieldRows, RowBuffer, ranks, tree_bytes};
use crate::execute::keys::Keys;
use crate::execute::stop::Stop;
use crate::execute::work_budget::{Allowance, WorkBudget};
use crate::store::{Collection, Editor, Kind};

/// The member rows. Their payload is the score.
pub(super) const MEMBERS: FieldRows = FieldRows { tag: Some(0) };
/// The first byte of a score row.
const SCORE_TAG: u8 = 1;
/// Going through so many rows takes less time than finding one member.
const ROWS_PER_LOOKUP: usize = 8;

/// A member and its score.
pub(in crate::execute) type Entry<'a> = (&'a [u8], f64);

/// Reads a sorted set. Its ranks count members, from the lowest score.
#[derive(Clone, Copy)]
pub(in crate::execute) struct SortedSet<'a>(&'a Collection);

impl<'a> SortedSet<'a> {
    /// `rows` must be of the kind `SortedSet`, or empty.
    pub(in crate::execute) const fn of(rows: &'a Collection) -> Self {
        Self(rows)
    }

    /// The set at a key, which is empty if the key is missing.
    pub(in crate::execute) fn at(keys: &'a Keys<'_>, key: &[u8]) -> Result<Self, Stop> {
        keys.collection(key, Kind::SortedSet).map(Self)
    }

    pub(in crate::execute) fn len(self) -> usize {
        self.0.len() / 2
    }

    pub(in crate::execute) fn score(self, member: &[u8]) -> Option<f64> {
        self.find(member).ok().map(|(_, score)| score.get())
    }

    /// The member with a rank below the length.
    pub(super) fn entry(self, rank: usize) -> Entry<'a> {
        entry_of(self.0.row(self.len() + rank))
    }

    /// The members with these ranks, in order.
    pub(in crate::execute) fn range(
        self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = Entry<'a>> + ExactSizeIterator {
        self.0.range(self.len() + ranks.start..self.len() + ranks.end).map(entry_of)
    }

    /// The ranks of a span; an empty range inside the set if it has no members.
    pub(in crate::execute) fn ranks(self, span: &Span<'_>) -> Range<usize> {
        let Range { start, end } = match span {
            Span::Ranks(start, stop) => ranks(self.len(), *start, *stop),
            Span::Scores(scores) => self.rank(scores.start, b"")..self.rank(scores.end, b""),
            Span::Members(from, to) => {
                self.count_while(|it| from.follows(it))..self.count_while(|it| to.follows(it))
            }
        };
        if start < end { start..end } else { 0..0 }
    }

    /// How many members come before this one, which need not be in the set.
    pub(super) fn rank(self, score: Score, member: &[u8]) -> usize {
        self.0.rank_of(&score_row(score, member)) - self.len()
    }

    /// The place and the score of a member's row, or the place for it.
    pub(super) fn find(self, member: &[u8]) -> Result<(usize, Score), usize> {
        MEMBERS.find(self.0, member).map(|(place, payload)| (place, score_of(payload)))
    }

    /// The places of the member rows for these ranks, ascending. There must be one.
    fn places(self, ranks: Range<usize>) -> SmallVec<[usize; 4]> {
        if ranks.len() < self.len() / ROWS_PER_LOOKUP {
            let place = |(member, _)| self.find(member).expect("each member has both rows").0;
            let mut places: SmallVec<_> = self.range(ranks).map(place).collect();
            places.sort_unstable();
            return places;
        }
        let bound = |rank| self.0.row(self.len() + rank)[1..].split_at(Score::BYTES);
        let bounds = bound(ranks.start)..=bound(ranks.end - 1);
        let rows = self.0.range(0..self.len()).map(|row| MEMBERS.split(row)).enumerate();
        rows.filter(|&(_, (it, score))| bounds.contains(&(score, it))).map(|it| it.0).collect()
    }

    /// A binary search by member. It needs no score, so it also ends well if the scores differ.
    fn count_while(self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            let (member, _) = self.entry(middle);
            (low, high) = if is_before(member) { (middle + 1, high) } else { (low, middle) };
        }
        low
    }
}

/// Makes a set of distinct members, which may come in any order. Each counts as a change.
pub(in crate::execute) fn build<'a>(
    entries: impl ExactSizeIterator<Item = Entry<'a>>,
    budget: &WorkBudget,
) -> Result<Collection, CommandError> {
    budget.change(entries.len())?;
    let (mut members, mut bytes) = (Vec::with_capacity(entries.len()), 0);
    for (member, score) in entries {
        budget.search(member)?;
        members.push((FieldRows::cursor_of(member), Score::new(score), member));
        bytes += 2 * tree_bytes(member.len() + Score::BYTES);
    }
    budget.hold(bytes)?;
    // Sorting by numbers rarely looks at a member, and needs no copy of it.
    let mut by_score: Vec<_> = members.iter().map(|&(_, score, member)| (score, member)).collect();
    by_score.sort_unstable();
    let row = |member| MEMBERS.row(member, &[]);
    members.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| row(a.2).cmp(&row(b.2))));
    let member_rows = members.into_iter().map(|(_, score, it)| MEMBERS.row(it, &score.to_bytes()));
    let score_rows = by_score.into_iter().map(|(score, member)| score_row(score, member));
    Ok(Collection::from_rows(Kind::SortedSet, member_rows.chain(score_rows)))
}

/// Adds distinct members, or gives them these scores.
pub(in crate::execute) fn put_all(rows: &mut Editor<'_>, entries: &[(&[u8], Score)]) {
    if rows.is_empty() {
        let mut all = Vec::from_iter(entries.iter().flat_map(|&(it, score)| both_rows(it, score)));
        all.sort_unstable();
        return rows.insert_all(0, &Vec::from_iter(all.iter().map(Vec::as_slice)));
    }
    for &(member, score) in entries {
        match SortedSet(rows).find(member) {
            Ok((_, old)) if old == score => {}
            Ok(found) => update(rows, found, member, score),
            Err(place) => insert(rows, place, member, score),
        }
    }
}

/// Adds a member at the place that [`SortedSet::find`] gave.
pub(super) fn insert(rows: &mut Editor<'_>, place: usize, member: &[u8], score: Score) {
    let row = score_row(score, member);
    rows.insert(rows.rank_of(&row), &row);
    rows.insert(place, &MEMBERS.row(member, &score.to_bytes()));
}

/// Gives another score to a member that [`SortedSet::find`] found.
pub(super) fn update(rows: &mut Editor<'_>, found: (usize, Score), member: &[u8], score: Score) {
    let ((place, old), row) = (found, score_row(score, member));
    let (from, to) = (rows.rank_of(&score_row(old, member)), rows.rank_of(&row));
    if to == from || to == from + 1 {
        rows.replace(from, &row);
    } else {
        rows.remove(from..from + 1);
        rows.insert(to - usize::from(from < to), &row);
    }
    rows.replace(place, &MEMBERS.row(member, &score.to_bytes()));
}

/// Removes a member, and tells whether it was there.
pub(super) fn remove(rows: &mut Editor<'_>, member: &[u8]) -> bool {
    let Ok((place, score)) = SortedSet(rows).find(member) else { return false };
    let score_place = rows.rank_of(&score_row(score, member));
    rows.remove(score_place..score_place + 1);
    rows.remove(place..place + 1);
    true
}

/// Removes the members with these ranks. Unless that is all of them, each counts as a change.
pub(super) fn remove_ranks(
    rows: &mut Editor<'_>,
    ranks: Range<usize>,
    budget: &WorkBudget,
) -> Result<(), CommandError> {
    let (set, len) = (SortedSet(rows), SortedSet(rows).len());
    if ranks.is_empty() {
        return Ok(());
    }
    if ranks.len() == len {
        rows.remove(0..2 * len);
        return Ok(());
    }
    budget.change(ranks.len())?;
    let places = set.places(ranks.clone());
    rows.remove(len + ranks.start..len + ranks.end);
    // The longer edits could exceed the frozen limits of a command that is not large.
    if let Allowance::Large(_) = budget.allowance() {
        rows.rewrite_without(&places);
    } else {
        rows.remove_each(&places);
    }
    Ok(())
}

/// The score at the start of these bytes.
pub(super) fn score_of(bytes: &[u8]) -> Score {
    Score::from_bytes(*bytes.first_chunk().expect("each row has a score"))
}

fn both_rows(member: &[u8], score: Score) -> [Vec<u8>; 2] {
    [MEMBERS.row(member, &score.to_bytes()).to_vec(), score_row(score, member).to_vec()]
}

fn score_row(score: Score, member: &[u8]) -> RowBuffer {
    let mut row = RowBuffer::with_capacity(1 + Score::BYTES + member.len());
    row.push(SCORE_TAG);
    row.extend_from_slice(&score.to_bytes());
    row.extend_from_slice(member);
    row
}

fn entry_of(score_row: &[u8]) -> Entry<'_> {
    (&score_row[1 + Score::BYTES..], score_of(&score_row[1..]).get())
}
