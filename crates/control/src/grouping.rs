//! Whether the shards of a cluster share their Raft groups (`docs/internals/split.md`).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::Configuration;

/// How shards form Raft groups. It only ever moves down this list, from the second on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Grouping {
    /// Each shard has been a group since the first start.
    #[default]
    Founded,
    /// The shards of each core are one group, which has the number of the first of them.
    Whole,
    /// The whole groups are to split. No shard moves before they have.
    Splitting,
    /// Each shard is a group, since the split.
    Split,
}

impl Grouping {
    /// Whether groups may still be whole.
    pub const fn has_whole_groups(self) -> bool {
        matches!(self, Self::Whole | Self::Splitting)
    }

    /// The word for it, as in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Founded => "founded",
            Self::Whole => "whole",
            Self::Splitting => "splitting",
            Self::Split => "split",
        }
    }

    pub(crate) fn is_implied(&self) -> bool {
        *self == Self::Founded
    }
}

impl Configuration {
    /// The number of Raft groups with keys. They are numbered from 0.
    pub fn group_count(&self) -> u32 {
        if self.grouping.has_whole_groups() { self.cores.into() } else { self.shards.len() as u32 }
    }

    /// The group of a shard.
    pub fn group_of(&self, shard: u32) -> u32 {
        shard % self.group_count().max(1)
    }

    /// The nodes to which the leaders of a group's shards are pinned.
    pub fn pinned_leaders_of(&self, group: u32) -> BTreeSet<u32> {
        let pins = self.leader_pins.iter().flatten();
        pins.filter(|(shard, _)| self.group_of(**shard) == group).map(|(_, pin)| pin.node).collect()
    }

    /// Asks for the split if whole groups cannot be placed as this configuration wants.
    #[must_use]
    pub fn split_if_needed(mut self) -> Self {
        if self.grouping == Grouping::Whole && !self.suits_whole_groups() {
            self.grouping = Grouping::Splitting;
        }
        self
    }

    /// The next configuration, for when all groups have split.
    #[must_use]
    pub fn after_split(&self) -> Self {
        Self { number: self.number + 1, grouping: Grouping::Split, ..self.clone() }
    }

    /// A split leaves each bucket on its core, so whole groups stay on nodes like the founders.
    fn suits_whole_groups(&self) -> bool {
        let nodes = self.replicas(0);
        (0..self.shards.len() as u32).all(|shard| self.replicas(shard) == nodes)
            && nodes.iter().all(|&id| self.cores_of(id) == self.cores)
            && (0..self.group_count()).all(|group| self.pinned_leaders_of(group).len() <= 1)
    }
}
