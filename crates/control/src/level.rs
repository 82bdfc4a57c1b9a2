//! Feature levels: the version gate for rolling upgrades.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The log entries, messages and fields of configurations that a version understands.
///
/// Each node reports its level. The controller stores the lowest one in the configuration, and
/// nothing of a higher level is used before that. The stored level never falls, and nodes below it
/// are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FeatureLevel(u16);

impl FeatureLevel {
    /// The first release: strings on a fixed cluster, which has no configuration.
    pub const V0: Self = Self(0);
    /// Configurations, moves, log time, sessions, transactions over shards, and commands on bits.
    pub const V1: Self = Self(1);
    /// Configurations state their level, and a replica stops at a log entry that it does not
    /// understand.
    pub const V2: Self = Self(2);
    /// Collections, and databases other than 0.
    pub const V3: Self = Self(3);
    /// Blocking commands, pub/sub, sessions of cores, and batches of coordinated commands.
    pub const V4: Self = Self(4);
    /// A follower confirms its reads in one exchange with its leader. Configurations state a
    /// replication factor.
    pub const V5: Self = Self(5);
    /// Replicas have incarnations, followers report that their memory is full, and each node has
    /// its own number of cores.
    pub const V6: Self = Self(6);
    /// Nodes agree on the masters that Sentinels name, and holds count their deliveries.
    pub const V7: Self = Self(7);
    /// The level of this version.
    pub const NEWEST: Self = Self::V7;

    /// The level with this number, which may be one of a later version.
    pub const fn new(number: u16) -> Self {
        Self(number)
    }

    /// The level's number.
    pub const fn get(self) -> u16 {
        self.0
    }

    /// Whether this is the default level, which an encoded configuration omits.
    pub(crate) fn is_implied(&self) -> bool {
        *self == Self::default()
    }
}

/// The level of a configuration that states none.
impl Default for FeatureLevel {
    fn default() -> Self {
        Self::V1
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
