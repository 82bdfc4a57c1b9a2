//! The replicas that a core starts with.

use std::sync::Arc;

use ahash::RandomState;
use coracle_raft::Raft;

use crate::CoreConfig;
use crate::core::cluster::replicas::Absent;
use crate::core::cluster::split::state::Split;
use crate::core::groups::Groups;
use crate::group::Group;
use crate::recovery::Recovery;
use crate::snapshot::state_queue::StateQueue;
use crate::store::{DropQueue, Store};

/// All that a core makes of its recovered groups.
pub(super) struct Replicas {
    pub(super) groups: Groups,
    pub(super) absent: Absent,
    pub(super) state: StateQueue,
    pub(super) split: Split,
    /// See [`Recovery::checkpoints_owed`].
    pub(super) checkpoints_owed: u8,
}

impl Replicas {
    /// Also gives `config` the grouping that the log has.
    pub(super) fn new(
        config: &mut CoreConfig,
        recovery: &mut Recovery,
        hasher: &RandomState,
    ) -> Self {
        let (is_whole, damaged) = (recovery.starts_whole(), recovery.damaged());
        let shards = (*config.map).clone().grouped(false);
        if is_whole != config.map.is_whole() {
            config.map = Arc::new(shards.clone().grouped(is_whole));
        }
        let (map, split_at) = (&config.map, recovery.split_at());
        let checkpoints_owed = if is_whole { 0 } else { recovery.checkpoints_owed() };
        let (mut groups, mut absent) = (Groups::new(map.shard_count() + 1), Absent::default());
        let (mut state, mut split) = (StateQueue::default(), Split::default());
        split.is_repeated = is_whole && split_at.is_some();
        let found = shards.groups_for(config.addr).map(|id| (id, recovery.absence(id)));
        for (id, absence) in found.collect::<Vec<_>>() {
            if let Some(absence) = absence {
                absent.insert(id, absence);
                continue;
            }
            let parent = map.parent_of(id).filter(|_| is_whole);
            let of = if parent.is_some() { &shards } else { map };
            let (log, mut found) = recovery.take((id, of), damaged.contains_key(&id), hasher);
            if let Some(parent) = parent {
                // There they are ahead of the log, and their values count as live.
                let (drops, empty) = (&mut DropQueue::default(), Store::new(id, of, hasher));
                let own = found.store.exchange_buckets(empty);
                groups.change(parent, |parent| {
                    let own = own.into_iter().filter(|it| it.base.index.get() > 0);
                    own.for_each(|bucket| parent.store.replace_bucket(bucket, drops));
                });
                split.waiting.insert(id, (log, found));
                continue;
            }
            state.keep_base(id, log.base, &log.membership);
            let mut group = Group::new(id, Raft::new(config.raft(id), log), found, hasher.clone());
            let is_parent = map.parent_on(config.addr) == Some(id) && group.raft.remembers();
            group.compaction.set_shared(is_parent && (split.is_repeated || checkpoints_owed > 0));
            groups.insert(group);
        }
        Self { groups, absent, state, split, checkpoints_owed }
    }
}
