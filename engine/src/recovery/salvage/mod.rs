//! Gets the keys out of the directories of stopped nodes (`docs/internals/salvage.md`).
//!
//! In: a [`Recovery`] of each core of each directory, and single records of their logs. Out: all
//! keys, and a [`Report`] of what may be missing.
//!
//! Contract: for one core number after the other, [`Salvage::add`] all directories, call
//! [`Salvage::extract`], and [`Salvage::repair`] while values are lacking. Then
//! [`Salvage::finish`]. If the directories have different numbers of cores, the *parts* of
//! [`Salvage::new`] stand in for the cores.
//!
//! Not here: files (`backup`).

mod history;
mod logs;
mod replay;
mod report;
mod shard;
mod split;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use coracle_control::Grouping;
use coracle_raft::GroupId;

use self::history::History;
pub use self::logs::ReadRecord;
use self::report::TRANSACTIONS_MAX;
pub use self::report::{Doubt, Reason, Report, Shard, Transaction};
pub use self::shard::TakeRecord;
use self::shard::{Candidates, Origin};
use self::split::Parent;
use crate::recovery::Recovery;
use crate::{ClusterMap, CoreId};

/// The state of a salvage between its steps.
pub struct Salvage {
    map: ClusterMap,
    part_count: u16,
    candidates: BTreeMap<GroupId, Candidates>,
    parents: BTreeMap<GroupId, Parent>,
    shards: BTreeMap<GroupId, shard::Shard>,
    history: History,
}

impl Salvage {
    /// Begins a salvage in which shard `s` belongs to part `s % part_count`. In each directory, one
    /// core must have all shards of a part.
    pub fn new(part_count: u16, map: ClusterMap) -> Self {
        let (candidates, parents, shards, history) = Default::default();
        Self { map: Self::layout(map), part_count, candidates, parents, shards, history }
    }

    /// The layout whose groups are salvaged. Once a split is asked for, it may have happened.
    pub fn layout(map: ClusterMap) -> ClusterMap {
        let is_whole = map.grouping() == Grouping::Whole;
        map.grouped(is_whole)
    }

    /// Takes the replicas of one part of a directory. Of snapshots it keeps only those that are
    /// better than the ones so far. The parts of a log around a hole come as two recoveries.
    pub fn add(&mut self, part: CoreId, directory: usize, mut recovery: Recovery) {
        let origin = Origin { directory, is_whole: self.map.is_whole() || recovery.starts_whole() };
        let children = Vec::from_iter(self.shards_of(part).filter(|_| !self.map.is_whole()));
        let parents = BTreeSet::from_iter(children.iter().filter_map(|&it| self.map.parent_of(it)));
        for id in parents {
            let Some((replica, _, trust)) = shard::judge(id, origin, &recovery) else { continue };
            let log = recovery.groups.get_mut(&id).expect("it was judged");
            let has_others = log.split_at.is_some() || origin.is_whole;
            self.parents.entry(id).or_default().replicas.extend(has_others.then_some(replica));
            for (bucket, found) in std::mem::take(&mut log.buckets) {
                match self.map.group_of(bucket) {
                    shard if shard == id => _ = log.buckets.insert(bucket, found),
                    shard if children.contains(&shard) => {
                        let candidates = self.candidates.entry(shard).or_default();
                        candidates.add_bucket(trust, directory, found.bucket);
                    }
                    _ => {}
                }
            }
        }
        // The new groups are judged by the records of the whole one, so that is taken out last.
        for id in Vec::from_iter(self.shards_of(part)).into_iter().rev() {
            // A group that has split is judged by its own buckets.
            let is_whole = self.map.is_whole() || self.map.parent_of(id).is_some();
            let origin = Origin { is_whole, ..origin };
            self.candidates.entry(id).or_default().add(id, origin, &mut recovery);
        }
    }

    /// Gives out the keys of the shards of a core, except for those that transactions have locked.
    ///
    /// # Errors
    /// The first error of `take`.
    pub fn extract<E>(
        &mut self,
        core: CoreId,
        read: &mut ReadRecord<'_>,
        take: &mut TakeRecord<'_, E>,
    ) -> Result<(), E> {
        for id in self.shards_of(core) {
            let mut found = self.candidates.remove(&id).unwrap_or_default();
            if let Some(parent) = self.map.parent_of(id).and_then(|it| self.parents.get_mut(&it)) {
                found.add_parent(parent, self.map.buckets_of(id).count(), read);
            }
            let shard =
                shard::Shard::extract((id, &self.map), found, &mut self.history, read, take);
            self.shards.insert(id, shard?);
        }
        self.parents.clear();
        Ok(())
    }

    /// Whether keys of a core were left out, because their values are unreadable.
    pub fn lacks_values(&self, core: CoreId) -> bool {
        let mut shards = self.shards_of(core).filter_map(|id| self.shards.get(&id));
        shards.any(shard::Shard::lacks_values)
    }

    /// Gives out those of these keys that are readable in one directory.
    ///
    /// # Errors
    /// The first error of `take`.
    pub fn repair<E>(
        &mut self,
        directory: usize,
        mut recovery: Recovery,
        read: &mut ReadRecord<'_>,
        take: &mut TakeRecord<'_, E>,
    ) -> Result<(), E> {
        let mut shards = self.shards.values_mut();
        shards.try_for_each(|shard| shard.repair((directory, &self.map), &mut recovery, read, take))
    }

    /// Decides the open transactions, and gives out their keys.
    ///
    /// # Errors
    /// The first error of `take`.
    ///
    /// # Panics
    /// If a core has not been extracted.
    pub fn finish<E>(self, take: &mut TakeRecord<'_, E>) -> Result<Report, E> {
        assert_eq!(self.shards.len(), self.map.group_count() as usize, "all cores are extracted");
        let open: BTreeSet<_> = self.shards.values().flat_map(shard::Shard::open).collect();
        let coverage = self.shards.values().map(|shard| shard.coverage).collect();
        let (mut report, mut sure) = (Report::default(), Vec::new());
        for transaction in self.history.judge(&self.map, coverage, &open) {
            let is_doubted = !transaction.doubted.is_empty();
            report.open_count += u64::from(transaction.was_open);
            report.doubted_count += u64::from(is_doubted);
            let list = if is_doubted { &mut report.transactions } else { &mut sure };
            list.extend((list.len() < TRANSACTIONS_MAX).then_some(transaction));
        }
        report.transactions.append(&mut sure);
        report.transactions.truncate(TRANSACTIONS_MAX);
        for (id, shard) in self.shards {
            let is_doubted = !shard.coverage.is_complete && self.map.replicas(id).count() == 1;
            report.doubted_shards.extend(is_doubted.then_some(id));
            report.shards.push(shard.finish((&self.history, &self.map), take)?);
        }
        Ok(report)
    }

    fn shards_of(&self, part: CoreId) -> impl Iterator<Item = GroupId> + use<> {
        (part.0.into()..self.map.group_count()).step_by(self.part_count.into()).map(GroupId::new)
    }
}
