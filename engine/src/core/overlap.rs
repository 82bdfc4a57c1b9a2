//! Logs *overlapped* writes: those of one connection to several shards whose only replicas are on
//! this core, which are in flight together (`docs/internals/pipelines.md`).
//!
//! A crash keeps a prefix of the log's disk writes, each whole. So the entries are divided among
//! disk writes in the order of their proposals. Within one they are sorted by group, as all others
//! are: a group that reads its entries back would otherwise read those of all groups.

use std::collections::BTreeMap;

use coracle_raft::{Drain, Entry, GroupId, LogIndex};

use crate::core::groups::Groups;
use crate::group::turn::OpenBatch;
use crate::planted::{Bug, planted};

#[derive(Debug, Default)]
pub(super) struct Overlap {
    /// The overlapped writes since the last batch, in the order of their proposals.
    proposals: Vec<(GroupId, LogIndex)>,
}

impl Overlap {
    pub(super) fn note(&mut self, group: GroupId, index: LogIndex) {
        self.proposals.push((group, index));
    }

    /// The list for [`OpenBatch::deferred`].
    pub(super) fn begin_batch(&self, mode: Drain) -> Option<Vec<(GroupId, Entry)>> {
        let count = self.proposals.len();
        (mode == Drain::All && count > 0).then(|| Vec::with_capacity(count))
    }

    /// Appends the deferred entries, after all groups have had their turns.
    pub(super) fn write(&mut self, batch: &mut OpenBatch<'_>, groups: &mut Groups) {
        let Some(mut entries) = batch.deferred.take() else { return };
        batch.count -= entries.len();
        if fits(&entries, batch) || planted(Bug::OverlapLoggedByGroup) {
            append(entries, batch, groups);
        } else {
            let ranks: BTreeMap<_, usize> = self.proposals.iter().copied().zip(0..).collect();
            // Any other entry goes with the next overlapped one of its group, or last.
            entries.sort_by_cached_key(|(group, entry)| {
                let next = ranks.range((*group, entry.index)..).next();
                next.filter(|((of, _), _)| of == group).map_or(usize::MAX, |(_, &rank)| rank)
            });
            append_in_parts(entries, batch, groups);
        }
        self.proposals.clear();
    }
}

fn append_in_parts(
    mut entries: Vec<(GroupId, Entry)>,
    batch: &mut OpenBatch<'_>,
    groups: &mut Groups,
) {
    if fits(&entries, batch) {
        entries.sort_by_key(|&(group, _)| group);
        return append(entries, batch, groups);
    }
    let later = entries.split_off(entries.len() / 2);
    append_in_parts(entries, batch, groups);
    append_in_parts(later, batch, groups);
}

fn fits(entries: &[(GroupId, Entry)], batch: &mut OpenBatch<'_>) -> bool {
    let bytes = entries.iter().map(|(_, entry)| entry.payload.len()).sum();
    entries.len() <= 1 || batch.log.fits_in_one_write(entries.len(), bytes)
}

fn append(entries: Vec<(GroupId, Entry)>, batch: &mut OpenBatch<'_>, groups: &mut Groups) {
    for (group, entry) in entries {
        groups[group].write_entry(entry, batch);
    }
}
