//! Sorts keys by shard.

use std::hash::BuildHasherDefault;

use ahash::AHasher;
use coracle_raft::GroupId;
use indexmap::IndexMap;

use crate::command::Command;
use crate::core::context::Context;
use crate::core::outages::has_leader;
use crate::execute::fetch::Need;
use crate::sorted::SortedMap;
use crate::{ClusterMap, SlotId};

/// Keys in the order in which they were added, each with the most that is needed of it.
#[derive(Debug, Default)]
pub(super) struct Plan<'a>(IndexMap<&'a [u8], Need, BuildHasherDefault<AHasher>>);

/// The keys of a plan in one shard.
#[derive(Debug)]
pub(super) struct ShardKeys {
    pub(super) group: GroupId,
    /// Without duplicates, and at least one.
    pub(super) keys: Vec<Box<[u8]>>,
    /// The number of leading `keys` of which more than the metadata is needed.
    pub(super) with_values: usize,
    /// The most that is needed of those.
    pub(super) need: Need,
}

impl ShardKeys {
    /// A slot to address the shard by.
    pub(super) fn slot(&self) -> SlotId {
        SlotId::of_key(&self.keys[0])
    }
}

impl<'a> Plan<'a> {
    pub(super) fn with_capacity(key_count: usize) -> Self {
        Self(IndexMap::with_capacity_and_hasher(key_count, BuildHasherDefault::new()))
    }

    pub(super) fn add(&mut self, key: &'a [u8], need: Need) {
        self.0.entry(key).and_modify(|most| *most = need.max(*most)).or_insert(need);
    }

    /// Adds the keys that a command declares.
    pub(super) fn add_declared(&mut self, command: &'a Command) {
        for step in command.view().steps() {
            let need = Need::of(&step);
            step.keys().for_each(|key| self.add(key, need));
        }
    }

    pub(super) fn add_all(&mut self, keys: impl IntoIterator<Item = &'a Box<[u8]>>) {
        keys.into_iter().for_each(|key| self.add(key, Need::Metadata));
    }

    /// Adds keys that a script may do without, unless it would have to wait for an election.
    pub(super) fn add_expected(&mut self, keys: &'a [(Box<[u8]>, Need)], ctx: &Context) {
        let is_served = |key: &[u8]| has_leader(ctx, ctx.config.map.group_of_key(key));
        keys.iter().filter(|it| is_served(&it.0)).for_each(|(key, need)| self.add(key, *need));
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// By ascending number, the order in which locks may be waited for.
    pub(super) fn into_shards(self, map: &ClusterMap) -> Vec<ShardKeys> {
        let mut shards = SortedMap::new();
        let those = |has_value| self.0.iter().filter(move |it| (*it.1 >= Need::Value) == has_value);
        let share = self.len() / map.group_count() as usize;
        for (&key, &need) in those(true).chain(those(false)) {
            let group = map.group_of_key(key);
            let new = || ShardKeys { group, keys: Vec::with_capacity(share), with_values: 0, need };
            let shard = shards.get_or_insert_with(group, new);
            shard.keys.push(key.into());
            shard.with_values += usize::from(need >= Need::Value);
            shard.need = shard.need.max(need);
        }
        shards.into_iter().map(|(_, shard)| shard).collect()
    }
}
