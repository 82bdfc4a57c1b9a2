//! Appends the entries of eager commits so that a crash keeps a prefix of each pipeline, and all or
//! nothing of each one-phase commit.
//!
//! A crash keeps a prefix of the log's disk writes, each whole. So the entries are divided among
//! disk writes in the order of their proposals. Within one they are sorted by group, as all others
//! are: a group that reads its entries back would otherwise read those of all groups.

use std::collections::BTreeMap;

use coracle_raft::{Entry, GroupId, LogIndex};

use crate::core::groups::Groups;
use crate::group::turn::OpenBatch;
use crate::planted::{Bug, planted};

#[derive(Debug, Default)]
pub(in crate::core) struct LogOrder {
    /// The entries whose order matters, each with the number of its *unit*. No unit is divided.
    units: Vec<((GroupId, LogIndex), usize)>,
    entries: Vec<Entry>,
    /// The group of each entry.
    groups: Vec<GroupId>,
}

impl LogOrder {
    /// Notes the next unit: an overlapped write, or the entries of a one-phase commit.
    pub(in crate::core) fn note(&mut self, unit: impl IntoIterator<Item = (GroupId, LogIndex)>) {
        let number = self.units.len();
        self.units.extend(unit.into_iter().map(|entry| (entry, number)));
    }

    /// Commits the new entries of all sole replicas in one step, and appends them. Returns their
    /// bytes, if there are any.
    pub(super) fn commit(
        &mut self,
        groups: &mut Groups,
        batch: &mut OpenBatch<'_>,
    ) -> Option<usize> {
        for at in 0..groups.dirty().len() {
            let id = groups.dirty()[at];
            if groups.has_eager_entries(id)
                && !(planted(Bug::CutBetweenApplies) && self.is_second_of_unit(id))
            {
                groups[id].raft.commit_eagerly(batch.number, &mut self.entries);
                self.groups.resize(self.entries.len(), id);
            }
        }
        let (count, bytes) = (self.entries.len(), bytes_of(self.entries.iter()));
        if self.units.len() <= 1
            || batch.log.fits_in_one_write(count, bytes)
            || planted(Bug::OverlapLoggedByGroup)
        {
            for (entry, &id) in self.entries.drain(..).zip(&self.groups) {
                groups[id].write_entry(entry, batch);
            }
        } else {
            self.append_divided(batch, groups);
        }
        self.units.clear();
        self.groups.clear();
        (count > 0).then_some(bytes)
    }

    #[cold]
    fn append_divided(&mut self, batch: &mut OpenBatch<'_>, groups: &mut Groups) {
        let numbers: BTreeMap<_, _> = self.units.iter().copied().collect();
        let mut ranked = BTreeMap::<_, Vec<_>>::new();
        for (at, (entry, &group)) in self.entries.drain(..).zip(&self.groups).enumerate() {
            // Any other entry is a unit of its own, ahead of the next one in its group, or last.
            let rank = match numbers.range((group, entry.index)..).next() {
                Some((&next, &number)) if next == (group, entry.index) => (number, usize::MAX),
                Some((&(of, _), &number)) if of == group => (number, at),
                _ => (usize::MAX, at),
            };
            ranked.entry(rank).or_default().push((group, entry));
        }
        append_units(ranked.into_values().collect(), batch, groups);
    }

    fn is_second_of_unit(&self, id: GroupId) -> bool {
        self.units.windows(2).any(|pair| pair[0].1 == pair[1].1 && pair[1].0.0 == id)
    }
}

fn append_units(
    mut units: Vec<Vec<(GroupId, Entry)>>,
    batch: &mut OpenBatch<'_>,
    groups: &mut Groups,
) {
    let count = units.iter().map(Vec::len).sum();
    let bytes = bytes_of(units.iter().flatten().map(|(_, entry)| entry));
    if count > 1 && !batch.log.fits_in_one_write(count, bytes) {
        if units.len() > 1 {
            let later = units.split_off(units.len() / 2);
            append_units(units, batch, groups);
            return append_units(later, batch, groups);
        } else if !planted(Bug::AppliesSpanWrites) {
            batch.log.begin_write(count, bytes);
        }
    }
    let mut entries: Vec<_> = units.into_iter().flatten().collect();
    entries.sort_by_key(|&(group, _)| group);
    entries.into_iter().for_each(|(group, entry)| groups[group].write_entry(entry, batch));
}

fn bytes_of<'a>(entries: impl Iterator<Item = &'a Entry>) -> usize {
    entries.map(|entry| entry.payload.len()).sum()
}
