//! Receives a leader's snapshot, and builds its buckets one after another.
//!
//! A bucket counts as soon as it is whole, and stands in the follower's log. If the follower or the
//! leader ends before the last one has come, the next leader skips the buckets that are here, as
//! long as its log reaches back to the oldest of them.

use ahash::RandomState;
use coracle_raft::{GroupId, LogIndex, LogPosition, NodeId, Raft, SnapshotPiece};

use crate::BucketId;
use crate::group::snapshots::held_buckets::Held;
use crate::group::turn::{Tally, Turn};
use crate::planted::{Bug, planted};
use crate::snapshot::pieces::{Items, Piece, PieceValue, SnapshotBuilder, without_long_values};
use crate::snapshot::state_queue::{Install, Mark};
use crate::store::{Bucket, DropQueue, LogClock, SMALL_VALUE_BYTES, Store};
use crate::values::located::{OldValue, Relocation};
use crate::values::record::ValueRecord;

/// Ticks without progress after which either side gives up a transfer.
pub(super) const TRANSFER_TICKS_MAX: u64 = 400;

/// The snapshot that a follower is receiving.
///
/// Invariant: it stores the pieces of one transfer, in order and once each, and hands out a bucket
/// only when that is whole and matches its digest. [`Tally::arriving_bytes`] includes the memory of
/// the unfinished bucket.
pub(crate) struct SnapshotReceiver {
    group: GroupId,
    hasher: RandomState,
    /// Boxed, because it holds a whole bucket, and each turn prefetches the group.
    incoming: Option<Box<Incoming>>,
    /// The leader has been told what is held here, and no transfer has advanced since.
    has_told_held: bool,
}

/// What has become of a piece.
pub(super) enum Received {
    /// It is out of order or makes no sense, and is not to be acknowledged.
    Ignored,
    /// The leader is to be told about these buckets, and will begin again.
    Declined(Held),
    /// It is stored, now or earlier.
    Piece,
    /// It is stored, and has completed this bucket.
    Bucket(Box<Bucket>),
}

/// A snapshot that is being received.
struct Incoming {
    from: NodeId,
    base: LogPosition,
    next_piece: u64,
    /// The group's log clock at `base`.
    clock: LogClock,
    builder: Option<SnapshotBuilder>,
    /// The memory of its bucket, as [`Tally::arriving_bytes`] has it.
    memory_bytes: usize,
    buckets_done: usize,
    moved_at: u64,
}

impl SnapshotReceiver {
    pub(in crate::group) const fn new(group: GroupId, hasher: RandomState) -> Self {
        Self { group, hasher, incoming: None, has_told_held: false }
    }

    /// Handles a piece, for a replica that has applied the entries up to `applied` to `store`.
    pub(super) fn receive(
        &mut self,
        piece: &SnapshotPiece,
        store: &Store,
        applied: LogIndex,
        turn: &mut Turn<'_, '_>,
    ) -> Received {
        let (now, &SnapshotPiece { from, base, .. }) = (turn.tick, piece);
        let is_same = |it: &Incoming| it.from == from && it.base == base;
        let expected = self.incoming.as_deref().filter(|it| is_same(it)).map(|it| it.next_piece);
        if expected.is_none()
            && let Some(held) = self.held_to_tell(piece.piece == 0, store, applied)
        {
            // What comes now may have the same base as what was under way, and other pieces.
            self.abandon(turn.tally, turn.drops);
            return Received::Declined(held);
        }
        if piece.piece == 0 && expected.is_none_or(|next| next == 0) {
            self.abandon(turn.tally, turn.drops);
            self.incoming = Some(Box::new(Incoming {
                from,
                base,
                next_piece: 0,
                clock: LogClock::default(),
                builder: None,
                memory_bytes: 0,
                buckets_done: 0,
                moved_at: now,
            }));
        }
        let Some(incoming) = self.incoming.as_mut().filter(|it| is_same(it)) else {
            return Received::Ignored;
        };
        incoming.moved_at = now;
        if piece.piece != incoming.next_piece {
            let is_repeated = piece.piece < incoming.next_piece;
            return if is_repeated { Received::Piece } else { Received::Ignored };
        }
        let Some(received) = self.take_piece(piece, store, turn) else {
            // Not a snapshot of this group: wait for a better one.
            self.abandon(turn.tally, turn.drops);
            return Received::Ignored;
        };
        self.has_told_held = false;
        received
    }

    /// Has a stored piece acknowledged once it is durable, and the snapshot installed if it was the
    /// last. A bucket that the piece completed must be in `store` by now.
    pub(super) fn acknowledge(&self, piece: SnapshotPiece, store: &Store, turn: &mut Turn<'_, '_>) {
        let SnapshotPiece { from, base, round, .. } = piece;
        let Some(incoming) = &self.incoming else { return };
        let (group, next_piece) = (self.group, incoming.next_piece);
        turn.state.mark(Mark::Pieces { group, from, base, next_piece, round });
        let is_whole = incoming.buckets_done == store.buckets().len()
            || store.buckets().iter().all(|bucket| bucket.base.index >= base.index);
        if piece.done && (is_whole || takes_one_shard_for_all()) {
            let (clock, membership) = (incoming.clock, piece.membership);
            let install = Install { group, from, base, membership, round, clock };
            turn.state.mark(Mark::Received(install));
        }
    }

    /// Abandons a transfer that has stalled, or whose leader or base no longer counts.
    pub(super) fn tick(&mut self, now: u64, raft: &Raft, tally: &mut Tally, drops: &mut DropQueue) {
        let is_over = |it: &Incoming| {
            raft.leader() != Some(it.from)
                || now - it.moved_at >= TRANSFER_TICKS_MAX
                || !raft.takes_pieces(it.base)
        };
        if self.incoming.as_deref().is_some_and(is_over) {
            self.abandon(tally, drops);
        }
    }

    /// The base of the transfer in progress.
    pub(in crate::group) fn base(&self) -> Option<LogPosition> {
        self.incoming.as_ref().map(|incoming| incoming.base)
    }

    /// Abandons the snapshot that is being received. An incomplete bucket may have many keys to
    /// free.
    pub(in crate::group) fn abandon(&mut self, tally: &mut Tally, drops: &mut DropQueue) {
        tally.arriving_bytes -= self.arriving_bytes();
        if let Some(builder) = self.incoming.take().and_then(|incoming| incoming.builder) {
            builder.end(drops);
        }
    }

    /// Bytes of memory of the bucket that is arriving.
    pub(crate) fn arriving_bytes(&self) -> usize {
        self.incoming.as_ref().map_or(0, |incoming| incoming.memory_bytes)
    }

    /// The number of the bucket that is arriving.
    pub(crate) fn arriving_bucket(&self) -> Option<BucketId> {
        let builder = self.incoming.as_ref()?.builder.as_ref()?;
        Some(builder.begin.bucket)
    }

    /// The bucket that is arriving, if it has this number.
    pub(crate) fn bucket_mut(&mut self, bucket: BucketId) -> Option<&mut Bucket> {
        let builder = self.incoming.as_mut()?.builder.as_mut()?;
        (builder.begin.bucket == bucket).then(|| builder.bucket_mut())
    }

    /// The oldest segment with a value of the bucket that is arriving: no index refers to it yet.
    pub(crate) fn oldest_segment(&self) -> Option<u64> {
        let builder = self.incoming.as_ref()?.builder.as_ref()?;
        builder.bucket().live().oldest()
    }

    /// The buckets to tell a leader about, which sends an unknown transfer from its beginning or
    /// not. It is told once for each transfer that has brought something, or it would never end.
    fn held_to_tell(&mut self, begins: bool, store: &Store, applied: LogIndex) -> Option<Held> {
        if self.has_told_held {
            return None;
        }
        let ahead = store.buckets().iter().filter(|bucket| bucket.base.index > applied);
        let buckets: Vec<_> = ahead.map(|bucket| (bucket.id, bucket.base)).collect();
        self.has_told_held = !begins || !buckets.is_empty();
        self.has_told_held.then_some(Held { group: self.group, buckets })
    }

    /// Stores the piece that is next in turn; `None` if it makes no sense.
    fn take_piece(
        &mut self,
        piece: &SnapshotPiece,
        store: &Store,
        turn: &mut Turn<'_, '_>,
    ) -> Option<Received> {
        let incoming = self.incoming.as_mut()?;
        let (mut record, mut received) = (piece.payload.clone(), Received::Piece);
        match Piece::parse(piece.payload.bytes()).ok()? {
            Piece::Begin(begin) => {
                let ours =
                    store.index_of(begin.bucket).is_some() && begin.at.index >= incoming.base.index;
                if !ours || incoming.builder.is_some() {
                    return None;
                }
                if incoming.next_piece == 0 {
                    let held =
                        store.buckets().iter().map(|bucket| (bucket.base, bucket.base_clock));
                    let mut clocks = held.chain([(begin.at, begin.clock)]);
                    incoming.clock = clocks.find(|(at, _)| *at == incoming.base)?.1;
                }
                let blank = Bucket::new(begin.bucket, turn.map, self.hasher.clone());
                incoming.builder = Some(SnapshotBuilder::new(begin, blank));
                turn.state.begin_bucket(self.group, begin.bucket.0);
            }
            Piece::Items { bucket, index, items } => {
                let builder = incoming.builder.as_mut()?;
                if !is_of(builder, bucket, index) {
                    return None;
                }
                self.take_items(bucket, items, turn)?;
                record = without_long_values(bucket, index, items).ok()?;
            }
            Piece::Tables { bucket, index, bytes } => {
                let builder = incoming.builder.as_mut().filter(|it| is_of(it, bucket, index))?;
                builder.add_tables(bytes).ok()?;
            }
            Piece::End { bucket, index, digest } => {
                let builder = incoming.builder.take_if(|it| is_of(it, bucket, index))?;
                let arrived = builder.finish(digest, turn.drops).ok()?;
                incoming.buckets_done += 1;
                turn.state.end_bucket(self.group, bucket.0, index);
                received = Received::Bucket(Box::new(arrived));
            }
            Piece::Base { .. } | Piece::Standing(_) | Piece::Skipped(_) | Piece::Split(_) => {
                return None;
            }
        }
        let incoming = self.incoming.as_mut()?;
        incoming.next_piece += 1;
        turn.tally.arriving_bytes -= incoming.memory_bytes;
        incoming.memory_bytes =
            incoming.builder.as_ref().map_or(0, |it| it.bucket().totals().memory);
        turn.tally.arriving_bytes += incoming.memory_bytes;
        turn.state.push(self.group, record);
        Some(received)
    }

    /// Puts items into the arriving bucket. Long values stay in memory until they have a location.
    fn take_items(
        &mut self,
        bucket: BucketId,
        mut items: Items<'_>,
        turn: &mut Turn<'_, '_>,
    ) -> Option<()> {
        let builder = self.incoming.as_mut()?.builder.as_mut()?;
        while let Some(item) = items.next().ok()? {
            builder.add_inline(&item).ok()?;
            if let PieceValue::Here(value) = item.value
                && value.len() > SMALL_VALUE_BYTES
            {
                let (key, version, checksum) = (item.key, item.version, item.checksum);
                let payload = ValueRecord { bucket, checksum, version, key, value }.encode();
                builder.bucket_mut().note_on_its_way(key);
                let (from, key) = (OldValue::Memory(version), key.into());
                let relocation = Relocation { group: self.group, bucket, key, from };
                turn.state.push_value(relocation, payload);
            }
        }
        Some(())
    }
}

fn is_of(builder: &SnapshotBuilder, bucket: BucketId, index: LogIndex) -> bool {
    builder.begin.bucket == bucket && builder.begin.at.index == index
}

/// A planted bug, which shows only without the checks of both the core and the receiver.
pub(crate) fn takes_one_shard_for_all() -> bool {
    planted(Bug::WholeReplicaTakesShard)
}
