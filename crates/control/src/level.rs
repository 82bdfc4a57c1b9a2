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
    /// The level of 0.5.0, and the lowest one that this version works at. A configuration of a
    /// lower level is *outdated*: it is of an earlier release, and the controller replaces it.
    pub const OLDEST: Self = Self(7);
    /// The level of 0.6.0.
    pub const V8: Self = Self(8);
    /// The level of this version.
    pub const NEWEST: Self = Self::V8;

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
        Self(1)
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
