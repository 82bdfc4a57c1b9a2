//! Defragmentation: moves all keys and rows of a core to new allocations.
//!
//! After scattered deletes each page of the allocator keeps a few blocks, and its free ones serve
//! only data of the same size. The copies fill one page after the other, so the others become free.

use coracle_raft::GroupId;

use crate::core::Core;
use crate::store::Reallocation;

/// A pass over the data of a core. It changes no content, and commands may run between its steps.
#[derive(Debug, Default)]
pub struct Defragmentation {
    group: u32,
    /// The index of a bucket in the group.
    bucket: usize,
    within: Reallocation,
}

impl Defragmentation {
    /// Moves a few hundred keys, or one leaf of a collection. Returns whether there may be more.
    pub fn step(&mut self, core: &mut Core) -> bool {
        let id = GroupId::new(self.group);
        if id >= core.ctx.config.map.controller() {
            return false;
        }
        match core.ctx.groups.get_mut(id).filter(|it| self.bucket < it.store.buckets().len()) {
            Some(group) => {
                if !group.store.change(self.bucket, |bucket| bucket.reallocate(&mut self.within)) {
                    (self.bucket, self.within) = (self.bucket + 1, Reallocation::default());
                }
            }
            None => *self = Self { group: self.group + 1, ..Self::default() },
        }
        true
    }
}
