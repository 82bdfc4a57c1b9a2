//! An estimate of the memory that workers can free by draining their queues.

use crate::store::collection::{Collection, Kind};

/// A list is long above either size. Workers have short lists of their own, and a queue may hold
/// only the ids of large jobs.
const SHORT_LIST_BYTES_MAX: usize = 64 << 10;
const SHORT_LIST_LEN_MAX: usize = 256;
/// Elements up to this mean length may be such ids.
const ID_BYTES_MAX: usize = 128;

/// Sums over collections: the memory of long lists, the possible ids in them, the number of hashes,
/// and the memory of those.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backlog(pub(crate) [usize; 4]);

impl Backlog {
    /// That of a collection whose key takes `memory` bytes in all.
    #[inline]
    pub(super) fn of(rows: &Collection, memory: usize) -> Self {
        Self(match rows.kind() {
            Kind::Hash => [0, 0, 1, memory],
            _ if !is_long_list(rows) => [0; 4],
            _ if rows.bytes() <= ID_BYTES_MAX * rows.len() => [memory, rows.len(), 0, 0],
            _ => [memory, 0, 0, 0],
        })
    }

    /// Updates a sum, one of whose terms has changed.
    #[inline]
    pub(crate) fn exchange(&mut self, before: Self, after: Self) {
        self.0 = std::array::from_fn(|at| {
            self.0[at].wrapping_sub(before.0[at]).wrapping_add(after.0[at])
        });
    }

    /// The estimate for one of so many nodes. As in RQ, each id stands for a hash, unless the
    /// cluster has far fewer hashes than that.
    pub(crate) fn bytes(self, nodes: usize) -> usize {
        let [list_bytes, ids, hashes, hash_bytes] = self.0;
        let jobs = if ids <= 2 * nodes * hashes { ids.min(hashes) } else { 0 };
        list_bytes + jobs * (hash_bytes / hashes.max(1))
    }
}

#[inline]
pub(crate) fn is_long_list(rows: &Collection) -> bool {
    rows.kind() == Kind::List
        && (rows.len() > SHORT_LIST_LEN_MAX || rows.bytes() > SHORT_LIST_BYTES_MAX)
}
