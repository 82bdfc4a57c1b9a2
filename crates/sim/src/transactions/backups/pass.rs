//! Brings the copies of buckets up to their views, as `coracle backup` does.

use std::collections::BTreeMap;

use coracle_engine::Reply;
use coracle_engine::backup::{Content, EntryId, Lost, Pages, ShardClock, ViewHead, Words};
use coracle_rdb::Value;
use coracle_rdb::payload::decode_body;

/// The copies of all buckets, by their first slots.
pub(super) type Parts = BTreeMap<u16, Part>;

/// The copy of one bucket.
#[derive(Default)]
pub(super) struct Part {
    index: u64,
    digest: Option<u64>,
    pub(super) clock: ShardClock,
    pub(super) keys: BTreeMap<EntryId, Copied>,
}

/// The copy of one key.
#[derive(Clone)]
pub(super) struct Copied {
    pub(super) name: Vec<u8>,
    pub(super) expiry: u64,
    pub(super) pieces: Vec<Value>,
    /// For a hash, the time of each field; 0 for none.
    pub(super) field_times: Vec<u64>,
}

/// Why a pass has ended early.
pub(super) enum Stop {
    Lost(Lost),
    /// A key has come as unchanged that the copy lacks. The copy of its bucket is dropped.
    Unknown {
        id: EntryId,
        /// Transactions were applied to the copy that its shard had not finished.
        was_ahead: bool,
    },
    /// No leader may send this.
    Wrong(String),
}

/// The reading of some views.
pub(super) struct Pass {
    pub(super) views: Vec<ViewHead>,
    /// Positions of the views and buckets that are not done. The last is being read.
    left: Vec<(usize, usize)>,
    /// Its reader, and its new copy so far.
    reading: Option<(Pages, Part)>,
    /// The collection whose last piece is still to come.
    unfinished: Option<EntryId>,
}

impl Pass {
    pub(super) fn new(views: Vec<ViewHead>) -> Self {
        let buckets = |(at, view): (_, &ViewHead)| (0..view.buckets.len()).map(move |it| (at, it));
        let left = views.iter().enumerate().flat_map(buckets).collect();
        Self { views, left, reading: None, unfinished: None }
    }

    /// The command for the next page; `None` once all parts are those of the views.
    pub(super) fn command(&mut self, parts: &mut Parts) -> Option<Words> {
        loop {
            if let Some((pages, _)) = &self.reading {
                return Some(pages.command(0));
            }
            let &(view, bucket) = self.left.last()?;
            let (view, bucket) = (&self.views[view], &self.views[view].buckets[bucket]);
            let (old, digest) = (parts.entry(bucket.slot.get()).or_default(), bucket.digest());
            let new = Part { index: view.index, digest, clock: view.clock, keys: BTreeMap::new() };
            match digest {
                Some(0) => *old = new,
                Some(_) if digest == old.digest => (old.index, old.clock) = (new.index, new.clock),
                _ => {
                    self.reading = Some((Pages::new(view, bucket, old.index), new));
                    continue;
                }
            }
            self.left.pop();
        }
    }

    /// Takes the reply to [`Self::command`].
    pub(super) fn take(&mut self, reply: &Reply, parts: &mut Parts) -> Result<(), Stop> {
        let (pages, new) = self.reading.as_mut().expect("a page was asked for");
        let &(view, bucket) = self.left.last().expect("its bucket is not done");
        let slot = self.views[view].buckets[bucket].slot.get();
        let page = pages.take(reply).map_err(Stop::Lost)?;
        for entry in page.entries {
            let whole = |piece, field_times| Copied {
                name: entry.key.to_vec(),
                expiry: entry.expiry,
                pieces: vec![piece],
                field_times,
            };
            let (copied, is_first, is_last) = match entry.content {
                Content::Unchanged => {
                    let Some(old) = parts[&slot].keys.get(&entry.id) else {
                        let was_ahead = parts.remove(&slot).is_some_and(|it| it.digest.is_none());
                        return Err(Stop::Unknown { id: entry.id, was_ahead });
                    };
                    (old.clone(), true, true)
                }
                Content::String(bytes) => {
                    (whole(Value::String(bytes.to_vec()), Vec::new()), true, true)
                }
                Content::Piece { body, is_first, is_last } => {
                    let piece = decode_body(body, usize::MAX)
                        .map_err(|error| Stop::Wrong(format!("{entry:?}: {error}")))?;
                    let mut times = piece.field_times().to_vec();
                    if let Value::Hash(fields, _) = &piece {
                        times.resize(fields.len(), 0);
                    }
                    (whole(piece, times), is_first, is_last)
                }
            };
            let before = std::mem::replace(&mut self.unfinished, (!is_last).then_some(entry.id));
            match new.keys.get_mut(&entry.id) {
                None if is_first && before.is_none() => drop(new.keys.insert(entry.id, copied)),
                Some(key) if !is_first && before == Some(entry.id) => {
                    key.pieces.extend(copied.pieces);
                    key.field_times.extend(copied.field_times);
                }
                _ => return Err(Stop::Wrong(format!("{entry:?} is out of order"))),
            }
        }
        if page.is_last {
            if let Some(id) = self.unfinished {
                return Err(Stop::Wrong(format!("{id:?} lacks its last piece")));
            }
            parts.extend(self.reading.take().map(|(_, new)| (slot, new)));
            self.left.pop();
        }
        Ok(())
    }
}
