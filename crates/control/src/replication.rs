//! The replication factor, and how many failed nodes a configuration survives.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Configuration;

/// The number of replicas of each shard in computed sets, if there are enough nodes: 3, 5 or 7. An
/// even number would survive no more failures than the odd one below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "usize", into = "usize")]
pub struct ReplicationFactor(usize);

/// A number that is no [`ReplicationFactor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the number of replicas must be 3, 5 or 7")]
pub struct InvalidReplicationFactor;

impl ReplicationFactor {
    /// Survives one failed node. Every cluster starts with it.
    pub const THREE: Self = Self(3);
    /// Survives two failed nodes.
    pub const FIVE: Self = Self(5);
    /// Survives three failed nodes.
    pub const SEVEN: Self = Self(7);

    /// The number of replicas.
    pub const fn get(self) -> usize {
        self.0
    }

    /// Whether this is the default, which an encoded configuration omits.
    pub(crate) fn is_implied(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for ReplicationFactor {
    fn default() -> Self {
        Self::THREE
    }
}

impl TryFrom<usize> for ReplicationFactor {
    type Error = InvalidReplicationFactor;

    fn try_from(count: usize) -> Result<Self, Self::Error> {
        matches!(count, 3 | 5 | 7).then_some(Self(count)).ok_or(InvalidReplicationFactor)
    }
}

impl From<ReplicationFactor> for usize {
    fn from(factor: ReplicationFactor) -> Self {
        factor.0
    }
}

impl fmt::Display for ReplicationFactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// How many more of a group's voters may fail before the healthy ones are no majority; 0 if they
/// are none already.
pub fn may_fail(voters: &[u32], is_healthy: impl Fn(u32) -> bool) -> usize {
    let healthy = voters.iter().filter(|&&id| is_healthy(id)).count();
    healthy.saturating_sub(voters.len() / 2 + 1)
}

impl Configuration {
    /// The number of replicas of each shard, in the order of the shards.
    pub fn replicas_per_shard(&self) -> impl Iterator<Item = usize> {
        (0..self.shards.len() as u32).map(|shard| self.replicas(shard).len())
    }

    /// How many more nodes may fail, whichever they are, before a shard that is in place stops.
    pub fn shards_may_fail(&self, is_healthy: impl Fn(u32) -> bool) -> usize {
        let shards = 0..self.shards.len() as u32;
        shards.map(|shard| may_fail(self.replicas(shard), &is_healthy)).min().unwrap_or(0)
    }

    /// The number of nodes with which the controller survives as many failures as the shards, and
    /// at least one.
    pub(crate) fn controllers_needed(&self) -> usize {
        2 * self.shards_may_fail(|_| true).max(1) + 1
    }
}
