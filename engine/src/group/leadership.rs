//! The leader of a group, as one replica sees it.

use coracle_raft::{NodeId, Term};

/// The leader, as far as this replica knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) term: Term,
    pub(crate) leader: Option<NodeId>,
    /// This replica leads.
    pub(crate) here: bool,
    /// An entry of the term is known to be committed: what earlier ones left is settled.
    pub(crate) is_settled: bool,
}
