//! Connects a group's [`sender`] and [`receiver`] of snapshots to its Raft state and its store.

pub(crate) mod held_buckets;
pub(crate) mod receiver;
pub(super) mod sender;

use std::mem;

use coracle_raft::{LogPosition, SnapshotPiece};

use crate::CoreConfig;
use crate::api::peer::PeerMessage;
use crate::group::Group;
use crate::group::snapshots::receiver::Received;
use crate::group::snapshots::sender::{SnapshotSender, Source};
use crate::group::turn::{Tally, Turn};
use crate::store::{Bucket, DropQueue};

impl Group {
    /// Handles what Raft has to say about snapshots, and resumes the transfers that can advance.
    pub(super) fn transfer_snapshots(&mut self, turn: &mut Turn<'_, '_>) {
        let (sender, mut source) = self.sender_and_source();
        for to in mem::take(&mut turn.ready.snapshots_wanted) {
            sender.begin(to, &mut source, turn);
        }
        for ack in mem::take(&mut turn.ready.snapshot_acks) {
            sender.acknowledged(ack, &mut source, turn);
        }
        for piece in mem::take(&mut turn.ready.snapshot_pieces) {
            self.snapshot_piece(piece, turn);
        }
        let (sender, mut source) = self.sender_and_source();
        sender.resume(&mut source, turn);
    }

    /// Resends unacknowledged pieces, and drops transfers that are no longer wanted.
    pub(crate) fn tick_snapshots(
        &mut self,
        now: u64,
        config: &CoreConfig,
        tally: &mut Tally,
        drops: &mut DropQueue,
    ) {
        self.receiver.tick(now, &self.raft, tally, drops);
        self.forget_caught_up(config);
        for (to, base) in self.sender.tick(now, &mut self.raft, &mut self.store, drops) {
            let behind = self.applied().since(base);
            self.compaction.retention().snapshot_ended(to, behind);
        }
    }

    /// Whether a follower waits for a bucket of which this leader needs a snapshot itself.
    pub(crate) fn holds_up_snapshot(&self) -> bool {
        self.sender.next_buckets().any(|bucket| self.blocked.snapshot_needed(bucket).is_some())
    }

    /// Ends a snapshot that has arrived and is not installed. The next may have the same base.
    pub(crate) fn snapshot_declined(
        &mut self,
        base: LogPosition,
        tally: &mut Tally,
        drops: &mut DropQueue,
    ) {
        self.compaction.note_purged(base.index);
        if self.receiver.base() == Some(base) {
            self.receiver.abandon(tally, drops);
        }
    }

    fn sender_and_source(&mut self) -> (&mut SnapshotSender, Source<'_>) {
        let Self { sender, raft, store, backlog, blocked, checks, .. } = self;
        (sender, Source { raft, store, applied: backlog.applied(), blocked, checks })
    }

    fn snapshot_piece(&mut self, piece: SnapshotPiece, turn: &mut Turn<'_, '_>) {
        match self.receiver.receive(&piece, &self.store, self.applied(), turn) {
            Received::Ignored => return,
            Received::Declined(held) => {
                let leader = turn.map.replica_at(self.id, piece.from);
                return turn.effects.sends.push((leader, PeerMessage::BucketsHeld(held.encode())));
            }
            Received::Piece => {}
            Received::Bucket(bucket) => self.take_bucket(*bucket, turn),
        }
        self.receiver.acknowledge(piece, &self.store, turn);
    }

    /// A bucket is complete. It may be used at once: entries up to its index are skipped for it.
    fn take_bucket(&mut self, mut arrived: Bucket, turn: &mut Turn<'_, '_>) {
        let Some(bucket_index) = self.store.index_of(arrived.id) else { return };
        let index = arrived.base.index;
        let is_repair = self.blocked.snapshot_needed(bucket_index).is_some_and(|it| it <= index);
        let is_useful = index > self.applied() || is_repair;
        if !is_useful || self.store.buckets()[bucket_index].base.index > index {
            return arrived.flush(turn.drops);
        }
        self.store.replace_bucket(arrived, turn.drops);
        self.journal.skip_to(index);
        self.blocked.forget_missing(bucket_index);
        turn.tally.values_repaired += u64::from(is_repair);
        if index > self.applied() {
            self.drop_line(bucket_index, turn.out, turn.tally);
        } else {
            // Its line may hold later entries than the snapshot.
            self.unblock(bucket_index, None);
        }
    }
}

#[cfg(test)]
mod tests;
