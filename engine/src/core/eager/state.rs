//! What a core knows about its eager commits.

use std::collections::VecDeque;

use coracle_raft::{BatchSeq, GroupId};

use crate::core::eager::log_order::LogOrder;
use crate::core::groups::Groups;
use crate::group::turn::OpenBatch;
use crate::{ClusterMap, CoreAddr};

#[derive(Debug, Default)]
pub(in crate::core) struct Eager {
    /// Entries that are proposed now will be appended before any input, and any turn of a group.
    pub(in crate::core) is_collecting: bool,
    /// The log's buffer has entries that no [`Drain::All`](crate::Drain::All) has followed.
    pub(in crate::core) has_unsealed: bool,
    /// This core has the only replica of each shard.
    pub(in crate::core) has_all_shards: bool,
    pub(in crate::core) order: LogOrder,
    /// The batches with unsynced entries, and the bytes of those.
    unsynced: VecDeque<(BatchSeq, usize)>,
    bytes: usize,
}

impl Eager {
    /// Takes a new layout. Returns whether groups are to be asked at all, which replicated clusters
    /// need not pay for.
    pub(in crate::core) fn review(&mut self, map: &ClusterMap, me: CoreAddr) -> bool {
        let mut shards = (0..map.group_count()).map(GroupId::new);
        let is_here = |shard| map.replicas(shard).map(|node| map.replica_at(shard, node)).eq([me]);
        self.has_all_shards = shards.clone().all(is_here);
        shards.any(|shard| map.replicas(shard).count() == 1)
    }

    /// See [`LogOrder::commit`].
    pub(in crate::core) fn commit(&mut self, groups: &mut Groups, batch: &mut OpenBatch<'_>) {
        self.is_collecting = false;
        let Some(bytes) = self.order.commit(groups, batch) else { return };
        let earlier = self.unsynced.pop_back_if(|it| it.0 == batch.number).map_or(0, |it| it.1);
        self.unsynced.push_back((batch.number, earlier + bytes));
        (self.bytes, self.has_unsealed) = (self.bytes + bytes, true);
    }

    pub(in crate::core) fn persisted(&mut self, batch: BatchSeq) {
        while let Some((_, bytes)) = self.unsynced.pop_front_if(|it| it.0 <= batch) {
            self.bytes -= bytes;
        }
    }

    /// The newest batch with unsynced entries; 0 if there are none.
    #[inline]
    pub(in crate::core) fn newest(&self) -> BatchSeq {
        self.unsynced.back().map_or_else(BatchSeq::default, |it| it.0)
    }

    /// Bytes of the unsynced entries.
    pub(in crate::core) const fn bytes(&self) -> usize {
        self.bytes
    }
}
