//! An estimate of the memory that workers can free by draining their queues.

use crate::store::collection::{Collection, Kind};

/// A list is long above either size. Workers have short lists of their own, and a queue may hold
/// only the ids of large jobs.
const SHORT_LIST_BYTES_MAX: usize = 64 << 10;
const SHORT_LIST_LEN_MAX: usize = 256;
/// Elements up to this mean length may be such ids.
const ID_BYTES_MAX: usize = 128;

/// The jobs that wait in queues. If they take much of a node's memory, it keeps a reserve for their
/// workers.
///
/// Sums over collections: the memory of long lists, the possible ids in them, the number of hashes,
/// and the memory of those.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog(pub(crate) [usize; 4]);

impl Backlog {
    /// That of a collection whose key takes `memory` bytes in all.
    #[inline]
    pub(super) fn of(rows: &Collection, memory: usize) -> Self {
        match rows.kind() {
            Kind::Hash => Self::of_hash(memory),
            Kind::List => Self::of_list(rows.len(), rows.bytes(), memory),
            _ => Self::default(),
        }
    }

    /// That of a hash whose key takes `memory` bytes in all.
    #[inline]
    pub const fn of_hash(memory: usize) -> Self {
        Self([0, 0, 1, memory])
    }

    /// That of a list of `len` elements with `bytes`, whose key takes `memory` bytes in all.
    #[inline]
    pub const fn of_list(len: usize, bytes: usize, memory: usize) -> Self {
        Self(match is_long(len, bytes) {
            false => [0; 4],
            true if bytes <= ID_BYTES_MAX * len => [memory, len, 0, 0],
            true => [memory, 0, 0, 0],
        })
    }

    /// Updates a sum, one of whose terms has changed.
    #[inline]
    pub fn exchange(&mut self, before: Self, after: Self) {
        self.0 = std::array::from_fn(|at| {
            self.0[at].wrapping_sub(before.0[at]).wrapping_add(after.0[at])
        });
    }

    /// The estimate for one of so many nodes. As in RQ, each id stands for a hash, unless the
    /// cluster has far fewer hashes than that.
    pub fn bytes(self, nodes: usize) -> usize {
        let [list_bytes, ids, hashes, hash_bytes] = self.0;
        let jobs = if ids <= 2 * nodes * hashes { ids.min(hashes) } else { 0 };
        list_bytes + jobs * (hash_bytes / hashes.max(1))
    }
}

#[inline]
pub(crate) fn is_long_list(rows: &Collection) -> bool {
    rows.kind() == Kind::List && is_long(rows.len(), rows.bytes())
}

#[inline]
const fn is_long(len: usize, bytes: usize) -> bool {
    len > SHORT_LIST_LEN_MAX || bytes > SHORT_LIST_BYTES_MAX
}
