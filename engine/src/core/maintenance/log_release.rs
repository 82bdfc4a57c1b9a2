//! What a core needs of its log, and what can be forgotten: entries that all buckets and followers
//! have, values that nothing refers to, and state that later records replace.

use coracle_raft::{BatchSeq, GroupId, LogIndex};

use crate::core::context::Context;
use crate::snapshot::state_queue::{BucketSnapshot, Install, Mark};
use crate::{BucketId, DiskSpace};

impl Context {
    /// The oldest segment with a value that the index refers to.
    pub(in crate::core) fn oldest_value(&self) -> Option<u64> {
        let find = || self.groups.iter().filter_map(|group| group.store.oldest_live()).min();
        self.memos.oldest_value.get(&self.groups, find)
    }

    /// The oldest segment with a value that the index refers to, or will once it is applied. Never
    /// goes back.
    pub(super) fn oldest_needed(&self) -> u64 {
        let find = || self.groups.iter().filter_map(crate::group::Group::oldest_pending).min();
        let pending = self.memos.oldest_pending.get(&self.groups, find).into_iter();
        pending.chain(self.oldest_value()).min().unwrap_or(self.newest_segment)
    }

    /// Says which state records of a group are needed no more.
    pub(super) fn release_state(&mut self, id: GroupId) {
        if let Some(needed) = self.groups[id].release_state(&self.state, self.next_batch) {
            self.released.push((id, needed));
        }
    }

    /// Takes note of durable state records.
    pub(in crate::core) fn state_persisted(&mut self, batch: BatchSeq) {
        while let Some(mark) = self.state.durable(batch) {
            match mark {
                Mark::Begin { .. } => {}
                Mark::Base { group } => self.release_state(group),
                Mark::Bucket { group, bucket, index, first_batch } => {
                    self.bucket_durable(group, bucket, index, first_batch);
                }
                Mark::Pieces { group, from, base, next_piece, round } => {
                    if let Some(here) = self.groups.get_mut(group) {
                        here.raft.snapshot_piece_persisted(from, base, next_piece, round);
                        self.groups.mark(group);
                    }
                }
                Mark::Received(install) => {
                    // Cutting the log must be durable before the leader counts on it.
                    let group = self.groups.get(install.group);
                    if group.is_some_and(|group| group.raft.takes_snapshot(install.base)) {
                        self.state.push_base(install.group, install.base, &install.membership);
                        self.state.mark(Mark::Install(install));
                    } else {
                        self.install(install);
                    }
                }
                Mark::Install(install) => self.install(install),
                Mark::Standing { group, is_well, batch } => {
                    if let Some(group) = self.groups.get_mut(group) {
                        group.consistency_state_persisted(batch, is_well);
                    }
                }
            }
        }
    }

    /// A bucket that came from another replica is durable.
    fn bucket_durable(&mut self, id: GroupId, bucket: u16, index: LogIndex, first: BatchSeq) {
        let Some(group) = self.groups.get_mut(id) else { return };
        let Some(at) = group.store.index_of(BucketId(bucket)) else { return };
        if group.bucket_received(at, BucketSnapshot { index, received: Some(first) }) {
            self.compact(id);
        }
    }

    /// Forgets the part of a group's log that neither its buckets nor its followers need.
    pub(super) fn compact(&mut self, id: GroupId) {
        // A follower that does not keep up can have a snapshot; space cannot wait for it.
        let config = (self.space == DiskSpace::Ample).then_some(&self.config);
        if self.groups[id].compact(config, &mut self.state) {
            self.groups.mark(id);
        }
    }

    fn install(&mut self, install: Install) {
        let Install { group: id, from, base, membership, round, clock } = install;
        if !self.groups.contains(id) {
            return;
        }
        let (out, tally) = (&mut self.out, &mut self.tally);
        self.counters.snapshots_installed += self.groups.change(id, |group| {
            let is_installed = group.raft.snapshot_installed(from, base, membership, round);
            if is_installed {
                group.installed(base, clock, out, tally);
            } else {
                group.note_purged(base.index);
            }
            u64::from(is_installed)
        });
        self.groups.mark(id);
    }

    /// Bytes of values in the log that the index refers to, their records included.
    pub(in crate::core) fn live_bytes(&self) -> u64 {
        let add_up = || self.groups.iter().map(|group| group.store.live_bytes()).sum();
        self.memos.live_bytes.get(&self.groups, add_up)
    }
}
