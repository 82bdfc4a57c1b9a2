//! The plan of a transaction: the keys that it needs of each shard.

use std::collections::BTreeMap;

use coracle_raft::GroupId;

use crate::command::Command;
use crate::sorted::SortedMap;
use crate::{ClusterMap, Reply, SlotId};

/// Keys of one command: it is executed in one turn of its core.
const KEYS_MAX: usize = 100_000;

/// How much of a key is fetched. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    Metadata,
    Value,
    Rows,
}

/// The keys that a command has in one shard.
#[derive(Debug)]
pub(super) struct ShardKeys {
    pub(super) group: GroupId,
    /// Without duplicates.
    pub(super) keys: Vec<Box<[u8]>>,
    /// The number of leading `keys` whose values are needed.
    pub(super) with_values: usize,
    /// The rows of the collections among those are needed too.
    pub(super) with_rows: bool,
    /// It is fetched from this node's replica, because a collection was too large to be sent.
    pub(super) is_local: bool,
}

impl ShardKeys {
    const fn new(group: GroupId, keys: Vec<Box<[u8]>>) -> Self {
        Self { group, keys, with_values: 0, with_rows: false, is_local: false }
    }

    /// A slot to address the shard by.
    pub(super) fn slot(&self) -> SlotId {
        SlotId::of_key(&self.keys[0])
    }
}

#[derive(Debug)]
pub(super) struct Plan {
    /// By ascending number, the order in which locks may be waited for.
    pub(super) shards: Vec<ShardKeys>,
    /// Neither reply nor changes depend on what the keys hold, so nothing is fetched.
    pub(super) is_blind: bool,
    /// It may give a key the time to live that it, or another one, had before.
    pub(super) may_carry_expiry: bool,
}

impl Plan {
    /// The error is the reply to the client.
    pub(super) fn of(command: &Command, map: &ClusterMap) -> Result<Self, Reply> {
        let view = command.view();
        let mut keys: BTreeMap<&[u8], Need> = BTreeMap::new();
        for step in view.steps() {
            let need = match () {
                () if step.needs_rows() => Need::Rows,
                () if step.needs_values() => Need::Value,
                () => Need::Metadata,
            };
            for key in step.keys() {
                keys.entry(key).and_modify(|most| *most = need.max(*most)).or_insert(need);
                if keys.len() > KEYS_MAX {
                    return Err(Reply::Error(format!(
                        "ERR a script, or a command or transaction on several buckets, may have \
                         {KEYS_MAX} keys; split it"
                    )));
                }
            }
        }
        let mut shards = SortedMap::new();
        let (with_values, others): (Vec<_>, Vec<_>) =
            keys.into_iter().partition(|key| key.1 >= Need::Value);
        for (key, need) in with_values.into_iter().chain(others) {
            let group = map.group_of_slot(SlotId::of_key(key));
            let shard = shards.get_or_insert_with(group, || ShardKeys::new(group, Vec::new()));
            shard.keys.push(key.into());
            shard.with_values += usize::from(need >= Need::Value);
            shard.with_rows |= need == Need::Rows;
        }
        let shards = shards.into_iter().map(|(_, shard)| shard).collect();
        let may_carry_expiry = view.needs_coordinator() && view.may_write();
        Ok(Self { shards, is_blind: view.steps().all(|step| step.is_blind()), may_carry_expiry })
    }

    /// The plan of a transaction that locks one key, and reads none.
    pub(super) fn of_lock(key: &[u8], map: &ClusterMap) -> Self {
        let group = map.group_of_slot(SlotId::of_key(key));
        let shard = ShardKeys::new(group, vec![key.into()]);
        Self { shards: vec![shard], is_blind: true, may_carry_expiry: false }
    }
}
