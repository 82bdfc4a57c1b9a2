//! Crash recovery: rebuilds the state of every group from checkpoints and the log.

mod group;
mod incarnation;
pub mod inspect;
mod reserved_keys;
pub mod salvage;
pub(crate) mod split;

use std::collections::{BTreeMap, VecDeque};

use ahash::RandomState;
use coracle_raft::{
    GroupId, HardState, Incarnation, LogIndex, LogLocation, LogPosition, Record, Recovered, Term,
};

pub use self::reserved_keys::ReservedKeys;
use crate::group::GroupState;
use crate::group::split::Whole;
use crate::planted::{Bug, planted};
use crate::recovery::group::{Found, GroupRecovery};
use crate::snapshot::section;
use crate::snapshot::section::About;
use crate::snapshot::state_queue::{BucketSnapshot, BucketSnapshots};
use crate::sorted::SortedMap;
use crate::store::{Bucket, DropQueue, Store};
use crate::{BucketId, ClusterMap, CoreAddr};

/// Newest entries kept in memory at the start, over all groups of the core: as much as consensus
/// keeps while it runs.
const TAIL_BYTES_TOTAL: usize = 32 << 20;
/// And at least this much for each.
const TAIL_BYTES_MIN: usize = 256 << 10;

/// The reason why a core has no replica of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    /// It was removed in this term, or has never had one: then the term is 0.
    Since(Term),
    /// It may have had one on a disk that is lost.
    InDoubt,
    /// The group is the controller, which this node founds once all nodes support it. A disk that
    /// is lost may have done so already.
    Unfounded { is_in_doubt: bool },
}

/// Collects checkpoints and then the records of one core's log, in their order, for
/// [`crate::Core::new`].
pub struct Recovery {
    /// Never whole, because only the records tell whether the core has split.
    map: ClusterMap,
    addr: CoreAddr,
    groups: SortedMap<GroupId, GroupRecovery>,
    damaged: BTreeMap<GroupId, String>,
    tail_bytes_max: usize,
    /// Entries that start closer to the end of the log are kept in memory.
    tail_from_bytes: u64,
    hasher: RandomState,
    ignored: u64,
    /// The oldest segment that each checkpoint file refers to, by the number of the file.
    files: SortedMap<u64, u64>,
    /// Bytes of the rows of collections in the sections that are used.
    collection_bytes: u64,
    newest_number: u64,
    newest_segment: u64,
    /// The last segment of the log, if the driver has said so.
    last_segment: u64,
    is_replacement: bool,
    /// See [`Self::on_old_copy`].
    is_old_copy: bool,
}

impl Recovery {
    /// Keeps only such entries in memory as start within the last `bytes` of the log. Default: 32
    /// MiB.
    #[must_use]
    pub const fn with_tail_of(mut self, bytes: u64) -> Self {
        self.tail_from_bytes = bytes;
        self
    }

    /// Marks the disk as the replacement of a lost one: groups of which it knows nothing are not
    /// new. They take part once other replicas have told them what they need.
    #[must_use]
    pub const fn on_replacement(mut self, is_replacement: bool) -> Self {
        self.is_replacement = is_replacement;
        self
    }

    /// Seeds the hash tables of the keys that it reads from now on. With a seed that clients can
    /// know, such as the default, they can choose keys that collide.
    #[must_use]
    pub const fn with_seed(mut self, seed: u64) -> Self {
        self.hasher = RandomState::with_seeds(seed, 0x5EED, seed.rotate_left(32), 4);
        self
    }

    /// An empty recovery, as for a new disk.
    pub fn new(map: ClusterMap, addr: CoreAddr) -> Self {
        let count = map.groups_on(addr).count().max(1);
        let tail_bytes_max = (TAIL_BYTES_TOTAL / count).max(TAIL_BYTES_MIN);
        let hasher = RandomState::with_seeds(1, 2, 3, 4);
        Self {
            map: map.grouped(false),
            addr,
            groups: SortedMap::new(),
            damaged: BTreeMap::new(),
            tail_bytes_max,
            tail_from_bytes: TAIL_BYTES_TOTAL as u64,
            hasher,
            ignored: 0,
            files: SortedMap::new(),
            collection_bytes: 0,
            newest_number: 0,
            newest_segment: 0,
            last_segment: 0,
            is_replacement: false,
            is_old_copy: false,
        }
    }

    /// Takes a section of checkpoint file `file`, before all records of the log. Sections of the
    /// newest file come first; of those of older ones only what they are about is looked at, unless
    /// the newer one is missing. Calls `progress` every few megabytes, so that the caller can
    /// release the pages of a mapped file.
    pub fn section(&mut self, file: u64, bytes: &[u8], progress: &dyn Fn()) {
        let understood = self.read_section(file, bytes, progress).is_some();
        self.ignored += u64::from(!understood);
    }

    fn read_section(&mut self, file: u64, bytes: &[u8], progress: &dyn Fn()) -> Option<()> {
        let About { group: id, bucket, at, clock, values_from } = section::about(bytes).ok()?;
        if !self.hosts(id) || !self.map.may_have_had(id, bucket) {
            return None;
        }
        // It would take as much memory again as the newer one.
        let is_superseded = self.map.group_of(bucket) != id && self.is_with_child(bucket);
        let snapshot = BucketSnapshot { index: at.index, received: None };
        let newer = self.groups.get_mut(&id).and_then(|group| {
            group.had_log |= at.term > Term::default();
            group.buckets.get_mut(&bucket)
        });
        if let Some(newer) = newer {
            (newer.snapshots.older, newer.older_file) = (snapshot, Some(file));
        } else if !is_superseded {
            let mut content = Bucket::new(bucket, &self.map, self.hasher.clone());
            section::decode(bytes, &mut content, progress).ok()?;
            (content.base, content.base_clock) = (at, clock);
            self.collection_bytes += content.totals().collections as u64;
            // Until an older file is read the log must give what came before.
            let snapshots = BucketSnapshots { newer: snapshot, ..BucketSnapshots::default() };
            let map = &self.map;
            let group = self.groups.get_or_insert_with(id, || GroupRecovery::new(id, map));
            let found =
                Found { bucket: content, snapshots, newer_file: Some(file), older_file: None };
            group.buckets.insert(bucket, found);
        }
        let oldest = self.files.get_or_insert_with(file, || values_from);
        *oldest = values_from.min(*oldest);
        Some(())
    }

    /// Takes the incarnation of a group's replica, after all sections and before its records.
    /// Sections of earlier incarnations are dropped.
    pub fn incarnation(&mut self, id: GroupId, incarnation: Incarnation) {
        if !planted(Bug::CheckpointNumbersRestart) {
            self.taken_numbers(incarnation.get().saturating_sub(1).into());
        }
        if self.hosts(id) && incarnation != Incarnation::ZERO {
            let group = self.groups.get_or_insert_with(id, || GroupRecovery::new(id, &self.map));
            group.set_incarnation(incarnation);
        }
    }

    /// The sections that replicas start from or keep as fallbacks, each with the number of its
    /// file. Complete after [`Self::log_ends_in`].
    pub fn sections_in_use(&self) -> impl Iterator<Item = (u64, GroupId, BucketId)> {
        let present = self.groups.iter().filter(|(id, _)| self.absence(**id).is_none());
        present.flat_map(|(&id, group)| {
            group.buckets.values().flat_map(move |found| {
                let files = found.newer_file.into_iter().chain(found.older_file);
                files.map(move |file| (file, id, found.bucket.id))
            })
        })
    }

    fn hosts(&self, group: GroupId) -> bool {
        group <= self.map.controller()
            && self.map.replica_at(group, self.addr.node) == self.addr
            && (self.map.number() > 0 || self.is_desired(group))
    }

    fn is_desired(&self, group: GroupId) -> bool {
        self.map.replicas(group).any(|node| node == self.addr.node)
    }

    /// Why a group gets no replica at the start; `None` if it gets one.
    pub(crate) fn absence(&self, id: GroupId) -> Option<Absence> {
        let (is_marked, can_move) = (self.damaged.contains_key(&id), self.map.number() > 0);
        let is_in_doubt = is_marked || self.is_replacement;
        if self.is_unborn(id) {
            return Some(if is_in_doubt {
                Absence::InDoubt
            } else {
                Absence::Since(Term::default())
            });
        }
        // Only the split founds the other groups of a core. An empty replica has missed that.
        let is_founder =
            self.map.first_membership(id).has(self.addr.node) && self.map.parent_of(id).is_none();
        if let Some(found) = self.groups.get(&id).filter(|it| is_founder || !it.is_blank()) {
            let is_removed = can_move && !is_marked && found.is_tombstone();
            return is_removed.then_some(Absence::Since(found.hard_state.term));
        }
        if is_founder {
            (id == self.map.controller() && !can_move).then_some(Absence::Unfounded { is_in_doubt })
        } else if is_in_doubt {
            (!can_move).then_some(Absence::InDoubt)
        } else {
            Some(Absence::Since(Term::default()))
        }
    }

    /// The number of the newest checkpoint file, and the oldest segments that the kept ones refer
    /// to, older file first.
    pub(crate) fn checkpoints(&self) -> (u64, VecDeque<u64>) {
        let newest = self.files.keys().next_back().copied().unwrap_or(0).max(self.newest_number);
        (newest, self.files.values().copied().collect())
    }

    /// Bytes of the rows of collections in the newest checkpoint, or in what replaces its damaged
    /// sections.
    pub(crate) const fn collection_bytes(&self) -> u64 {
        self.collection_bytes
    }

    /// Reserves the numbers of checkpoint files up to `newest`, readable or not.
    pub const fn taken_numbers(&mut self, newest: u64) {
        if newest > self.newest_number {
            self.newest_number = newest;
        }
    }

    /// Records that the log ends in this segment, also if nothing of it is left to be handed over.
    /// Comes after all records.
    pub fn log_ends_in(&mut self, segment: u64) {
        self.last_segment = segment;
        let is_lost = self.is_log_lost();
        for group in self.groups.values_mut() {
            group.had_log |= is_lost;
            group.drop_doubtful_sections();
        }
    }

    /// Says whether the files are an old copy. A salvage uses them, but does not count on them to
    /// have all that their node has acknowledged.
    #[must_use]
    pub const fn on_old_copy(mut self, is_old_copy: bool) -> Self {
        self.is_old_copy = is_old_copy;
        self
    }

    fn is_log_lost(&self) -> bool {
        // A checkpoint names a segment, unless it was written before the core's first record.
        self.last_segment == 0 && self.files.values().any(|&values_from| values_from > 0)
    }

    /// If checkpoints show that the last files of the log are missing, marks all groups as damaged:
    /// any of them may have had records there. Returns whether they do. Comes after
    /// [`Self::log_ends_in`].
    pub fn distrust_short_log(&mut self) -> bool {
        let (damaged, last) = (self.damaged(), self.last_segment.max(self.newest_segment));
        let shows_it = self.groups.iter().any(|(id, group)| {
            // Damage within the log makes a group's records end early too.
            let is_unexplained = damaged.contains_key(id) && !self.damaged.contains_key(id);
            is_unexplained && group.missing_log_files(self.addr.node, last).is_some()
        });
        let is_short = shows_it || self.is_log_lost();
        for id in self.map.groups_for(self.addr).filter(|id| is_short && !damaged.contains_key(id))
        {
            self.mark_damaged(id, "files of the log are missing");
        }
        is_short
    }

    /// The newest segment with a record.
    pub(crate) const fn newest_segment(&self) -> u64 {
        self.newest_segment
    }

    /// The next record of the log is a command or a value, without its content: the entry that the
    /// command is, and how many bytes of log follow its start. Returns whether that is enough.
    ///
    /// Commands are kept in memory if they are among the newest; values matter inside of snapshots
    /// only.
    pub fn brief(
        &mut self,
        location: LogLocation,
        group: GroupId,
        position: Option<LogPosition>,
        bytes_behind: u64,
    ) -> bool {
        let found = self.groups.get_mut(&group);
        match (position, found) {
            (_, None) => return false,
            (Some(_), _) if bytes_behind <= self.tail_from_bytes => return false,
            (None, Some(group)) if !group.builder.is_empty() => return false,
            (Some(position), Some(group)) => group.passed_over(location, position),
            (None, Some(_)) => {}
        }
        self.newest_segment = self.newest_segment.max(location.segment());
        true
    }

    /// The next record of the log was a command or an empty entry, and its content is lost: the
    /// entry that it was, and a location in the part of the log that held it. The group takes part
    /// as if the entry were on disk only; whoever needs it finds that it cannot be loaded, and
    /// fetches it. No value is looked for at that location.
    pub fn lost(&mut self, location: LogLocation, group: GroupId, position: LogPosition) {
        self.newest_segment = self.newest_segment.max(location.segment());
        if !self.hosts(group) {
            self.ignored += 1;
            return;
        }
        let map = &self.map;
        let found = self.groups.get_or_insert_with(group, || GroupRecovery::new(group, map));
        found.passed_over(location, position);
    }

    /// Takes the next record of the log.
    pub fn record(&mut self, location: LogLocation, record: Record) {
        self.newest_segment = self.newest_segment.max(location.segment());
        let id = record.group();
        if !self.hosts(id) {
            self.ignored += 1;
            return;
        }
        let map = &self.map;
        let group = self.groups.get_or_insert_with(id, || GroupRecovery::new(id, map));
        match record {
            Record::Entry { entry, .. } => group.entry(location, entry, self.tail_bytes_max),
            // The log hands out nothing that a reset has voided.
            Record::HardState { hard_state, .. } | Record::Reset { hard_state, .. } => {
                group.set_hard_state(hard_state);
            }
            Record::State { payload, .. } => {
                let understood = group.state(payload.bytes(), &self.map, id, &self.hasher);
                self.ignored += u64::from(!understood);
            }
            Record::Value { payload, .. } => {
                if !group.builder.is_empty() {
                    group.apart.push(location, payload);
                }
            }
            Record::Purge { base, .. } => group.purge(base),
        }
    }

    /// Records that belong to no group of this core or contradict those before them.
    pub const fn ignored(&self) -> u64 {
        self.ignored
    }

    /// Marks a group whose log could not be read in full: it may have lost a vote or an
    /// acknowledged entry.
    pub fn mark_damaged(&mut self, group: GroupId, why: impl Into<String>) {
        self.damaged.entry(group).or_insert_with(|| why.into());
    }

    /// Groups that may have forgotten what they promised, and why: those marked, and those whose
    /// records do not add up. Complete once all records are in. [`crate::Core`] has them rebuilt
    /// from other replicas, and uses nothing of what is left of them here.
    pub fn damaged(&self) -> BTreeMap<GroupId, String> {
        let mut damaged = self.damaged.clone();
        let is_whole = self.starts_whole();
        for (&id, group) in self.groups.iter() {
            if let Some(why) = self.contradiction(id, group, is_whole) {
                damaged.entry(id).or_insert(why);
            }
        }
        damaged.retain(|&id, _| self.hosts(id) && self.absence(id).is_none());
        damaged
    }

    fn contradiction(&self, id: GroupId, group: &GroupRecovery, is_whole: bool) -> Option<String> {
        let last_segment = self.last_segment.max(self.newest_segment);
        group.contradiction(self.needed_buckets(id, is_whole), self.addr.node, last_segment)
    }

    /// Takes the recovered state of one group of `map`, or its initial state. Nothing is used of
    /// one that `is_damaged`.
    pub(crate) fn take(
        &mut self,
        (id, map): (GroupId, &ClusterMap),
        is_damaged: bool,
        hasher: &RandomState,
    ) -> (Recovered, GroupState) {
        let found = self.groups.remove(&id);
        let has_forgotten = match found.as_ref().map_or(HardState::default(), |it| it.hard_state) {
            _ if is_damaged => true,
            hard_state if hard_state == HardState::default() => self.is_replacement,
            hard_state => hard_state == HardState::FORGOTTEN,
        };
        let has_data =
            |it: &GroupRecovery| !it.buckets.is_empty() || it.has_state || it.last.get() > 0;
        let has_remains = self.is_desired(id) || found.as_ref().is_some_and(has_data);
        let found = found.filter(|_| !has_forgotten);
        let mut group = found.unwrap_or_else(|| GroupRecovery::new(id, &self.map));
        group.drop_doubtful_sections();
        let mut store = Store::new(id, map, hasher);
        group.buckets.retain(|&bucket, _| store.index_of(bucket).is_some());
        let filled_to = Some(group.filled_to.unwrap_or(LogIndex::ZERO));
        let whole = (map.is_whole() && id < map.controller() && map.parent_of(id).is_none())
            .then_some(Whole::filled_to(filled_to));
        if group.buckets.len() == store.buckets().len() {
            let oldest = group.buckets.values().min_by_key(|found| found.bucket.base.index);
            store.set_clock(oldest.map_or_else(Default::default, |found| found.bucket.base_clock));
        }
        let (commit, applied) = (group.commit(), group.applied(store.buckets().len()));
        let mut snapshots = vec![BucketSnapshots::default(); store.buckets().len()];
        for (id, found) in group.buckets {
            if let Some(bucket_index) = store.index_of(id) {
                snapshots[bucket_index] = found.snapshots;
            }
            // There was nothing before.
            store.replace_bucket(found.bucket, &mut DropQueue::default());
        }
        let recovered = Recovered {
            has_forgotten,
            hard_state: group.hard_state,
            base: group.base,
            membership: group.base_membership,
            runs: group.runs,
            last: group.last,
            commit,
            applied,
            tail: group.tail.into(),
            memberships: group.memberships,
        };
        let (entry_locations, consistency) = (group.entry_locations, group.consistency);
        (
            recovered,
            GroupState {
                store,
                entry_locations,
                snapshots,
                is_void: has_forgotten,
                has_remains,
                consistency,
                skipped: group.skipped,
                whole,
            },
        )
    }
}

#[cfg(test)]
mod tests;
