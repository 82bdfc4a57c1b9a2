//! The delegations of one queue that are not answered.
//!
//! Another core may return any suffix of one, so the later commands of its connections wait for it.
//! Those of other connections need not.

use smallvec::SmallVec;

use crate::core::coordinator::batching::Connection;
use crate::core::coordinator::queued::Queued;
use crate::planted::{Bug, planted};

/// Beyond so many, commands collect for a larger one.
const DELEGATIONS_MAX: usize = 4;

/// In ascending order. The tries of blocked commands have none, and keep their order too.
type Connections = SmallVec<[Option<Connection>; 2]>;

#[derive(Debug, Default)]
pub(super) struct InFlight {
    /// Each with the id of its attempt.
    delegations: Vec<(u64, Connections)>,
    /// The next batch is not delegated, and would conflict with them.
    pub(super) is_draining: bool,
}

impl InFlight {
    pub(super) const fn is_empty(&self) -> bool {
        self.delegations.is_empty()
    }

    /// Whether no further one may begin.
    pub(super) const fn is_closed(&self) -> bool {
        self.is_draining || self.delegations.len() >= DELEGATIONS_MAX
    }

    /// Whether an earlier command of the same connection is in one.
    #[inline]
    pub(super) fn holds_up(&self, command: &Queued) -> bool {
        self.delegations.iter().any(|(_, all)| all.binary_search(&command.client()).is_ok())
            && !planted(Bug::SecondDelegationOvertakes)
    }

    pub(super) fn add(&mut self, attempt: u64, batch: &[Box<Queued>]) {
        let mut connections: Connections = batch.iter().map(|it| it.client()).collect();
        connections.dedup();
        connections.sort_unstable();
        self.delegations.push((attempt, connections));
    }

    pub(super) fn remove(&mut self, attempt: u64) {
        self.delegations.retain(|(id, _)| *id != attempt);
        self.is_draining &= !self.is_empty();
    }
}
