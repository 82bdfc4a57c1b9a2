//! Whether a core starts with a whole group (`docs/internals/split.md`).
//!
//! Until checkpoints hold the new groups, their buckets come from the sections and the log of the
//! whole one. The core then starts whole, and repeats the split.

use coracle_raft::{GroupId, HardState, LogIndex, LogPosition};

use crate::BucketId;
use crate::recovery::Recovery;
use crate::recovery::group::GroupRecovery;

/// Checkpoint files that a core keeps.
pub(crate) const CHECKPOINTS_KEPT: u8 = 2;

impl Recovery {
    /// Whether the core starts with a whole layout. Complete once all records are in.
    pub(crate) fn starts_whole(&self) -> bool {
        let is_configured = self.map.grouping().has_whole_groups();
        let Some(parent) = self.map.parent_on(self.addr) else {
            return is_configured && self.groups.keys().all(|&id| id == self.map.controller());
        };
        let mut children = self.map.children_of(parent);
        match self.split_at() {
            Some(split) => {
                let has_entry = self.groups.get(&parent).and_then(|it| it.term_of(split.index))
                    == Some(split.term);
                let is_needed = children.any(|child| self.needs_parent(child, split));
                has_entry && is_needed && self.has_whole_group(parent)
            }
            None if children.any(|child| self.groups.contains_key(&child)) => false,
            None => {
                let has_children = self.map.children_of(parent).next().is_some();
                is_configured || (has_children && self.has_whole_group(parent))
            }
        }
    }

    /// The entry at which this core has founded the new groups, while the log still tells.
    pub(crate) fn split_at(&self) -> Option<LogPosition> {
        self.groups.get(&self.map.parent_on(self.addr)?)?.split_at
    }

    /// The checkpoints that are still to be written before both kept ones hold the new groups.
    pub(crate) fn checkpoints_owed(&self) -> u8 {
        let children = self.groups.iter().filter(|(id, _)| self.map.parent_of(**id).is_some());
        let sections = children.flat_map(|(_, group)| group.buckets.values());
        let held = sections.map(|it| [it.newer_file, it.older_file].iter().flatten().count()).max();
        self.split_at().map_or(0, |_| CHECKPOINTS_KEPT - held.unwrap_or(0) as u8)
    }

    /// Whether the split is still to found the replica of a group. All records of one come behind
    /// that of the split, so a mark of damage means nothing without that.
    pub(super) fn is_unborn(&self, id: GroupId) -> bool {
        let may_have_begun = self.begun(id).is_some() || self.damaged.contains_key(&id);
        // A node with other cores gets no shard before the split.
        let is_unlike = self.map.was_founded_whole() && self.map.parent_on(self.addr).is_none();
        (self.map.parent_of(id).is_some() || (is_unlike && id != self.map.controller()))
            && !(may_have_begun && self.split_at().is_some())
            && self.starts_whole()
    }

    /// Whether a bucket is in a section or snapshot of the group that has got it in the split.
    pub(super) fn is_with_child(&self, bucket: BucketId) -> bool {
        let shard = self.map.group_of(bucket);
        let child = self.groups.get(&shard).filter(|_| self.map.parent_of(shard).is_some());
        child.is_some_and(|it| it.buckets.contains_key(&bucket))
    }

    /// The buckets for which a group needs a snapshot of its own.
    pub(super) fn needed_buckets(&self, id: GroupId, is_whole: bool) -> Vec<BucketId> {
        let is_lent = |bucket| {
            let shard = self.map.group_of(bucket);
            self.is_with_child(bucket) && self.is_sound(shard)
        };
        let base = self.groups.get(&id).map(|it| it.base);
        let children = self.map.children_of(id).filter(|_| is_whole);
        let others = children.flat_map(|it| self.map.buckets_of(it)).map(BucketId);
        let own = self.map.buckets_of(id).map(BucketId);
        match self.map.parent_of(id) {
            Some(_) if is_whole && base.is_some() && base == self.split_at() => Vec::new(),
            _ => own.chain(others.filter(|&it| !is_lent(it))).collect(),
        }
    }

    fn begun(&self, child: GroupId) -> Option<&GroupRecovery> {
        self.groups.get(&child).filter(|it| it.hard_state != HardState::default())
    }

    /// Whether the records of a group will be used, if the core starts whole.
    fn is_sound(&self, id: GroupId) -> bool {
        let is_void = |it: &GroupRecovery| {
            it.hard_state == HardState::FORGOTTEN
                || it.is_tombstone()
                || self.contradiction(id, it, true).is_some()
        };
        !self.damaged.contains_key(&id) && !self.groups.get(&id).is_some_and(is_void)
    }

    fn needs_parent(&self, child: GroupId, split: LogPosition) -> bool {
        let count = self.map.buckets_of(child).count();
        !self.damaged.contains_key(&child)
            && self.begun(child).is_none_or(|it| it.base == split && it.buckets.len() < count)
    }

    fn has_whole_group(&self, parent: GroupId) -> bool {
        let is_blank = self
            .groups
            .get(&parent)
            .is_none_or(|it| it.hard_state == HardState::default() && it.last == LogIndex::ZERO);
        self.absence(parent).is_none()
            && self.is_sound(parent)
            && !(is_blank && self.is_replacement)
    }
}
