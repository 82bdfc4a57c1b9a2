//! Sorts keys by shard.

use std::collections::BTreeMap;

use coracle_raft::GroupId;

use crate::command::Command;
use crate::core::context::Context;
use crate::core::outages::has_leader;
use crate::execute::fetch::Need;
use crate::sorted::SortedMap;
use crate::{ClusterMap, SlotId};

/// Keys, each with the most that is needed of it.
#[derive(Debug, Default)]
pub(super) struct Plan<'a>(BTreeMap<&'a [u8], Need>);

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
        let (with_values, others): (Vec<_>, Vec<_>) =
            self.0.into_iter().partition(|key| key.1 >= Need::Value);
        for (key, need) in with_values.into_iter().chain(others) {
            let group = map.group_of_key(key);
            let new = || ShardKeys { group, keys: Vec::new(), with_values: 0, need };
            let shard = shards.get_or_insert_with(group, new);
            shard.keys.push(key.into());
            shard.with_values += usize::from(need >= Need::Value);
            shard.need = shard.need.max(need);
        }
        shards.into_iter().map(|(_, shard)| shard).collect()
    }
}
