//! Snapshot transfer to a follower that needs compacted entries: bucket by bucket, with a window of
//! a few pieces ahead of the follower's disk, and rate-limited by the client load
//! ([`crate::snapshot::pace`]).

use std::collections::VecDeque;

use coracle_raft::{LogLocation, LogPosition, NodeId, Payload, SnapshotAck, SnapshotPiece};

use crate::group::Group;
use crate::group::turn::{Tally, Turn, ValueWait, Waiter};
use crate::planted::{Bug, planted};
use crate::snapshot::pieces::{
    Items, PIECE_BYTES, Piece, PieceValue, SnapshotBuilder, SnapshotReader, without_long_values,
};
use crate::snapshot::state_queue::{Install, Mark};
use crate::sorted::SortedSet;
use crate::store::{Bucket, DropQueue, LogClock, Part, SMALL_VALUE_BYTES, Store};
use crate::values::located::{OldValue, Relocation, Wanted};
use crate::values::record::ValueRecord;
use crate::{BucketId, CoreConfig, FeatureLevel};

/// Pieces sent ahead of the follower's acknowledgement.
const WINDOW_PIECES: usize = 4;
/// Ticks without an acknowledgement after which pieces are sent again.
const RESEND_TICKS: u64 = 40;
/// Ticks without a piece after which a snapshot is given up by its receiver.
const INCOMING_TICKS_MAX: u64 = 400;
/// Ticks without an acknowledgement after which a snapshot is begun again from where the group is
/// then: until it ends, the log behind it is kept, and its receiver may be gone for days.
const OUTGOING_TICKS_MAX: u64 = INCOMING_TICKS_MAX;

/// A snapshot that is being sent to one follower.
pub(crate) struct Outgoing {
    /// What the follower's log will start after. Buckets may be read later than this: the
    /// entries up to where a bucket was read are then skipped for it.
    pub(super) base: LogPosition,
    /// Indexes of buckets that the follower holds.
    held: SortedSet<usize>,
    /// Buckets not begun yet start here, but for those.
    next_bucket: usize,
    reader: Option<SnapshotReader>,
    next_piece: u64,
    pub(super) sent_bytes: u64,
    /// Sent and not acknowledged.
    window: VecDeque<(u64, bool, Payload)>,
    complete: bool,
    /// Values of the next piece that are being read.
    reading: usize,
    /// It must begin again: a value could not be read, or the follower cannot go on with it.
    failed: bool,
    /// What the follower holds then.
    holds: Vec<(BucketId, LogPosition)>,
    acked_at: u64,
    moved_at: u64,
}

impl Outgoing {
    /// The oldest segment that it still refers to.
    pub(crate) fn oldest_segment(&self) -> Option<u64> {
        self.reader.as_ref().and_then(SnapshotReader::oldest_segment)
    }

    /// It is not wanted any more.
    fn end(&mut self, store: &mut Store, drops: &mut DropQueue) {
        let Some(reader) = self.reader.take() else { return };
        if let Some(bucket_index) = store.index_of(reader.begin.bucket) {
            store.change(bucket_index, |bucket| reader.end(bucket, drops));
        }
    }
}

/// A snapshot that is being received.
pub(crate) struct Incoming {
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

impl Group {
    /// Starts or starts again to send a snapshot to a follower.
    pub(crate) fn send_snapshot(&mut self, to: NodeId, turn: &mut Turn<'_, '_>) {
        let index = self.applied();
        let Some(term) =
            self.raft.term_of(index).filter(|_| !self.is_ahead() && !self.checks.is_diverged())
        else {
            return;
        };
        let holds = self.outgoing.remove(&to).map(|mut before| {
            before.end(&mut self.store, turn.drops);
            before.holds
        });
        let (base, held) = self
            .usable(holds.unwrap_or_default())
            .unwrap_or((LogPosition { term, index }, SortedSet::new()));
        turn.tally.buckets_spared += held.len() as u64;
        let outgoing = Outgoing {
            base,
            next_bucket: next_bucket(&held, 0),
            held,
            reader: None,
            next_piece: 0,
            sent_bytes: 0,
            window: VecDeque::new(),
            complete: false,
            reading: 0,
            failed: false,
            holds: Vec::new(),
            acked_at: turn.tick,
            moved_at: turn.tick,
        };
        self.outgoing.insert(to, outgoing);
        self.fill_window(to, turn);
    }

    /// Handles a follower's acknowledgement of durable pieces.
    pub(crate) fn snapshot_acked(&mut self, ack: SnapshotAck, turn: &mut Turn<'_, '_>) {
        let Some(outgoing) = self.outgoing.get_mut(&ack.from) else { return };
        if outgoing.base != ack.base {
            return;
        }
        while outgoing.window.pop_front_if(|(piece, ..)| *piece < ack.next_piece).is_some() {
            (outgoing.moved_at, outgoing.acked_at) = (turn.tick, turn.tick);
        }
        self.fill_window(ack.from, turn);
    }

    /// Takes a value that was read for a snapshot.
    pub(crate) fn snapshot_value(&mut self, to: NodeId, location: LogLocation, payload: Payload) {
        let Some(outgoing) = self.outgoing.get_mut(&to) else { return };
        if let Some(reader) = &mut outgoing.reader {
            reader.fetched(location, payload);
        }
        self.snapshot_value_done(to);
    }

    /// Takes a value for a snapshot from another replica; `old` is where it could not be read.
    pub(crate) fn snapshot_value_repaired(&mut self, to: NodeId, old: &Wanted, value: &[u8]) {
        let Some(outgoing) = self.outgoing.get_mut(&to) else { return };
        if let Some(reader) = &mut outgoing.reader {
            reader.repaired(&old.key, old.located, value);
        }
        self.snapshot_value_done(to);
    }

    /// Restarts a snapshot from the current state, because one of its values cannot be read.
    pub(crate) fn snapshot_value_failed(&mut self, to: NodeId) {
        if let Some(outgoing) = self.outgoing.get_mut(&to) {
            outgoing.failed = true;
            self.snapshot_value_done(to);
        }
    }

    /// Handles the list of buckets held by a follower that cannot continue its snapshot.
    pub(crate) fn snapshot_interrupted(&mut self, to: NodeId, holds: Vec<(BucketId, LogPosition)>) {
        if let Some(outgoing) = self.outgoing.get_mut(&to) {
            (outgoing.failed, outgoing.holds) = (true, holds);
            self.resumable_snapshots.push(to);
        }
    }

    fn snapshot_value_done(&mut self, to: NodeId) {
        let Some(outgoing) = self.outgoing.get_mut(&to) else { return };
        outgoing.reading = outgoing.reading.saturating_sub(1);
        if outgoing.reading == 0 {
            self.resumable_snapshots.push(to);
        }
    }

    /// Goes on with the snapshots whose values have come.
    pub(crate) fn resume_snapshots(&mut self, turn: &mut Turn<'_, '_>) {
        for to in std::mem::take(&mut self.resumable_snapshots) {
            match self.outgoing.get(&to) {
                Some(outgoing) if outgoing.failed => self.send_snapshot(to, turn),
                Some(_) => self.fill_window(to, turn),
                None => {}
            }
        }
    }

    /// Resends unacknowledged pieces, and drops transfers that are no longer wanted.
    pub(crate) fn tick_snapshots(
        &mut self,
        now: u64,
        config: &CoreConfig,
        tally: &mut Tally,
        drops: &mut DropQueue,
    ) {
        let (leader, ticks) = (self.raft.leader(), INCOMING_TICKS_MAX);
        let is_over = |i: &Incoming| {
            leader != Some(i.from) || now - i.moved_at >= ticks || !self.raft.takes_pieces(i.base)
        };
        if self.incoming.as_deref().is_some_and(is_over) {
            self.drop_incoming(tally, drops);
        }
        self.forget_caught_up(config);
        if self.outgoing.is_empty() {
            return;
        }
        let (leads, applied) = (self.leads(), self.applied());
        let (raft, resumable, retention) =
            (&mut self.raft, &mut self.resumable_snapshots, &mut self.retention);
        let store = &mut self.store;
        self.outgoing.retain(|&to, outgoing| {
            if !leads || !raft.wants_snapshot(to) {
                retention.snapshot_ended(to, applied.since(outgoing.base.index));
                outgoing.end(store, drops);
                return false;
            }
            if now - outgoing.moved_at >= RESEND_TICKS {
                outgoing.moved_at = now;
                for (piece, done, payload) in &outgoing.window {
                    raft.send_snapshot_piece(to, outgoing.base, *piece, *done, payload.clone());
                }
            }
            outgoing.failed |= now - outgoing.acked_at >= OUTGOING_TICKS_MAX;
            let rests = outgoing.reading == 0 && !outgoing.complete;
            if outgoing.failed || (rests && outgoing.window.len() < WINDOW_PIECES) {
                resumable.push(to);
            }
            true
        });
    }

    fn fill_window(&mut self, to: NodeId, turn: &mut Turn<'_, '_>) {
        let Some(mut outgoing) = self.outgoing.remove(&to) else { return };
        while outgoing.window.len() < WINDOW_PIECES
            && !outgoing.complete
            && outgoing.reading == 0
            && turn.pace.may_send()
        {
            match self.fill_piece(&mut outgoing) {
                Part::Last => {}
                Part::More => {
                    // In the next turn.
                    self.resumable_snapshots.push(to);
                    break;
                }
                Part::Lost => {
                    // Its bucket was flushed: it begins again with what is there now.
                    outgoing.failed = true;
                    break;
                }
            }
            let wanted = outgoing.reader.as_ref().map(|f| f.wanted(PIECE_BYTES, turn.cache));
            if let Some(wanted) = wanted.filter(|wanted| !wanted.is_empty()) {
                outgoing.reading = wanted.len();
                let values = wanted.into_iter().map(|w| ValueWait::Other(Waiter::Snapshot(to), w));
                turn.values_wanted.extend(values);
                break;
            }
            let Some(payload) = self.next_payload(&mut outgoing, turn) else { break };
            let (piece, done) = (outgoing.next_piece, outgoing.complete);
            outgoing.next_piece += 1;
            turn.pace.sent(payload.len());
            outgoing.sent_bytes += payload.len() as u64;
            outgoing.window.push_back((piece, done, payload.clone()));
            self.raft.send_snapshot_piece(to, outgoing.base, piece, done, payload);
        }
        self.outgoing.insert(to, outgoing);
    }

    /// Takes what the next piece needs from its bucket.
    fn fill_piece(&mut self, outgoing: &mut Outgoing) -> Part {
        let Some(reader) = &mut outgoing.reader else { return Part::Last };
        let Some(bucket_index) = self.store.index_of(reader.begin.bucket) else {
            return Part::Lost;
        };
        self.store.change(bucket_index, |bucket| reader.fill(bucket, PIECE_BYTES))
    }

    fn next_payload(&mut self, outgoing: &mut Outgoing, turn: &Turn<'_, '_>) -> Option<Payload> {
        let bucket_count = self.store.buckets().len();
        match &mut outgoing.reader {
            None => {
                // While commands wait in it, a bucket is older than what is applied.
                if self.blocked.holds(outgoing.next_bucket)
                    || self.missing.are_in(outgoing.next_bucket)
                {
                    return None;
                }
                let index = self.applied();
                let term = self.raft.term_of(index).unwrap_or(outgoing.base.term);
                // A bucket taken at the base itself tells the log clock there: one that the
                // follower holds, or the first one. If that had to wait, the base is here.
                if outgoing.next_piece == 0 && outgoing.held.is_empty() {
                    outgoing.base = LogPosition { term, index };
                }
                let (at, clock) = (LogPosition { term, index }, self.store.clock());
                let bucket_index = outgoing.next_bucket;
                let mut reader = self
                    .store
                    .change(bucket_index, |bucket| SnapshotReader::new(bucket, at, clock));
                reader.begin.level = Some(turn.map.level()).filter(|&it| it >= FeatureLevel::V3);
                let is_move = !self.raft.membership().learners.is_empty();
                let lacks_sessions = planted(Bug::SnapshotLacksSessions)
                    || (is_move && planted(Bug::MoveLosesSessions));
                let tables = self.store.buckets()[bucket_index].tables();
                if let Some(tables) =
                    tables.without(lacks_sessions, planted(Bug::SnapshotLacksTransactions))
                {
                    reader.replace_tables(&tables);
                }
                if planted(Bug::SnapshotIndexTooLow) {
                    reader.begin.at.index = outgoing.base.index;
                }
                outgoing.next_bucket = next_bucket(&outgoing.held, bucket_index + 1);
                let payload = reader.begin.encode();
                outgoing.reader = Some(reader);
                Some(payload)
            }
            Some(reader) => {
                let (payload, done) = reader.next(PIECE_BYTES, turn.cache)?;
                if done {
                    outgoing.reader = None;
                    outgoing.complete = outgoing.next_bucket == bucket_count;
                }
                Some(payload)
            }
        }
    }

    /// Handles a received piece. Pieces out of order are left to be sent again.
    pub(crate) fn snapshot_piece(&mut self, piece: SnapshotPiece, turn: &mut Turn<'_, '_>) {
        let now = turn.tick;
        let SnapshotPiece { from, base, round, .. } = piece;
        let is_new = self.incoming.as_ref().is_none_or(|i| i.from != from || i.base != base);
        if is_new && self.tell_held(from, piece.piece == 0, turn) {
            // What comes now may have the same base as what was under way, and other pieces.
            self.drop_incoming(turn.tally, turn.drops);
            return;
        }
        if piece.piece == 0 && !self.is_receiving(from, base) {
            self.drop_incoming(turn.tally, turn.drops);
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
        let Some(incoming) = self.incoming.as_mut().filter(|i| i.from == from && i.base == base)
        else {
            return;
        };
        incoming.moved_at = now;
        if piece.piece == incoming.next_piece {
            if self.take_piece(&piece, turn).is_none() {
                // Not a snapshot of this group: wait for a better one.
                self.drop_incoming(turn.tally, turn.drops);
                return;
            }
            self.has_told_held = false;
        } else if piece.piece > incoming.next_piece {
            return;
        }
        let Some(incoming) = &self.incoming else { return };
        let (group, next_piece) = (self.id, incoming.next_piece);
        turn.state.mark(Mark::Pieces { group, from, base, next_piece, round });
        let is_whole = incoming.buckets_done == self.store.buckets().len()
            || self.store.buckets().iter().all(|bucket| bucket.base.index >= base.index);
        if piece.done && is_whole {
            let (clock, membership) = (incoming.clock, piece.membership);
            turn.state.mark(Mark::Received(Install {
                group,
                from,
                base,
                membership,
                round,
                clock,
            }));
        }
    }

    /// Abandons the snapshot that is being received. An incomplete bucket may have many keys to
    /// free.
    pub(super) fn drop_incoming(&mut self, tally: &mut Tally, drops: &mut DropQueue) {
        tally.arriving_bytes -= self.arriving_bytes();
        if let Some(builder) = self.incoming.take().and_then(|incoming| incoming.builder) {
            builder.end(drops);
        }
    }

    /// Bytes of memory of the bucket that is arriving.
    pub(crate) fn arriving_bytes(&self) -> usize {
        self.incoming.as_ref().map_or(0, |incoming| incoming.memory_bytes)
    }

    fn is_receiving(&self, from: NodeId, base: LogPosition) -> bool {
        self.incoming.as_ref().is_some_and(|i| i.from == from && i.base == base && i.next_piece > 0)
    }

    /// The number of the bucket that is arriving.
    pub(crate) fn arriving_bucket(&self) -> Option<BucketId> {
        let builder = self.incoming.as_ref()?.builder.as_ref()?;
        Some(builder.begin.bucket)
    }

    /// The bucket that is arriving, if it has this number.
    pub(crate) fn incoming_bucket(&mut self, bucket: BucketId) -> Option<&mut Bucket> {
        let builder = self.incoming.as_mut()?.builder.as_mut()?;
        (builder.begin.bucket == bucket).then(|| builder.bucket_mut())
    }

    /// The oldest segment with a value of the bucket that is arriving: no index refers to it yet.
    pub(crate) fn oldest_arriving(&self) -> Option<u64> {
        let builder = self.incoming.as_ref()?.builder.as_ref()?;
        builder.bucket().live().oldest()
    }

    /// Stores the piece that is next in turn; `None` if it makes no sense.
    fn take_piece(&mut self, piece: &SnapshotPiece, turn: &mut Turn<'_, '_>) -> Option<()> {
        let incoming = self.incoming.as_mut()?;
        let mut record = piece.payload.clone();
        match Piece::parse(piece.payload.bytes()).ok()? {
            Piece::Begin(begin) => {
                let ours = self.store.index_of(begin.bucket).is_some()
                    && begin.at.index >= incoming.base.index;
                if !ours || incoming.builder.is_some() {
                    return None;
                }
                if incoming.next_piece == 0 {
                    let held =
                        self.store.buckets().iter().map(|bucket| (bucket.base, bucket.base_clock));
                    let mut clocks = held.chain([(begin.at, begin.clock)]);
                    incoming.clock = clocks.find(|(at, _)| *at == incoming.base)?.1;
                }
                let blank = Bucket::new(begin.bucket, turn.map, self.hasher.clone());
                incoming.builder = Some(SnapshotBuilder::new(begin, blank));
                turn.state.begin_bucket(self.id, begin.bucket.0);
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
                turn.state.end_bucket(self.id, bucket.0, index);
                self.take_bucket(arrived, turn);
            }
            Piece::Base { .. } | Piece::Standing(_) | Piece::Skipped(_) => return None,
        }
        let incoming = self.incoming.as_mut()?;
        incoming.next_piece += 1;
        turn.tally.arriving_bytes -= incoming.memory_bytes;
        incoming.memory_bytes =
            incoming.builder.as_ref().map_or(0, |it| it.bucket().totals().memory);
        turn.tally.arriving_bytes += incoming.memory_bytes;
        turn.state.push(self.id, record);
        Some(())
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
                let relocation = Relocation { group: self.id, bucket, key, from };
                turn.state.push_value(relocation, payload);
            }
        }
        Some(())
    }

    /// A bucket is complete. It may be used at once: entries up to its index are skipped for it.
    fn take_bucket(&mut self, mut arrived: Bucket, turn: &mut Turn<'_, '_>) {
        let Some(bucket_index) = self.store.index_of(arrived.id) else { return };
        let index = arrived.base.index;
        let is_repair = self.blocked.snapshot_needed(bucket_index).is_some_and(|it| it <= index);
        let is_useful = index > self.applied || is_repair;
        if !is_useful || self.store.buckets()[bucket_index].base.index > index {
            return arrived.flush(turn.drops);
        }
        self.store.replace_bucket(arrived, turn.drops);
        self.missing.forget(bucket_index);
        turn.tally.values_repaired += u64::from(is_repair);
        if index > self.applied {
            self.drop_line(bucket_index, turn.out, turn.tally);
        } else {
            // Its line may hold later entries than the snapshot.
            self.unblock(bucket_index, None);
        }
    }

    /// Whether a follower waits for a bucket of which this leader needs a snapshot itself.
    pub(crate) fn holds_up_snapshot(&self) -> bool {
        let mut waiting = self.outgoing.values().filter(|it| it.reader.is_none());
        waiting.any(|it| self.blocked.snapshot_needed(it.next_bucket).is_some())
    }

    /// Ends a snapshot that has arrived and is not installed. The next may have the same base.
    pub(crate) fn snapshot_declined(
        &mut self,
        base: LogPosition,
        tally: &mut Tally,
        drops: &mut DropQueue,
    ) {
        self.note_purged(base.index);
        if self.incoming.as_ref().is_some_and(|incoming| incoming.base == base) {
            self.drop_incoming(tally, drops);
        }
    }
}

fn is_of(builder: &SnapshotBuilder, bucket: BucketId, index: coracle_raft::LogIndex) -> bool {
    builder.begin.bucket == bucket && builder.begin.at.index == index
}

/// The first index from `from` on of a bucket that the follower does not hold.
fn next_bucket(held: &SortedSet<usize>, from: usize) -> usize {
    (from..).find(|bucket_index| !held.contains(bucket_index)).expect("buckets are few")
}
