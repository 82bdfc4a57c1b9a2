//! The forwarded writes that a leader must not append any more (`docs/internals/forwarding.md`).

use coracle_raft::Term;

use crate::sorted::SortedMap;

/// For each sender, the number below which this leader appends none of its writes any more.
#[derive(Debug, Default)]
pub(super) struct Fences {
    /// Writes are bound to a term, so the fences of earlier terms are not needed.
    pub(super) term: Term,
    pub(super) below: SortedMap<u64, u64>,
}
