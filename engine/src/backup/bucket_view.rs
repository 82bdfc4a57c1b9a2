//! The leader's side of one bucket of a view: it turns the bucket, as it was, into pages.

use std::collections::{BTreeSet, VecDeque};

use coracle_raft::LogIndex;

use crate::Reply;
use crate::backup::page::{
    FIRST, LAST, PIECE, STRING, STRING_IN_LOG, STRING_PIECE, UNCHANGED, put_bytes, put_entry,
};
use crate::backup::wire::integer;
use crate::command::Command;
use crate::command::encoding::CommandView;
use crate::command::hold_tag::Fate;
use crate::command::transaction_id::TransactionId;
use crate::execute::collections::hash_holds::to_hashes;
use crate::execute::collections::pieces::piece;
use crate::execute::read::PartialReply;
use crate::execute::two_phase::commit_ahead;
use crate::execute::values::Values;
use crate::planted::{Bug, planted};
use crate::store::collection::TreeLimits;
use crate::store::{
    Bucket, DropQueue, Hold, HoldId, Item, LogClock, Part, Staged, ValueRef, ViewId, item_digest,
};

/// What an item counts as in a page beside its key and value: small ones cost time, not bytes.
const ITEM_BYTES: usize = 128;

/// A bucket as of one entry.
#[derive(Debug)]
pub(crate) struct BucketView {
    /// `None` once all items were taken.
    id: Option<ViewId>,
    /// Sum of the digests of the items that were not taken yet.
    digest_left: u64,
    prepares: Vec<(TransactionId, Command)>,
    staged: Vec<(TransactionId, Staged)>,
    holds: Vec<(HoldId, Hold)>,
    hold_hashes: Vec<Box<[u8]>>,
}

/// A bucket that is being read.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) bucket_index: usize,
    /// Pages that were made.
    pub(crate) count: u64,
    view: BucketView,
    since: LogIndex,
    /// The prepares that count as committed, their keys, and the items of those keys.
    commits: Vec<Command>,
    /// The same for staged transactions, which are applied piece by piece.
    staged: Vec<Staged>,
    locked_keys: BTreeSet<Box<[u8]>>,
    locked: Bucket,
    /// What comes next, and the position of the next piece in the first of them.
    items: VecDeque<Item>,
    position: usize,
    /// The newest page, which a read that is executed again asks for once more.
    entries: Vec<u8>,
    in_log: Vec<Item>,
}

/// Any other hold is for a failure of its node, and a backup is none: its pop has happened.
fn is_kept(fate: Fate) -> bool {
    fate == Fate::Redeliver
}

/// The holds of a bucket that a backup has.
pub(super) fn kept_holds(bucket: &Bucket) -> impl Iterator<Item = (HoldId, &Hold)> {
    bucket.tables().holds.iter().filter(|(_, hold)| is_kept(hold.fate))
}

impl BucketView {
    /// Begins with what is in `bucket` now, which has the effect of `at`.
    pub(crate) fn new(bucket: &mut Bucket, at: LogIndex) -> Self {
        let prepared = bucket.transactions().prepared().iter();
        let prepares = prepared.map(|(id, it)| (*id, it.command.clone())).collect();
        let staged = bucket.transactions().staged().iter().map(|(id, it)| (*id, it.clone()));
        let (staged, digest_left) = (staged.collect(), bucket.items_digest());
        let holds = kept_holds(bucket).map(|(id, hold)| (id, hold.clone())).collect();
        let hold_hashes = bucket.hold_hashes().map(Box::from).collect();
        Self { id: Some(bucket.begin_view(at)), digest_left, prepares, staged, holds, hold_hashes }
    }

    /// Bytes of the old items that it keeps.
    pub(crate) fn saved_bytes(&self, bucket: &Bucket) -> usize {
        self.id.as_ref().map_or(0, |id| bucket.saved_for_view(id))
    }

    pub(crate) fn end(&self, bucket: &mut Bucket, drops: &mut DropQueue) {
        if let Some(id) = &self.id {
            bucket.end_view(id, drops);
        }
    }

    /// Begins to read it. `blank` is an empty bucket for the same slots.
    pub(crate) fn read(
        mut self,
        (bucket_index, mut blank): (usize, Bucket),
        since: LogIndex,
        committed: &[TransactionId],
    ) -> Reading {
        let committed = BTreeSet::from_iter(committed);
        let commits = self.prepares.drain(..).filter(|(id, _)| committed.contains(id));
        let commits: Vec<_> = commits.map(|(_, prepare)| prepare).collect();
        let is_committed = |(id, it): &(_, Staged)| {
            it.outcome.unwrap_or_else(|| committed.contains(id)) && !planted(Bug::CutDuringFinish)
        };
        let staged: Vec<_> = self.staged.drain(..).filter(is_committed).map(|it| it.1).collect();
        let pieces = staged.iter().flat_map(Staged::pieces).map(CommandView::of_stored);
        let keys = commits.iter().map(Command::view).chain(pieces).flat_map(|it| it.keys());
        // The holds are added to the hashes that are there already.
        let locked_keys = keys.map(Box::from).chain(self.hold_hashes.drain(..)).collect();
        blank.change_tables(|tables| {
            self.holds.drain(..).for_each(|(id, hold)| tables.holds.insert(id, hold));
        });
        Reading {
            bucket_index,
            count: 0,
            view: self,
            since,
            locked_keys,
            commits,
            staged,
            locked: blank,
            items: VecDeque::new(),
            position: 0,
            entries: Vec::new(),
            in_log: Vec::new(),
        }
    }
}

impl Reading {
    pub(crate) const fn view(&self) -> &BucketView {
        &self.view
    }

    /// Makes the next page of a view that was opened at this entry and time.
    ///
    /// Returns false if some of the bucket is gone: it was flushed, or has lost a value.
    pub(crate) fn advance(
        &mut self,
        bucket: &mut Bucket,
        (index, clock): (LogIndex, LogClock),
        values: &mut Values<'_>,
    ) -> bool {
        let piece_bytes = TreeLimits::current().part_bytes();
        self.count += 1;
        self.entries.clear();
        self.in_log.clear();
        let mut bytes = 0;
        while bytes < 2 * piece_bytes && !self.is_over() {
            if let Some(item) = self.items.pop_front() {
                bytes += ITEM_BYTES + self.put(item, piece_bytes, &mut values.work);
                continue;
            }
            // Of a bucket that has changed much since, many parts give nothing.
            bytes += 32 * ITEM_BYTES;
            let at = (index.next(), clock);
            if self.view.id.is_none() {
                match self.staged.last_mut().and_then(|staged| staged.take_first(u32::MAX)) {
                    Some(piece) => {
                        commit_ahead(&mut self.locked, values, piece.view(), at);
                        bytes += piece.view().bytes().len();
                    }
                    None => drop(self.staged.pop()),
                }
            } else {
                match self.take_items(bucket) {
                    Part::More => continue,
                    Part::Last if self.view.digest_left == 0 => self.view.id = None,
                    Part::Last | Part::Lost => return false,
                }
                for prepare in &self.commits {
                    commit_ahead(&mut self.locked, values, prepare.view(), at);
                }
            }
            if self.staged.is_empty() {
                for hash in to_hashes(&self.locked, is_kept, at.0).into_values() {
                    self.locked.insert(hash);
                }
                self.items.extend(self.locked.items().cloned());
            }
        }
        true
    }

    /// The newest page as a reply, or what is there of it.
    pub(crate) fn page(&self, load: u64, values: &mut Values<'_>) -> Result<Reply, PartialReply> {
        let is_last = integer(self.is_over().into());
        let mut replies = vec![is_last, integer(load), Reply::Bulk(self.entries.clone())];
        let mut missing = Vec::new();
        for item in &self.in_log {
            let at = replies.len();
            replies.push(values.reply(item).unwrap_or_else(|wanted| {
                missing.push((at, wanted));
                Reply::Null
            }));
        }
        PartialReply::of_list(replies, missing)
    }

    fn is_over(&self) -> bool {
        self.view.id.is_none() && self.staged.is_empty() && self.items.is_empty()
    }

    fn take_items(&mut self, bucket: &mut Bucket) -> Part {
        let Self { view, locked_keys, locked, items, .. } = self;
        let Some(id) = &view.id else { return Part::Lost };
        bucket.read_view(id, usize::MAX, &mut |item| {
            view.digest_left = view.digest_left.wrapping_sub(item_digest(item, item.expires_at));
            match locked_keys.contains(item.key()) {
                true => drop(locked.insert(item.clone())),
                false => items.push_back(item.clone()),
            }
        })
    }

    /// Adds an item to the page, or its next piece. Returns the bytes of key and value.
    fn put(&mut self, item: Item, piece_bytes: usize, work: &mut u64) -> usize {
        let (before, out) = (self.entries.len(), &mut self.entries);
        // A first read gives everything, also a key whose version was damaged.
        let is_unchanged = self.since > LogIndex::ZERO && item.version <= self.since;
        match item.value() {
            _ if is_unchanged => put_entry(UNCHANGED, &item, out),
            ValueRef::Memory(bytes) => {
                put_entry(STRING, &item, out);
                put_bytes(bytes, out);
            }
            value @ (ValueRef::Log(_) | ValueRef::Missing(_)) => {
                put_entry(STRING_IN_LOG, &item, out);
                let bytes = item.key().len() + value.len();
                self.in_log.push(item);
                return bytes;
            }
            ValueRef::Collection(collection) => {
                let (value, next) = piece(collection, self.position, piece_bytes);
                let mut body = Vec::new();
                coracle_rdb::payload::encode_body(&value, &mut body);
                let first = if self.position == 0 { FIRST } else { 0 };
                let kind = if item.value().long_string().is_some() { STRING_PIECE } else { PIECE };
                put_entry(kind | first | next.map_or(LAST, |_| 0), &item, out);
                put_bytes(&body, out);
                *work += body.len() as u64 / 16;
                self.position = next.unwrap_or(0);
                if next.is_some() {
                    self.items.push_front(item);
                }
            }
        }
        self.entries.len() - before
    }
}
