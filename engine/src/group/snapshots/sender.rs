//! Sends snapshots to followers that need compacted entries: bucket by bucket, with a window of a
//! few pieces ahead of the follower's disk, and rate-limited by the client load
//! ([`crate::snapshot::pace`]).

use std::collections::VecDeque;

use coracle_raft::{LogIndex, LogLocation, LogPosition, NodeId, Payload, Raft, Role, SnapshotAck};

use crate::BucketId;
use crate::group::blocked::BlockedBuckets;
use crate::group::checks::Checks;
use crate::group::snapshots::receiver::TRANSFER_TICKS_MAX;
use crate::group::turn::{Turn, ValueWait, Waiter};
use crate::planted::{Bug, planted};
use crate::snapshot::pieces::{PIECE_BYTES, SnapshotReader};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::{DropQueue, LiveBytes, Part, Store};
use crate::values::located::Wanted;

/// Pieces sent ahead of the follower's acknowledgement.
pub(super) const WINDOW_PIECES: usize = 4;
/// Ticks without an acknowledgement after which pieces are sent again.
const RESEND_TICKS: u64 = 40;
/// Ticks without an acknowledgement after which a snapshot is begun again from where the group is
/// then: until it ends, the log behind it is kept, and its receiver may be gone for days.
const OUTGOING_TICKS_MAX: u64 = TRANSFER_TICKS_MAX;

/// The snapshots that a leader is sending.
///
/// Invariant: a follower has at most one transfer, with at most [`WINDOW_PIECES`] unacknowledged
/// pieces. Each of its buckets is at the transfer's base or later, so the log after that base
/// brings all of them up to date.
#[derive(Default)]
pub(crate) struct SnapshotSender {
    outgoing: SortedMap<NodeId, Outgoing>,
    /// Followers whose transfers can advance in the next turn.
    resumable: Vec<NodeId>,
}

/// The parts of a replica from which a snapshot is made.
pub(super) struct Source<'a> {
    pub(super) raft: &'a mut Raft,
    pub(super) store: &'a mut Store,
    pub(super) applied: LogIndex,
    pub(super) blocked: &'a BlockedBuckets,
    pub(super) checks: &'a Checks,
}

/// A snapshot that is being sent to one follower.
#[derive(Default)]
struct Outgoing {
    /// What the follower's log will start after. Buckets may be read later than this: the
    /// entries up to where a bucket was read are then skipped for it.
    base: LogPosition,
    /// Indexes of buckets that the follower holds.
    held: SortedSet<usize>,
    /// The next bucket to begin; the follower does not hold it.
    next_bucket: usize,
    reader: Option<SnapshotReader>,
    next_piece: u64,
    sent_bytes: u64,
    /// Sent and not acknowledged.
    window: VecDeque<(u64, bool, Payload)>,
    complete: bool,
    /// Values of the next piece that are being read.
    reading: usize,
    /// It must begin again: a value could not be read, or the follower cannot go on with it.
    failed: bool,
    /// The buckets that the follower reported when it could not go on.
    holds: Vec<(BucketId, LogPosition)>,
    acked_at: u64,
    moved_at: u64,
}

impl SnapshotSender {
    /// Begins a transfer to a follower, in the place of an earlier one.
    pub(super) fn begin(&mut self, to: NodeId, source: &mut Source<'_>, turn: &mut Turn<'_, '_>) {
        let Some(applied) = source.whole_at() else { return };
        let holds = self.outgoing.remove(&to).map(|mut before| {
            before.end(source.store, turn.drops);
            before.holds
        });
        let (base, held) =
            source.reusable(holds.unwrap_or_default()).unwrap_or((applied, SortedSet::new()));
        turn.tally.buckets_spared += held.len() as u64;
        let (next_bucket, acked_at, moved_at) = (first_unheld(&held, 0), turn.tick, turn.tick);
        let outgoing =
            Outgoing { base, held, next_bucket, acked_at, moved_at, ..Outgoing::default() };
        self.outgoing.insert(to, outgoing);
        self.fill_window(to, source, turn);
    }

    /// Handles a follower's acknowledgement of durable pieces.
    pub(super) fn acknowledged(
        &mut self,
        ack: SnapshotAck,
        source: &mut Source<'_>,
        turn: &mut Turn<'_, '_>,
    ) {
        let Some(outgoing) = self.outgoing.get_mut(&ack.from) else { return };
        if outgoing.base != ack.base {
            return;
        }
        while outgoing.window.pop_front_if(|(piece, ..)| *piece < ack.next_piece).is_some() {
            (outgoing.moved_at, outgoing.acked_at) = (turn.tick, turn.tick);
        }
        self.fill_window(ack.from, source, turn);
    }

    /// Takes a value that was read for a snapshot.
    pub(crate) fn value_read(&mut self, to: NodeId, location: LogLocation, payload: Payload) {
        let Some(outgoing) = self.outgoing.get_mut(&to) else { return };
        if let Some(reader) = &mut outgoing.reader {
            reader.fetched(location, payload);
        }
        self.value_done(to);
    }

    /// Takes a value for a snapshot from another replica; `old` is where it could not be read.
    pub(crate) fn value_repaired(&mut self, to: NodeId, old: &Wanted, value: &[u8]) {
        let Some(outgoing) = self.outgoing.get_mut(&to) else { return };
        if let Some(reader) = &mut outgoing.reader {
            reader.repaired(&old.key, old.located, value);
        }
        self.value_done(to);
    }

    /// Restarts a snapshot from the current state, because one of its values cannot be read.
    pub(crate) fn value_failed(&mut self, to: NodeId) {
        if let Some(outgoing) = self.outgoing.get_mut(&to) {
            outgoing.failed = true;
            self.value_done(to);
        }
    }

    /// Handles the list of buckets held by a follower that cannot continue its snapshot.
    pub(crate) fn interrupted(&mut self, to: NodeId, holds: Vec<(BucketId, LogPosition)>) {
        if let Some(outgoing) = self.outgoing.get_mut(&to) {
            (outgoing.failed, outgoing.holds) = (true, holds);
            self.resumable.push(to);
        }
    }

    fn value_done(&mut self, to: NodeId) {
        let Some(outgoing) = self.outgoing.get_mut(&to) else { return };
        outgoing.reading = outgoing.reading.saturating_sub(1);
        if outgoing.reading == 0 {
            self.resumable.push(to);
        }
    }

    /// Whether [`Self::resume`] has work.
    pub(in crate::group) const fn can_resume(&self) -> bool {
        !self.resumable.is_empty()
    }

    /// Advances the transfers whose values have come, and begins the failed ones again.
    pub(super) fn resume(&mut self, source: &mut Source<'_>, turn: &mut Turn<'_, '_>) {
        for to in std::mem::take(&mut self.resumable) {
            match self.outgoing.get(&to) {
                Some(outgoing) if outgoing.failed => self.begin(to, source, turn),
                Some(_) => self.fill_window(to, source, turn),
                None => {}
            }
        }
    }

    /// Resends unacknowledged pieces, and ends the transfers that Raft no longer wants. Returns
    /// their followers and bases.
    pub(super) fn tick(
        &mut self,
        now: u64,
        raft: &mut Raft,
        store: &mut Store,
        drops: &mut DropQueue,
    ) -> Vec<(NodeId, LogIndex)> {
        let (resumable, mut ended) = (&mut self.resumable, Vec::new());
        self.outgoing.retain(|&to, outgoing| {
            if raft.role() != Role::Leader || !raft.wants_snapshot(to) {
                ended.push((to, outgoing.base.index));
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
        ended
    }

    /// Has all transfers begin again, because the group is about to lose buckets.
    pub(in crate::group) fn restart(&mut self, store: &mut Store, drops: &mut DropQueue) {
        for (&to, outgoing) in self.outgoing.iter_mut() {
            outgoing.end(store, drops);
            *outgoing = Outgoing { base: outgoing.base, failed: true, ..Outgoing::default() };
            self.resumable.push(to);
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.outgoing.is_empty()
    }

    /// The bytes sent so far, if a transfer to this follower is in progress.
    pub(in crate::group) fn sent_bytes(&self, to: NodeId) -> Option<u64> {
        self.outgoing.get(&to).map(|outgoing| outgoing.sent_bytes)
    }

    /// The oldest base of a transfer: the log after it must be kept.
    pub(in crate::group) fn oldest_base(&self) -> Option<LogIndex> {
        self.outgoing.values().map(|outgoing| outgoing.base.index).min()
    }

    /// The segments with values that each transfer has yet to send.
    pub(in crate::group) fn live(&self) -> impl Iterator<Item = &LiveBytes> {
        self.outgoing.values().filter_map(|it| Some(it.reader.as_ref()?.live()))
    }

    /// The indexes of the buckets that transfers are about to begin.
    pub(super) fn next_buckets(&self) -> impl Iterator<Item = usize> {
        self.outgoing.values().filter(|it| it.reader.is_none()).map(|it| it.next_bucket)
    }

    #[cfg(test)]
    pub(super) fn unacknowledged(&self, to: NodeId) -> Vec<(u64, bool, Payload)> {
        self.outgoing.get(&to).map(|it| it.window.clone().into()).unwrap_or_default()
    }

    fn fill_window(&mut self, to: NodeId, source: &mut Source<'_>, turn: &mut Turn<'_, '_>) {
        let Some(outgoing) = self.outgoing.get_mut(&to) else { return };
        while outgoing.window.len() < WINDOW_PIECES
            && !outgoing.complete
            && outgoing.reading == 0
            && turn.pace.may_send()
        {
            match outgoing.fill_piece(source) {
                Part::Last => {}
                Part::More => {
                    // In the next turn.
                    self.resumable.push(to);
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
            let Some(payload) = outgoing.next_payload(source, turn) else { break };
            let (piece, done) = (outgoing.next_piece, outgoing.complete);
            outgoing.next_piece += 1;
            turn.pace.sent(payload.len());
            outgoing.sent_bytes += payload.len() as u64;
            outgoing.window.push_back((piece, done, payload.clone()));
            source.raft.send_snapshot_piece(to, outgoing.base, piece, done, payload);
        }
    }
}

impl Outgoing {
    /// Releases the bucket that it is reading.
    fn end(&mut self, store: &mut Store, drops: &mut DropQueue) {
        let Some(reader) = self.reader.take() else { return };
        if let Some(bucket_index) = store.index_of(reader.begin.bucket) {
            store.change(bucket_index, |bucket| reader.end(bucket, drops));
        }
    }

    /// Takes what the next piece needs from its bucket.
    fn fill_piece(&mut self, source: &mut Source<'_>) -> Part {
        let Some(reader) = &mut self.reader else { return Part::Last };
        let Some(bucket_index) = source.store.index_of(reader.begin.bucket) else {
            return Part::Lost;
        };
        source.store.change(bucket_index, |bucket| reader.fill(bucket, PIECE_BYTES))
    }

    fn next_payload(&mut self, source: &mut Source<'_>, turn: &Turn<'_, '_>) -> Option<Payload> {
        let bucket_count = source.store.buckets().len();
        match &mut self.reader {
            None => {
                // While commands wait in it, a bucket is older than what is applied.
                let (blocked, bucket_index) = (source.blocked, self.next_bucket);
                if blocked.holds(bucket_index) || blocked.missing().are_in(bucket_index) {
                    return None;
                }
                let index = source.applied;
                let term = source.raft.term_of(index).unwrap_or(self.base.term);
                // A bucket taken at the base itself tells the log clock there: one that the
                // follower holds, or the first one. If that had to wait, the base is here.
                if self.next_piece == 0 && self.held.is_empty() {
                    self.base = LogPosition { term, index };
                }
                let (at, clock) = (LogPosition { term, index }, source.store.clock());
                let mut reader = source
                    .store
                    .change(bucket_index, |bucket| SnapshotReader::new(bucket, at, clock));
                reader.begin.level = Some(turn.map.level());
                let is_move = !source.raft.membership().learners.is_empty();
                let lacks_sessions = planted(Bug::SnapshotLacksSessions)
                    || (is_move && planted(Bug::MoveLosesSessions));
                let tables = source.store.buckets()[bucket_index].tables();
                if let Some(tables) =
                    tables.without(lacks_sessions, planted(Bug::SnapshotLacksTransactions))
                {
                    reader.replace_tables(&tables);
                }
                if planted(Bug::SnapshotIndexTooLow) {
                    reader.begin.at.index = self.base.index;
                }
                self.next_bucket = first_unheld(&self.held, bucket_index + 1);
                let payload = reader.begin.encode();
                self.reader = Some(reader);
                Some(payload)
            }
            Some(reader) => {
                let (payload, done) = reader.next(PIECE_BYTES, turn.cache)?;
                if done {
                    self.reader = None;
                    self.complete = self.next_bucket == bucket_count;
                }
                Some(payload)
            }
        }
    }
}

impl Source<'_> {
    /// The applied entry, unless a bucket is ahead of it or the data differ from the majority's.
    fn whole_at(&self) -> Option<LogPosition> {
        let index = self.applied;
        let is_ahead = self.store.is_ahead_of(index);
        let term = self.raft.term_of(index).filter(|_| !is_ahead && !self.checks.is_diverged())?;
        Some(LogPosition { term, index })
    }

    /// Which of the buckets that a follower holds it need not be sent, by index, and what its log
    /// will start after. `None` if it must get them all: the entries after the oldest of them must
    /// be in the log here.
    fn reusable(
        &self,
        held: Vec<(BucketId, LogPosition)>,
    ) -> Option<(LogPosition, SortedSet<usize>)> {
        let first = self.raft.base().index;
        let mut usable: Vec<(LogPosition, usize)> = held
            .into_iter()
            .filter(|(_, at)| (first..=self.applied).contains(&at.index))
            .filter(|(_, at)| self.raft.term_of(at.index) == Some(at.term))
            .filter_map(|(bucket, at)| Some((at, self.store.index_of(bucket)?)))
            .collect();
        usable.sort_unstable();
        usable.dedup_by_key(|(_, id)| *id);
        // The last piece says that it is the last one, so there must be one.
        usable.truncate(self.store.buckets().len() - 1);
        let (base, _) = *usable.first()?;
        Some((base, usable.into_iter().map(|(_, id)| id).collect()))
    }
}

/// The first index from `from` on of a bucket that the follower does not hold.
fn first_unheld(held: &SortedSet<usize>, from: usize) -> usize {
    (from..).find(|bucket_index| !held.contains(bucket_index)).expect("buckets are few")
}
